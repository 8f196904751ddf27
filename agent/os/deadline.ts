/** Deadlines that no step of the wall clock can move, and no standstill of the agent uses up. */
import { afterAwake, awakeMs } from "./standstill.ts";

/** How long something may still take. */
export class Deadline {
  readonly #wholeMs: number;
  #endMs: number;

  constructor(fromNowMs: number) {
    this.#wholeMs = fromNowMs;
    this.#endMs = awakeMs() + fromNowMs;
  }

  /** Starts the whole time again, for a wait that may last as long as there is progress. */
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

/** The wait for something ran out of time. */
export class OutOfTime extends Error {
  constructor(awaited: string) {
    super(`no answer in time (waiting for ${awaited})`);
  }
}

/** Also for a driver's or the system's own timeout. */
export function isTimeout(error: unknown): boolean {
  return error instanceof OutOfTime || (error as NodeJS.ErrnoException | null)?.code === "ETIMEDOUT";
}

/** Settles as `promise` does, or rejects with OutOfTime after `ms`. */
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
