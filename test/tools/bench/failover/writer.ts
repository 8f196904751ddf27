/**
 * An application without a proxy, the same for every system: it knows all servers, keeps a connection to the one that
 * accepts writes, and writes every few milliseconds. When that fails it asks the next server.
 */
import { type Database, POSTGRES, type SqlClient, withClient } from "../../../support/harness/database.ts";
import type { Ack } from "../../../support/harness/figures.ts";
import { Writer } from "../../../support/harness/writer.ts";
import type { Server } from "./system.ts";

const EVERY_MS = 5;
const CONNECT_MS = 250;
const ANSWER_MS = 500;
const READ_MS = 10_000;

export class DirectApplication {
  readonly acks: Ack[] = [];
  readonly #servers: readonly Server[];
  readonly #database: Database;
  readonly #writer: Writer;
  /** The index of the server that the next connection goes to. */
  #nextServer = 0;

  constructor(servers: readonly Server[], database: Database) {
    this.#database = database;
    this.#servers = servers;
    // The table may hold the rows of an earlier writer.
    let lastNumber = Date.now() * 1_000;
    this.#writer = new Writer({
      open: () => database.open(servers[this.#nextServer++ % servers.length]?.port ?? 0),
      prepare: (client) => refuseReplica(client, database),
      insert: (client, n) => this.#insert(client, n),
      nextNumber: () => (lastNumber += 1),
      pauseMs: EVERY_MS,
      // All servers are asked in a row, and then there is a pause.
      retryPauseMs: (errorsInRow) => (errorsInRow % servers.length === 0 ? EVERY_MS : 0),
      timeoutMs: ANSWER_MS,
      connectTimeoutMs: CONNECT_MS,
    });
  }

  /** Creates its table on the primary, and begins to write. */
  async start(primary: Server): Promise<void> {
    const where = { port: primary.port, deadlineMs: READ_MS };
    await withClient(this.#database, where, (client) => client.query(this.#database.sql.createWrites));
    this.#nextServer = this.#servers.indexOf(primary);
    this.#writer.start();
  }

  stop(): Promise<void> {
    return this.#writer.stop();
  }

  /** The numbers that a server holds. */
  async present({ port }: Server): Promise<Set<number>> {
    const { rows } = await withClient(this.#database, { port, deadlineMs: READ_MS }, (client) =>
      client.query("SELECT n FROM writes"),
    );
    return new Set(rows.map(({ n }) => Number(n)));
  }

  async #insert(client: SqlClient, n: number): Promise<void> {
    const sentAtMs = performance.now();
    const { rows } = await client.query(this.#database.sql.write, [n, "compared"]);
    const { server, timeline } = rows[0] as { server: unknown; timeline: unknown };
    this.acks.push({ n, server: Number(server), timeline: Number(timeline), sentAtMs, ackedAtMs: performance.now() });
  }
}

async function refuseReplica(client: SqlClient, database: Database): Promise<void> {
  const { rows } = await client.query(
    `SELECT ${database === POSTGRES ? "pg_is_in_recovery()" : "@@read_only"} AS is_replica`,
  );
  if (Number(rows[0]?.["is_replica"]) !== 0) throw new Error("a replica");
}
