/** The one way in which tests wait: poll a condition until it holds, and fail with an explanation at a deadline. */
import { setTimeout as pause } from "node:timers/promises";
import { gatherEvidence } from "./evidence.ts";

/** A wait that times out fails its test and is never repeated, so a busy machine alone must not cause a timeout. */
const MIN_DEADLINE_MS = 60_000;
const DEFAULT_EVERY_MS = 5;
/**
 * Checks take CPU time from the other clusters. So a pause grows by a multiple of the last check's duration, and by a
 * share of the time waited so far, up to `maxFactor` times `everyMs`.
 */
const BACKOFF = { perCheck: 2, perWait: 0.05, maxFactor: 5 };

/** This is bound at once, because some tests replace the clock. */
const nowMs = performance.now.bind(performance);

export interface Limits {
  /** The timeout. It is raised to a minute, unless `isExact` is set. */
  deadlineMs?: number;
  /** The shortest pause between two checks. */
  everyMs?: number;
  /** Set this if the timeout itself is what the test is about. */
  isExact?: boolean;
  /** Set this if the duration of the wait is measured. The pause then does not grow. */
  isMeasured?: boolean;
}

/** The result of a check whose condition does not hold yet. */
export class NotYet {
  // A private field keeps other objects from passing for this class in the type checker.
  readonly #state: string;

  constructor(state: string) {
    this.#state = state;
  }

  get state(): string {
    return this.#state;
  }
}

/** A check returns this instead of `false` to describe the current state. A timeout's error shows the last one. */
export function notYet(state: string): NotYet {
  return new NotYet(state);
}

/** `false`, `null`, `undefined` and `notYet()` continue the wait. Any other value ends it, even 0 or an empty string. */
export type CheckResult<T> = T | NotYet | false | null | undefined;
type Check<T> = () => T | Promise<T>;
export type Found<T> = Exclude<T, NotYet | false | null | undefined>;

/** The first line of the message says what was waited for. Events and logs follow. */
class WaitTimeout extends Error {
  override name = "WaitTimeout";
}

/** Calls `check` until it returns a value, and returns that. An error of `check` ends the wait. */
export function until<T>(what: string, check: Check<T>): Promise<Found<T>>;
export function until<T>(what: string, limits: Limits, check: Check<T>): Promise<Found<T>>;
export async function until<T>(what: string, ...args: [Check<T>] | [Limits, Check<T>]): Promise<Found<T>> {
  const [limits, check]: [Limits, Check<T>] = args.length === 1 ? [{}, args[0]] : args;
  const { deadlineMs = 0, everyMs = DEFAULT_EVERY_MS, isExact = false, isMeasured = false } = limits;
  const timeoutMs = isExact ? deadlineMs : Math.max(deadlineMs, MIN_DEADLINE_MS);
  const beganMs = nowMs();
  for (;;) {
    const checkedMs = nowMs();
    const result = await check();
    const isPending = result instanceof NotYet || result === false || result === null || result === undefined;
    if (!isPending) return result as Found<T>;
    const waitedMs = nowMs() - beganMs;
    if (waitedMs >= timeoutMs) {
      const state = result instanceof NotYet ? `: ${result.state}` : "";
      throw new WaitTimeout(`${what}: not within ${timeoutMs / 1_000} s${state}${await gatherEvidence()}`);
    }
    const longerMs = (nowMs() - checkedMs) * BACKOFF.perCheck + waitedMs * BACKOFF.perWait;
    await pause(isMeasured ? everyMs : Math.min(everyMs + longerMs, everyMs * BACKOFF.maxFactor));
  }
}
