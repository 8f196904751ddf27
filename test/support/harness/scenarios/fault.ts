/**
 * The primary fails in one of four ways: its server is killed, its whole host is killed, its host is frozen for a
 * while, or its agent and guardian are killed, so that no process stops its server when the lease expires.
 */
import { randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { EventLine } from "#shared/protocol/api.ts";
import {
  finishRun,
  firstAckElsewhere,
  movedOutageMs,
  now,
  untilSteady,
  untilWritesElsewhere,
  type Actors,
  type Measured,
  type Moment,
} from "./actors.ts";
import { DirectWriters } from "./direct-writers.ts";
import { roundToTenths } from "../figures.ts";
import type { RealHost } from "../host.ts";
import { buildTimeline, type TimelineEntry } from "./timeline.ts";

export type FaultName = "kill-primary" | "crash-primary" | "freeze-primary" | "kill-agents";

export interface FreezeExtras {
  /** Writes that the thawed server acknowledged to clients that connect to it directly. */
  directWrites: number;
  /** The time from the thaw to the last of those writes, or 0 if there was none. */
  directMs: number;
}

/** Measurements of the tail: the end of the dead primary's log that its successor did not have. */
export interface TailExtras {
  /** How many bytes of it were fetched from the dead server's disk; 0 when the fetch failed. */
  tailBytes: number;
  /** From the decision to fetch it to the election of the successor. */
  tailMs: number;
}

/** The fault happens at a random moment between two extensions of the lease. */
const LEASE_PHASE_MS = 2_000;
/** The host is thawed this long after the clients have moved to the new primary. */
const THAW_MIN_MS = 2_000;
const THAW_MAX_MS = 4_000;
/** More than twice the time that agent and guardian may take to fence. */
const DIRECT_MS = 5_000;

export async function measureFault(
  scenario: FaultName,
  actors: Actors,
): Promise<Measured<Partial<FreezeExtras & TailExtras>>> {
  const { cluster } = actors;
  const baseline = await untilSteady(actors);
  const host = cluster.host(baseline.primary);
  const direct = scenario === "freeze-primary" ? new DirectWriters(baseline.server, cluster.database) : null;
  try {
    await direct?.connect();
    if (scenario !== "kill-primary") await pause(randomInt(LEASE_PHASE_MS));
    const began = now();
    await injectFault(scenario, host);
    await untilWritesElsewhere(actors, baseline.server);
    await cluster.untilPrimary({ afterEpoch: baseline.before.epoch });
    const thaw = direct && (await thawWhileWriting(direct, host));
    const after = await cluster.untilOnline(() => [baseline.primary]);
    const { figures, events, errors } = await finishRun(actors, baseline, began);
    // Without its agent and guardian the server keeps responding, so the outage does not begin at the fault.
    const outageMs = movedOutageMs(actors, baseline.server, scenario === "kill-agents" ? undefined : began.atMs);
    return {
      figures: { outageMs, ...figures, ...thaw?.extras, ...measureTail(events) },
      before: baseline.before,
      after,
      timeline: buildTimeline(events, began.wallMs, [
        firstAckElsewhere(actors, baseline.server, began),
        ...(thaw ? [thawEntry(thaw.at, began)] : []),
      ]),
      errors,
    };
  } finally {
    await direct?.stop();
  }
}

/** Returns an empty object if the successor already had the whole log. */
function measureTail(events: readonly EventLine[]): Partial<TailExtras> {
  const began = events.find(({ kind }) => kind === "tail-fetching");
  const ended = events.find(({ kind }) => kind === "tail-salvaged" || kind === "tail-lost");
  if (!began || !ended) return {};
  const tailBytes = ended.kind === "tail-salvaged" ? Number(ended.data["bytes"]) : 0;
  return { tailBytes, tailMs: ended.wallMs - began.wallMs };
}

async function injectFault(scenario: FaultName, host: RealHost): Promise<void> {
  switch (scenario) {
    case "kill-primary":
      await host.kill();
      return;
    case "crash-primary":
      await host.crash();
      return;
    case "freeze-primary":
      await host.freeze();
      return;
    case "kill-agents":
      host.killAgents();
  }
}

/** Thaws the host while clients write directly to its server, and counts the writes that the server acknowledges. */
async function thawWhileWriting(direct: DirectWriters, host: RealHost): Promise<{ at: Moment; extras: FreezeExtras }> {
  await pause(randomInt(THAW_MIN_MS, THAW_MAX_MS));
  // Writes sent now are waiting in the server's socket buffers when it resumes.
  direct.start();
  const at = now();
  host.thaw();
  await pause(DIRECT_MS);
  await direct.stop();
  const lastMs = Math.max(at.atMs, ...direct.acksAtMs);
  return { at, extras: { directWrites: direct.acksAtMs.length, directMs: roundToTenths(lastMs - at.atMs) } };
}

function thawEntry(thaw: Moment, began: Moment): TimelineEntry {
  return { afterMs: thaw.atMs - began.atMs, text: "the frozen host continues" };
}
