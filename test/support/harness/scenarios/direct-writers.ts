/**
 * Two clients that connect directly to one server, past the connector: one stays connected, the other opens a
 * connection for every write. They show what a server accepts when nothing guards it any more.
 */
import { setTimeout as pause } from "node:timers/promises";
import { type Database, type SqlClient, type SqlSession, withClient } from "../database.ts";

const ANSWER_MS = 5_000;
const RETRY_MS = 5;

export class DirectWriters {
  /** When each write was acknowledged, in monotonic milliseconds. */
  readonly acksAtMs: number[] = [];
  readonly #port: number;
  readonly #database: Database;
  readonly #session: SqlSession;
  readonly #open = new Set<SqlSession>();
  #loops: Promise<void>[] = [];
  #isStopping = false;
  #lastNumber = 0;

  constructor(port: number, database: Database) {
    this.#port = port;
    this.#database = database;
    this.#session = database.open(port);
  }

  /** Creates their table while the server accepts writes, and opens the session that is kept. */
  async connect(): Promise<void> {
    const where = { port: this.#port, deadlineMs: ANSWER_MS };
    await withClient(this.#database, where, (client) => client.query(this.#database.sql.createDirect));
    await this.#session.client.connect();
  }

  /** Begins to write. What is sent to a frozen server waits in its sockets. */
  start(): void {
    this.#loops = [this.#writeOnKept(), this.#writeOnNew()];
  }

  /** Stops both clients, and cuts what is under way. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    for (const session of [this.#session, ...this.#open]) session.cut("the direct writers end");
    await Promise.all(this.#loops);
  }

  async #writeOnKept(): Promise<void> {
    while (!this.#isStopping && this.#session.isUsable) {
      const hasWritten = await this.#writeOnce(this.#session.client).catch(() => false);
      if (!hasWritten) await pause(RETRY_MS);
    }
  }

  async #writeOnNew(): Promise<void> {
    while (!this.#isStopping) {
      const where = { port: this.#port, deadlineMs: ANSWER_MS, open: this.#open };
      const hasWritten = await withClient(this.#database, where, (client) => this.#writeOnce(client)).catch(
        () => false,
      );
      if (!hasWritten) await pause(RETRY_MS);
    }
  }

  async #writeOnce(client: SqlClient): Promise<boolean> {
    this.#lastNumber += 1;
    await client.query(this.#database.sql.direct, [this.#lastNumber]);
    this.acksAtMs.push(performance.now());
    return true;
  }
}
