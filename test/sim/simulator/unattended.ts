/** Worlds with `autoRebuild` and no operator. In the end every member must be ONLINE. Spec: REBUILD-1, REBUILD-3, REBUILD-8 */
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import type { Host } from "./host.ts";
import { type Rest, restOf } from "./liveness.ts";
import type { Scenario } from "./scenario.ts";
import type { Server } from "./server.ts";

export const UNATTENDED: Partial<Scenario> = {
  isUnattended: true,
  isUntimely: false,
  faults: [
    "machine-reboot",
    "machine-reboot",
    "server-crash",
    "server-partition",
    "server-partition",
    "server-hang",
    "agent-crash",
    "agent-partition",
    "disk-stuck",
    "log-removed",
    "coordinator-crash",
  ],
  chaosUntilMs: 90_000,
  faultEveryMs: 3_000,
  taskFailureP: 0.05,
};

export function restWithoutOperator(durable: DurableState, hosts: Host[]): Rest {
  const rest = restOf(durable, hosts);
  // The limit of STANDBY-5: the copy lacks an epoch that no member remembers.
  if (rest.kind === "needs-a-person" && rest.code === "coordinator-restored" && durable.pair) return rest;
  if (rest.kind === "needs-a-person") return { kind: "unsettled", why: `an operator is needed: ${rest.code}` };
  if (rest.kind === "unsettled" || rest.aside.length === 0) return rest;
  return { kind: "unsettled", why: `members stay out: ${rest.aside.join(", ")}` };
}

/** Whether a copy of `source` would take an acknowledged write out of `server`, and no operator would learn of it. Spec: REBUILD-4 */
export function losesSilently(durable: DurableState, server: Server, source: Server): boolean {
  if (durable.members[server.name]?.lostWrites) return false;
  return server.acknowledged.some((write) => server.holds(write) && !source.holds(write));
}
