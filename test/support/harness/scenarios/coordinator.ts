/**
 * The coordinator is killed and comes back: after a moment, after the lease has expired, or after minutes. Clients
 * should notice nothing. Spec: ALONE-1
 */
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { DEFAULT_SETTINGS, expiryWaitMs } from "#shared/domain/settings.ts";
import { finishRun, now, untilSteady, untilWritesSince, type Actors, type Measured } from "./actors.ts";
import { RealCoordinator } from "../coordinator.ts";
import { longestGapMs, roundToTenths } from "../figures.ts";
import { buildTimeline } from "./timeline.ts";

export type RestartName = "coordinator-restart" | "coordinator-restart-20s" | "coordinator-away";

export interface RestartExtras {
  /** The measured time from the kill to the coordinator's first response after it. */
  downMs: number;
  /** The number of logged events, not counting the coordinator's own start. */
  events: number;
  /** How many epochs were started. */
  epochs: number;
}

const DOWN_MS = { "coordinator-restart": 2_000, "coordinator-restart-20s": 20_000, "coordinator-away": 600_000 };
/** This is longer than a lease plus the time to fence, so any consequence of the restart has begun by then. */
const AFTERWARDS_MS = expiryWaitMs(DEFAULT_SETTINGS, DEFAULT_SETTINGS);
/** The search for a gap starts this long before the kill, to include the last acknowledgement before it. */
const BEFORE_MS = 100;

export async function measureCoordinatorRestart(
  scenario: RestartName,
  actors: Actors,
  awayMs: number = DOWN_MS[scenario],
): Promise<Measured<RestartExtras>> {
  const { cluster, clients } = actors;
  const { coordinator } = cluster;
  const baseline = await untilSteady(actors);
  const startMs = await RealCoordinator.measureStart(join(cluster.directory, "rehearsal"));
  const began = now();
  await coordinator.kill();
  await pause(Math.max(0, awayMs - startMs - (performance.now() - began.atMs)));
  await coordinator.start();
  const back = now();
  await pause(AFTERWARDS_MS);
  await untilWritesSince(actors, back.atMs);
  const after = await cluster.untilOnline();
  const gapMs = longestGapMs(clients.perWrite.acks, { sinceMs: began.atMs - BEFORE_MS, untilMs: now().atMs });
  const { figures, events, errors } = await finishRun(actors, baseline, began);
  return {
    figures: {
      outageMs: roundToTenths(gapMs),
      ...figures,
      downMs: roundToTenths(back.atMs - began.atMs),
      events: events.filter(({ kind }) => kind !== "coordinator-started").length,
      epochs: after.epoch - baseline.before.epoch,
    },
    before: baseline.before,
    after,
    timeline: buildTimeline(events, began.wallMs, [
      { afterMs: back.atMs - began.atMs, text: "the coordinator answers again" },
    ]),
    errors,
  };
}
