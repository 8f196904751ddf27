/** Clients that write as fast as they can, and know what was acknowledged to them. */
import { setTimeout as pause } from "node:timers/promises";
import { HOLD_TIMEOUT_MS } from "../harness/cluster.ts";
import { openSession, withSession, type Login, type Session } from "../harness/session.ts";
import { notYet, until } from "../harness/until.ts";

export const WRITERS = 8;
const DEADLINE_MS = HOLD_TIMEOUT_MS + 5_000;

/** Clients that keep a connection each, write number after number, and come again when they are cut off. */
export class Writers {
  readonly acked = new Set<number>();
  /** Why connections or writes have failed. */
  readonly failures = new Set<string>();
  readonly #port: number;
  readonly #login: Login | undefined;
  #next = 0;
  #isStopping = false;
  #loops: Promise<void>[] = [];
  readonly #open = new Set<Session>();

  constructor(port: number, login?: Login) {
    this.#port = port;
    this.#login = login;
  }

  /** `pauseMs`: after each write, where they are witnesses and no load. */
  async start({ count = WRITERS, pauseMs = 0 } = {}): Promise<void> {
    await withSession(this.#where, (client) => client.query("create table kept(n bigint primary key)"));
    this.#loops = Array.from({ length: count }, () => this.#write(pauseMs));
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#loops);
  }

  /** Cuts whoever still waits. */
  abandon(): void {
    this.#isStopping = true;
    for (const session of this.#open) session.cut("the test is over");
  }

  /** Waits until so many more writes were acknowledged than now. */
  async more(count: number): Promise<void> {
    const goal = this.acked.size + count;
    await until(
      `${goal} writes`,
      { deadlineMs: 60_000, everyMs: 10 },
      () => this.acked.size >= goal || notYet(`${this.acked.size} so far`),
    );
  }

  /** The acknowledged numbers that are in no row. */
  async lost(): Promise<number[]> {
    // What is acknowledged while we ask may be in no answer yet.
    const acked = [...this.acked];
    const { rows } = await withSession(this.#where, (client) => client.query<{ n: string }>("select n from kept"));
    const present = new Set(rows.map(({ n }) => Number(n)));
    return acked.filter((n) => !present.has(n));
  }

  get #where(): Parameters<typeof withSession>[0] {
    return { port: this.#port, deadlineMs: DEADLINE_MS, ...(this.#login && { login: this.#login }) };
  }

  async #write(pauseMs: number): Promise<void> {
    while (!this.#isStopping) {
      const session = openSession(this.#port, this.#login);
      this.#open.add(session);
      try {
        await session.client.connect();
        while (!this.#isStopping) {
          this.#next += 1;
          const n = this.#next;
          const timer = setTimeout(() => session.cut("no answer"), DEADLINE_MS);
          try {
            await session.client.query("insert into kept values ($1)", [n]);
          } finally {
            clearTimeout(timer);
          }
          this.acked.add(n);
          if (pauseMs > 0) await pause(pauseMs);
        }
      } catch (error) {
        this.failures.add(String(error));
        // The write may be done or not: nobody was told.
      } finally {
        session.cut("over");
        this.#open.delete(session);
      }
    }
  }
}
