/** Deadlines that are immune to steps of the wall clock, and do not count time in which the agent was paused. */
import { setAwakeTimeout, awakeMs } from "./awake-clock.ts";

/** The time that is left for an operation. */
export class Deadline {
  readonly #timeoutMs: number;
  #endMs: number;

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
    this.#endMs = awakeMs() + timeoutMs;
  }

  /** Restarts the full timeout, for a wait that may last as long as there is progress. */
  restart(): void {
    this.#endMs = awakeMs() + this.#timeoutMs;
  }

  get remainingMs(): number {
    return Math.max(0, this.#endMs - awakeMs());
  }

  get isExpired(): boolean {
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
export async function withTimeout<T>(promise: Promise<T>, ms: number, awaited: string): Promise<T> {
  let cancel!: () => void;
  const timeout = new Promise<never>((_, reject) => {
    cancel = setAwakeTimeout(ms, () => reject(new OutOfTime(awaited)));
  });
  try {
    return await Promise.race([promise, timeout]);
  } finally {
    cancel();
  }
}
