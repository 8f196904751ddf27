/** How many failovers there were, and how long each of their steps took. */

/**
 * `ending`: until the old reign was over for certain, from the last poll of the primary's agent, or from the order to stop.
 * `waiting`: for an operator, or for members that may hold more. `electing`: until a successor was chosen. `promoting`: until it
 * accepted writes.
 */
export const FAILOVER_STEPS = ["ending", "waiting", "electing", "promoting"] as const;
export type FailoverStep = (typeof FAILOVER_STEPS)[number];
export type StepTimes = Record<FailoverStep, number>;

export interface FailoverTimes {
  completed: number;
  /** How often nobody could take over. The same failover may complete later. */
  aborted: number;
  /** Of all that were completed. */
  totalMs: StepTimes;
  last: { wallMs: number; stepMs: StepTimes } | null;
  /** Where the one under way is, and since when. */
  current: { step: FailoverStep; sinceWallMs: number; stepMs: StepTimes } | null;
}

export const NO_TIME: StepTimes = { ending: 0, waiting: 0, electing: 0, promoting: 0 };
export const NO_FAILOVERS: FailoverTimes = { completed: 0, aborted: 0, totalMs: NO_TIME, last: null, current: null };
