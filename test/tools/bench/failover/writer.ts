/**
 * An application without a proxy, the same for every system: it knows all servers, keeps a connection to the one that
 * accepts writes, and writes every few milliseconds. When that fails it asks the next server.
 */
import { setTimeout as pause } from "node:timers/promises";
import { type Database, POSTGRES, type SqlSession, withClient } from "../../../support/harness/database.ts";
import type { Ack } from "../../../support/harness/figures.ts";
import type { Server } from "./system.ts";

const EVERY_MS = 5;
const CONNECT_MS = 250;
const ANSWER_MS = 500;
const READ_MS = 10_000;

export class Writer {
  readonly acks: Ack[] = [];
  readonly #servers: readonly Server[];
  readonly #database: Database;
  #session: SqlSession | null = null;
  /** The table may hold the rows of an earlier writer. */
  #lastNumber = Date.now() * 1_000;
  #isStopping = false;
  #loop: Promise<void> = Promise.resolve();

  constructor(servers: readonly Server[], database: Database) {
    this.#database = database;
    this.#servers = servers;
  }

  /** Creates its table on the primary, and begins to write. */
  async start(primary: Server): Promise<void> {
    const where = { port: primary.port, deadlineMs: READ_MS };
    await withClient(this.#database, where, (client) => client.query(this.#database.sql.createWrites));
    this.#loop = this.#write(this.#servers.indexOf(primary));
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#loop;
  }

  /** The numbers that a server holds. */
  async present({ port }: Server): Promise<Set<number>> {
    const { rows } = await withClient(this.#database, { port, deadlineMs: READ_MS }, (client) =>
      client.query("SELECT n FROM writes"),
    );
    return new Set(rows.map(({ n }) => Number(n)));
  }

  async #write(first: number): Promise<void> {
    let server = first;
    for (let failures = 0; !this.#isStopping;) {
      try {
        await this.#writeOnce(this.#servers[server]?.port ?? 0);
        failures = 0;
        await pause(EVERY_MS);
      } catch {
        this.#session?.cut("over");
        this.#session = null;
        server = (server + 1) % this.#servers.length;
        failures += 1;
        // All servers are asked in a row, and then there is a pause.
        if (failures % this.#servers.length === 0) await pause(EVERY_MS);
      }
    }
    this.#session?.cut("over");
  }

  async #writeOnce(port: number): Promise<void> {
    const session = (this.#session ??= await open(port, this.#database));
    this.#lastNumber += 1;
    const n = this.#lastNumber;
    const sentAtMs = performance.now();
    const { rows } = await within(session, ANSWER_MS, session.client.query(this.#database.sql.write, [n, "compared"]));
    const { server, timeline } = rows[0] as { server: unknown; timeline: unknown };
    this.acks.push({ n, server: Number(server), timeline: Number(timeline), sentAtMs, ackedAtMs: performance.now() });
  }
}

/** A connection to a server that accepts writes. Rejects for any other. */
async function open(port: number, database: Database): Promise<SqlSession> {
  const session = database.open(port);
  const ask = async (): Promise<void> => {
    await session.client.connect();
    const { rows } = await session.client.query(
      `SELECT ${database === POSTGRES ? "pg_is_in_recovery()" : "@@read_only"} AS is_replica`,
    );
    if (Number(rows[0]?.["is_replica"]) !== 0) throw new Error("a replica");
  };
  try {
    await within(session, CONNECT_MS, ask());
    return session;
  } catch (error) {
    session.cut("of no use");
    throw error;
  }
}

async function within<T>(session: SqlSession, ms: number, work: Promise<T>): Promise<T> {
  const timer = setTimeout(() => session.cut("no answer"), ms);
  try {
    return await work;
  } finally {
    clearTimeout(timer);
  }
}
