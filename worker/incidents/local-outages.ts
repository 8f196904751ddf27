/**
 * Turns the times without writes that a primary reports from an outage of the coordinator into incidents. Its agent has
 * timed them, so they replace the coordinator's estimates. Spec: ALONE-14
 */
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { describeLocalEvent } from "../object/events.ts";
import { addStep, beginRecord, moveStart } from "./facts.ts";
import type { IncidentRecord } from "./record.ts";

/** Commits wait for a replica to connect again after a primary has resumed. That is the same incident. */
const SAME_INCIDENT_MS = 2_000;

type JournalEvent = Extract<LogEvent, { kind: "acted-alone" }>;

/**
 * Returns the records that are new or have changed, oldest first. `newest` is the newest record so far, and
 * `confirmedWallMs` the last time at which the coordinator saw that clients could write.
 */
export function recordLocalOutages(
  newest: IncidentRecord | undefined,
  { state, events, confirmedWallMs }: { state: ClusterState; events: LogEvent[]; confirmedWallMs: number },
): IncidentRecord[] {
  const entries = events.filter((event) => event.kind === "acted-alone");
  const changed = new Map<number, IncidentRecord>();
  let last = newest;
  for (const { member, atWallMs: toWallMs, event } of entries) {
    // The coordinator has heard the members all along, and has recorded this itself.
    if (event.kind !== "outage" || toWallMs <= (last?.toWallMs ?? 0)) continue;
    const { cause, epoch, forMs, isAtMost } = event;
    const earliestMs = last?.toWallMs ?? 0;
    // After a power cut the agent's own bound can be much earlier than the coordinator's.
    const boundMs = isAtMost && confirmedWallMs < toWallMs ? confirmedWallMs : 0;
    const fromWallMs = Math.max(
      earliestMs,
      boundMs,
      forMs === null ? Math.min(confirmedWallMs, toWallMs) : toWallMs - forMs,
    );
    const isSame =
      last && (last.toWallMs === null || (cause === "commits-wait" && fromWallMs - earliestMs < SAME_INCIDENT_MS));
    const record =
      isSame && last
        ? structuredClone(last)
        : beginRecord((last?.id ?? 0) + 1, { cause, sinceAt: 0, isAtMost }, state, state);
    // An open incident keeps its start only if the coordinator has seen it.
    if (!isSame || (record.toWallMs === null && (record.isAtMost || record.fromWallMs > fromWallMs))) {
      moveStart(record, fromWallMs);
      const unseen = { timeline: [], sessions: { open: null }, bootId: null, isBootUnknown: true, freshWallMs: {} };
      Object.assign(record, {
        ...unseen,
        cause,
        member,
        epoch,
        isAtMost,
        safeWallMs: findSafeWallMs(state, epoch),
      });
    }
    addSteps(record, entries, toWallMs);
    Object.assign(record, { toWallMs, successor: member });
    if (cause !== "commits-wait") recordReopening(record, state, epoch);
    changed.set(record.id, record);
    last = record;
  }
  return [...changed.values()];
}

/** A local epoch is dated when the coordinator hears of it, so only the last epoch that it began itself is a true bound. */
function findSafeWallMs({ durable }: ClusterState, epoch: number): number {
  return durable.reigns.slice(0, epoch).findLast(({ isLocal }) => !isLocal)?.mintedWallMs ?? 0;
}

function addSteps(record: IncidentRecord, entries: JournalEvent[], toWallMs: number): void {
  const sinceMs = record.toWallMs ?? record.fromWallMs;
  for (const entry of entries)
    if (entry.event.kind !== "outage" && entry.atWallMs > sinceMs && entry.atWallMs <= toWallMs)
      addStep(record, entry.atWallMs, `Without the coordinator, ${describeLocalEvent(entry.member, entry.event)}.`);
}

function recordReopening(record: IncidentRecord, { durable }: ClusterState, epoch: number): void {
  record.fencedWallMs = record.toWallMs;
  const next = durable.reigns[epoch];
  record.assurance = next?.isLossless ? "whole-log" : null;
  record.risk = "uncompared";
}
