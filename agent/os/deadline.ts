/** Deadlines that are immune to steps of the wall clock, and do not count time in which the agent was paused. */
import { afterAwake, awakeMs } from "./standstill.ts";

/** The time that is left for an operation. */
export class Deadline {
  readonly #wholeMs: number;
  #endMs: number;

  constructor(fromNowMs: number) {
    this.#wholeMs = fromNowMs;
    this.#endMs = awakeMs() + fromNowMs;
  }

  /** Restarts the full timeout, for a wait that may last as long as there is progress. */
  beginAgain(): void {
    this.#endMs = awakeMs() + this.#wholeMs;
  }

  get remainingMs(): number {
    return Math.max(0, this.#endMs - awakeMs());
  }

  get isOver(): boolean {
    return this.remainingMs === 0;
  }
}

/** A wait timed out. */
export class OutOfTime extends Error {
  constructor(awaited: string) {
    super(`no answer in time (waiting for ${awaited})`);
  }
}

/** Also recognizes ETIMEDOUT from a client library or the system. */
export function isTimeout(error: unknown): boolean {
  return error instanceof OutOfTime || (error as NodeJS.ErrnoException | null)?.code === "ETIMEDOUT";
}

/** Settles like `promise`, or rejects with OutOfTime after `ms`. */
export async function within<T>(promise: Promise<T>, ms: number, awaited: string): Promise<T> {
  let cancel!: () => void;
  const late = new Promise<never>((_, reject) => {
    cancel = afterAwake(ms, () => reject(new OutOfTime(awaited)));
  });
  try {
    return await Promise.race([promise, late]);
  } finally {
    cancel();
  }
}
