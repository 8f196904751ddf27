/** An application that opens a connection for every read, through the connector's read-only port. */
import { setTimeout as pause } from "node:timers/promises";
import { type Database, POSTGRES, type SqlSession, withClient } from "./database.ts";

const EVERY_MS = 100;

export class ReadingClient {
  /** How many reads each server has answered, by its port. */
  readonly reads = new Map<number, number>();
  errors = 0;
  readonly #port: number;
  readonly #deadlineMs: number;
  readonly #openSessions = new Set<SqlSession>();
  readonly #database: Database;
  readonly #stopped = new AbortController();
  #loop: Promise<void> = Promise.resolve();

  /** `holdTimeoutMs` is the connector's hold timeout: a read waits somewhat longer than that. */
  constructor(options: { readOnlyPort: number; holdTimeoutMs: number; database?: Database }) {
    this.#database = options.database ?? POSTGRES;
    this.#port = options.readOnlyPort;
    this.#deadlineMs = options.holdTimeoutMs + 5_000;
  }

  /** Begins to read; the table must exist. */
  start(): void {
    this.#loop = this.#readLoop();
  }

  /** Stops at once, and closes the connection of a read in flight. */
  async stop(): Promise<void> {
    this.#stopped.abort();
    for (const session of this.#openSessions) session.cut("the reader ends");
    await this.#loop;
  }

  async #readLoop(): Promise<void> {
    const { signal } = this.#stopped;
    while (!signal.aborted) {
      const target = { port: this.#port, deadlineMs: this.#deadlineMs, open: this.#openSessions };
      try {
        const { read } = this.#database.sql;
        const { rows } = await withClient(this.#database, target, (client) => client.query(read));
        const server = Number(rows[0]?.["server"] ?? 0);
        this.reads.set(server, (this.reads.get(server) ?? 0) + 1);
      } catch {
        if (!signal.aborted) this.errors += 1;
      }
      await pause(EVERY_MS, undefined, { signal }).catch(() => {});
    }
  }
}
