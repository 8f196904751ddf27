/**
 * Counts failovers and times their steps, for monitoring only. It uses the wall clock, because the coordinator may
 * restart in the middle of a failover.
 */
import type { LogEvent } from "../state/events.ts";
import type { ClusterState, LiveState } from "../state/state.ts";
import {
  type FailoverStep,
  type StepTimes,
  type FailoverTimes,
  ZERO_STEP_TIMES,
} from "../../../domain/failover-times.ts";

/**
 * Returns the failover statistics, updated with the events of one step of the state machine. If nothing changes it
 * returns the same object, so that nothing is written.
 */
export function failoverTimesAfter({ durable, live }: ClusterState, events: readonly LogEvent[]): FailoverTimes {
  const after = events.reduce((times, event) => applyEvent(times, event, live), durable.failoverTimes);
  // Stop timing the current failover whenever a primary opens. That includes the old primary opening again, and a move
  // by an operator.
  const isOpen = events.some(({ kind }) => kind === "primary-opened");
  return isOpen && after.current ? { ...after, current: null } : after;
}

function applyEvent(times: FailoverTimes, event: LogEvent, live: LiveState): FailoverTimes {
  const { wallMs } = live;
  const { kind } = event;
  if (kind === "primary-fencing") return times.current ? times : enterStep(times, "ending", wallMs);
  if (kind === "reign-ended") {
    const silentMs = live.at - (live.hosts[event.member]?.handledAt ?? live.at);
    return enterStep(times.current ? times : enterStep(times, "ending", wallMs - silentMs), "waiting", wallMs);
  }
  if (kind === "failover-started") return enterStep(times, "electing", wallMs);
  if (kind === "epoch-minted") return times.current ? enterStep(times, "promoting", wallMs) : times;
  if (kind === "failover-aborted") return { ...enterStep(times, "waiting", wallMs), aborted: times.aborted + 1 };
  if (kind !== "failover-completed") return times;
  const stepMs = elapsedByStep(times, wallMs);
  const totalMs = mapSteps((step) => times.totalMs[step] + stepMs[step]);
  return { ...times, completed: times.completed + 1, totalMs, last: { wallMs, stepMs } };
}

/** Records that `step` has begun at `wallMs`. */
function enterStep(times: FailoverTimes, step: FailoverStep, wallMs: number): FailoverTimes {
  return { ...times, current: { step, sinceWallMs: wallMs, stepMs: elapsedByStep(times, wallMs) } };
}

/**
 * How long each step of the current failover has taken so far. No duration is negative, even if the wall clock was set
 * back.
 */
function elapsedByStep({ current }: FailoverTimes, wallMs: number): StepTimes {
  if (!current) return ZERO_STEP_TIMES;
  const { step: running, sinceWallMs, stepMs } = current;
  return mapSteps((step) => stepMs[step] + (step === running ? Math.max(0, wallMs - sinceWallMs) : 0));
}

function mapSteps(getMs: (step: FailoverStep) => number): StepTimes {
  return {
    ending: getMs("ending"),
    waiting: getMs("waiting"),
    electing: getMs("electing"),
    promoting: getMs("promoting"),
  };
}
