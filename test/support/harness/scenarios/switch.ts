/** The operator's `switch` moves the primary while clients write. */
import type { OperationStatus } from "#shared/protocol/api.ts";
import {
  finishRun,
  firstAckElsewhere,
  movedOutageMs,
  now,
  untilSteady,
  untilWritesElsewhere,
  type Actors,
  type Measured,
} from "./actors.ts";
import { DATASERVICE, type RealCluster } from "../cluster.ts";
import { countErrorsSince, errorsOpened, outageMs, roundToTenths } from "../figures.ts";
import { buildTimeline } from "./timeline.ts";
import { notYet, until } from "../until.ts";

export interface SwitchExtras {
  /**
   * How long new connections waited: from the start of the hold, while the old primary still serves, until the
   * successor accepts writes.
   */
  heldMs: number;
  /** Errors on connections opened while the command was under way. */
  openedErrors: number;
  /** How often the connection that is kept open was cut. */
  keptDisconnects: number;
}

const SWITCH_MS = 180_000;
const WAIT_MS = 1_000;

export async function measureSwitch(actors: Actors): Promise<Measured<SwitchExtras>> {
  const { cluster, clients } = actors;
  const baseline = await untilSteady(actors);
  const began = now();
  const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
  await untilSwitched(cluster, op);
  const ended = now();
  await untilWritesElsewhere(actors, baseline.server);
  const after = await cluster.untilOnline();
  const { figures, events, errors } = await finishRun(actors, baseline, began);
  const all = [...clients.perWrite.errors, ...clients.kept.errors];
  return {
    figures: {
      outageMs: roundToTenths(
        outageMs([...clients.perWrite.acks, ...clients.kept.acks], baseline.server) ?? Number.NaN,
      ),
      heldMs: movedOutageMs(actors, baseline.server),
      ...figures,
      openedErrors: errorsOpened(all, { sinceMs: began.atMs, untilMs: ended.atMs }).length,
      keptDisconnects: countErrorsSince(clients.kept.errors, began.atMs),
    },
    before: baseline.before,
    after,
    timeline: buildTimeline(events, began.wallMs, [
      firstAckElsewhere(actors, baseline.server, began),
      { afterMs: ended.atMs - began.atMs, text: "the command has ended" },
    ]),
    errors,
  };
}

/** Throws with the transcript when the switch was rolled back. */
export function untilSwitched(cluster: RealCluster, op: number): Promise<OperationStatus> {
  return until("the switch", { deadlineMs: SWITCH_MS, everyMs: 0 }, async () => {
    const operation = await cluster.client.operation(DATASERVICE, op, WAIT_MS);
    if (operation.state === "failed")
      throw new Error(`the switch failed (${operation.code}):\n${operation.transcript.join("\n")}`);
    return operation.state === "succeeded" ? operation : notYet(operation.transcript.join("; "));
  });
}
