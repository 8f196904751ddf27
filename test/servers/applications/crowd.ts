/** Many sessions that are mostly idle, as those of large pools are. Each has a setting and a prepared statement, and never reconnects. */
import type { Application } from "./application.ts";

/** The next session in turn places an order so often. */
const EVERY_MS = 20;
const AT_A_TIME = 8;

export interface CrowdSession {
  /** Places the order `WORKER:n`. The server knows the worker only from the session's setting. */
  order: (n: number) => Promise<unknown>;
  end: () => Promise<void>;
}

interface Worker {
  name: string;
  session: CrowdSession;
  latest: Promise<void> | null;
}

export class Crowd implements Application {
  readonly name = "crowd";
  readonly orders: string[] = [];
  readonly errors: string[] = [];
  readonly #workers: Worker[];
  readonly #timer: NodeJS.Timeout;
  #count = 0;
  #longestMs = 0;

  private constructor(workers: Worker[]) {
    this.#workers = workers;
    let turn = 0;
    this.#timer = setInterval(() => {
      const worker = workers[turn++ % workers.length];
      if (worker) void this.#order(worker);
    }, EVERY_MS).unref();
  }

  static async open(size: number, connect: (worker: string) => Promise<CrowdSession>): Promise<Crowd> {
    const workers: Worker[] = [];
    const names = Array.from({ length: size }, (_, index) => `crowd-${index}`);
    await forEach(names, async (name) => workers.push({ name, session: await connect(name), latest: null }));
    return new Crowd(workers);
  }

  async progress(): Promise<number> {
    await forEach(this.#workers, (worker) => this.#order(worker));
    const longestMs = this.#longestMs;
    this.#longestMs = 0;
    return longestMs;
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await forEach(this.#workers, async ({ latest, session }) => {
      await latest;
      await session.end();
    });
  }

  /** Unless one is under way. */
  #order(worker: Worker): Promise<void> {
    const [n, sinceMs] = [this.#count++, performance.now()];
    worker.latest ??= worker.session
      .order(n)
      .then(
        () => void this.orders.push(`${worker.name}:${n}`),
        (error: Error) => void this.errors.push(error.message),
      )
      .finally(() => {
        this.#longestMs = Math.max(this.#longestMs, performance.now() - sinceMs);
        worker.latest = null;
      });
    return worker.latest;
  }
}

async function forEach<T>(items: T[], work: (item: T) => Promise<unknown>): Promise<void> {
  const next = items.values();
  const lane = async (): Promise<void> => {
    for (const item of next) await work(item);
  };
  await Promise.all(Array.from({ length: AT_A_TIME }, lane));
}
