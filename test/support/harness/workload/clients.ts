/** The clients with which a switch or a failover is measured: a few that write, and many that are idle. */
import type { RealCluster } from "../cluster.ts";
import { type Database, POSTGRES, type SqlClient, type SqlSession } from "../database.ts";
import { Writer } from "../writer.ts";
import { TENANTS } from "./schema.ts";

const WRITE_EVERY_MS = 10;
/** On PostgreSQL each new connection costs a process. */
const CONNECT_EVERY_MS = 50;

let lastNumber = 0;

function configureSession(database: Database, client: SqlClient): Promise<unknown> {
  return client.query(database === POSTGRES ? "SET statement_timeout = 600000" : "SET time_zone = '+01:00'");
}

async function connect({ database, connectorPort }: RealCluster): Promise<SqlSession> {
  const session = database.open(connectorPort);
  await session.client.connect();
  await configureSession(database, session.client);
  return session;
}

/** Starts a writer on the table `direct`. With `reconnects`, each write has a new connection. */
export function workloadWriter(
  { database, connectorPort }: RealCluster,
  { reconnects }: { reconnects: boolean },
): Writer {
  const pauseMs = reconnects ? CONNECT_EVERY_MS : WRITE_EVERY_MS;
  const writer = new Writer({
    open: () => database.open(connectorPort),
    prepare: (client) => configureSession(database, client),
    insert: (client, n) => client.query(database.sql.direct, [n]),
    nextNumber: () => (lastNumber += 1),
    pauseMs,
    retryPauseMs: pauseMs,
    connectsPerWrite: reconnects,
  });
  writer.start();
  return writer;
}

export class IdleSessions {
  readonly #cluster: RealCluster;
  readonly #size: number;
  readonly #hasTenants: boolean;
  #sessions: SqlSession[] = [];

  constructor(cluster: RealCluster, { size, hasTenants }: { size: number; hasTenants: boolean }) {
    [this.#cluster, this.#size, this.#hasTenants] = [cluster, size, hasTenants];
  }

  /**
   * Uses each session once, and opens new ones to replace those that are missing. Returns how many had been
   * disconnected.
   */
  async replenish(): Promise<number> {
    const before = this.#sessions.splice(0);
    for (const session of before)
      await session.client.query("SELECT 1").then(
        () => this.#sessions.push(session),
        () => session.cut("lost"),
      );
    const cut = before.length - this.#sessions.length;
    const choose = this.#cluster.database === POSTGRES ? "SET search_path =" : "USE";
    while (this.#sessions.length < this.#size) {
      const session = await connect(this.#cluster);
      if (this.#hasTenants) await session.client.query(`${choose} tenant${this.#sessions.length % TENANTS}`);
      this.#sessions.push(session);
    }
    return cut;
  }

  close(): void {
    for (const session of this.#sessions.splice(0)) session.cut("over");
  }
}
