/** How many failovers there were, and how long each of their steps took. */

/**
 * The steps of a failover.
 * - `ending`: from the last poll of the primary's agent, or from the order to stop, until the old reign is proved to be
 *   over.
 * - `waiting`: for an operator, or for members that may have more log.
 * - `electing`: until a successor is chosen.
 * - `promoting`: until the successor accepts writes.
 */
export const FAILOVER_STEPS = ["ending", "waiting", "electing", "promoting"] as const;
export type FailoverStep = (typeof FAILOVER_STEPS)[number];
export type StepTimes = Record<FailoverStep, number>;

export interface FailoverTimes {
  completed: number;
  /** How many times no member could take over. The same failover may still complete later. */
  aborted: number;
  /** The sum over all completed failovers. */
  totalMs: StepTimes;
  last: { wallMs: number; stepMs: StepTimes } | null;
  /** The step that the running failover is in, and since when; null if none is running. */
  current: { step: FailoverStep; sinceWallMs: number; stepMs: StepTimes } | null;
}

export const ZERO_STEP_TIMES: StepTimes = { ending: 0, waiting: 0, electing: 0, promoting: 0 };
export const NO_FAILOVERS: FailoverTimes = {
  completed: 0,
  aborted: 0,
  totalMs: ZERO_STEP_TIMES,
  last: null,
  current: null,
};
