/**
 * Counts failovers and times their steps, for monitoring only. It uses the wall clock, because the coordinator may
 * restart in the middle of a failover.
 */
import type { LogEvent } from "./events.ts";
import type { ClusterState, LiveState } from "./state.ts";
import { type FailoverStep, type StepTimes, type FailoverTimes, NO_TIME } from "../../domain/failover-times.ts";

/**
 * Returns the times after the events of one step. If nothing changes it returns the same object, so that nothing is
 * written.
 */
export function failoverTimesAfter({ durable, live }: ClusterState, events: readonly LogEvent[]): FailoverTimes {
  const after = events.reduce((times, event) => timesAfter(times, event, live), durable.failoverTimes);
  // Timing ends whenever a primary opens, also if it is the old primary again or an operator has moved it.
  const isOpen = events.some(({ kind }) => kind === "primary-opened");
  return isOpen && after.current ? { ...after, current: null } : after;
}

function timesAfter(times: FailoverTimes, event: LogEvent, live: LiveState): FailoverTimes {
  const { wallMs } = live;
  const { kind } = event;
  if (kind === "primary-fencing") return times.current ? times : entered(times, "ending", wallMs);
  if (kind === "reign-ended") {
    const heardAgoMs = live.at - (live.hosts[event.member]?.handledAt ?? live.at);
    return entered(times.current ? times : entered(times, "ending", wallMs - heardAgoMs), "waiting", wallMs);
  }
  if (kind === "failover-started") return entered(times, "electing", wallMs);
  if (kind === "epoch-minted") return times.current ? entered(times, "promoting", wallMs) : times;
  if (kind === "failover-aborted") return { ...entered(times, "waiting", wallMs), aborted: times.aborted + 1 };
  if (kind !== "failover-completed") return times;
  const stepMs = spent(times, wallMs);
  const totalMs = mapped((step) => times.totalMs[step] + stepMs[step]);
  return { ...times, completed: times.completed + 1, totalMs, last: { wallMs, stepMs } };
}

/** Records that `step` has begun at `wallMs`. */
function entered(times: FailoverTimes, step: FailoverStep, wallMs: number): FailoverTimes {
  return { ...times, current: { step, sinceWallMs: wallMs, stepMs: spent(times, wallMs) } };
}

/**
 * How long each step of the current failover has taken so far. No duration is negative, even if the wall clock was set
 * back.
 */
function spent({ current }: FailoverTimes, wallMs: number): StepTimes {
  if (!current) return NO_TIME;
  const { step: running, sinceWallMs, stepMs } = current;
  return mapped((step) => stepMs[step] + (step === running ? Math.max(0, wallMs - sinceWallMs) : 0));
}

function mapped(timeOf: (step: FailoverStep) => number): StepTimes {
  return {
    ending: timeOf("ending"),
    waiting: timeOf("waiting"),
    electing: timeOf("electing"),
    promoting: timeOf("promoting"),
  };
}
