/** Switches the primary or kills its server, and reads from the events what that did to the sessions. */
import { DATASERVICE, type RealCluster } from "../../../support/harness/cluster.ts";
import { untilSwitched } from "../../../support/harness/scenarios/switch.ts";
import type { Action } from "./load.ts";
import type { CutCount } from "#shared/domain/messages.ts";

const RECOVERY_TIMEOUT_MS = 600_000;

export interface ActionFigures extends Action {
  /** Until the switch has ended, or until there is a new primary. */
  durationMs: number;
  /** Why a switch failed. */
  failure: string | null;
  terminated: number;
  moved: number;
  cut: CutCount[];
}

/** Resolves when all members are ONLINE again. With a `version`, the switch is that of a major upgrade. */
export async function carryOut(cluster: RealCluster, kind: Action["kind"], version?: number): Promise<ActionFigures> {
  const { primary, epoch } = await cluster.untilSettled();
  const { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  const beganMs = performance.now();
  let failure: string | null = null;
  if (kind === "kill") {
    await cluster.host(primary ?? "").kill();
    await cluster.untilPrimary({ afterEpoch: epoch });
  } else {
    const { op } = await cluster.client.command(
      DATASERVICE,
      version ? { command: "upgrade", version } : { command: "switch" },
    );
    await untilSwitched(cluster, op).catch(({ message }: Error) => (failure = message));
  }
  const durationMs = Math.round(performance.now() - beganMs);
  await cluster.untilOnline(() => [], RECOVERY_TIMEOUT_MS);
  const figures: ActionFigures = { kind, beganMs, durationMs, failure, terminated: 0, moved: 0, cut: [] };
  for (const { kind: event, data } of (await cluster.client.events(DATASERVICE, last)).events) {
    if (event === "open-transactions" && data["fate"] === "terminated") figures.terminated += Number(data["count"]);
    if (event === "sessions-moved") Object.assign(figures, { moved: data["moved"], cut: data["cut"] });
  }
  return figures;
}
