/** Members with known defects. They change whom the coordinator prefers, and no guarantee may depend on that. Spec: DEFECT-1 */
import { lastPrimary } from "#shared/core/cluster/members/sites.ts";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import type { ProblemReport, IndexCollation, ProfileReport } from "#shared/domain/messages.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Scenario } from "./scenario.ts";

const TROUBLES: readonly ProblemReport[] = [
  { code: "certificate-ends", detail: "", names: ["expired"] },
  { code: "no-connection-free", detail: "" },
  { code: "disk-low", detail: "" },
];
const MISMATCH: IndexCollation = { database: "shop", collation: "", locale: "en_US", built: "2.27", actual: "2.36" };

export class Defects {
  troubles: ProblemReport[] = [];
  hasOtherCollation = false;

  /** The answer to the coordinator's order `id`. */
  profile(id: number): ProfileReport {
    return { id, digest: "read", failure: "not simulated", ...(this.hasOtherCollation && { collations: [MISMATCH] }) };
  }
}

/** Replaces a member's defects. The last ones stay after the chaos, so the dataservice must heal although all members may have some. */
export function drawDefects({ random }: FaultPorts, { server: { defects } }: Host): void {
  defects.troubles = TROUBLES.filter(() => random.chance(0.3));
  defects.hasOtherCollation = random.chance(0.3);
}

/** What a reply does against the agents' last reports; null if nothing. Spec: DEFECT-3, DEFECT-4 */
export function ignoredDefect({ state, answer }: ClusterStep): string | null {
  const { durable, live } = state;
  for (const route of answer.kind === "reply" ? answer.reply.routes : []) {
    if (route.service === "read-only") {
      const hasOther = (member: string): boolean => live.hosts[member]?.poll.profile?.collations !== undefined;
      const wrong = route.targets.find(({ member }) => hasOther(member));
      if (wrong && !hasOther(lastPrimary(state))) return `readers are sent to ${wrong.member}, which misses rows`;
    } else if (route.hold && durable.plan?.kind === "switch" && durable.plan.step.kind === "holding") {
      const { target } = durable.plan;
      const server = live.hosts[target]?.poll.server;
      if (server?.engine === "postgres" && server.health.troubles.some(({ code }) => code === "replay-paused"))
        return `clients are held for a switch to ${target}, whose replay is paused`;
    }
  }
  return null;
}

export const DEFECTS: Partial<Scenario> = {
  hasConnectors: true,
  faultEveryMs: 1_200,
  faults: [
    "defects",
    "defects",
    "defects",
    "replay-held",
    "server-crash",
    "machine-reboot",
    "server-partition",
    "agent-crash",
    "coordinator-crash",
    "operator-switch",
    "operator-switch",
    "operator-recover",
  ],
};
