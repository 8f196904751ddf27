/** The clients by which a switch or a failover is measured: a few that write, and a crowd that is idle. */
import { setTimeout as pause } from "node:timers/promises";
import type { RealCluster } from "../cluster.ts";
import { POSTGRES, type SqlSession } from "../database.ts";
import { notYet, until } from "../until.ts";
import { TENANTS } from "./schema.ts";

const WRITE_EVERY_MS = 10;
/** On PostgreSQL each new connection costs a process. */
const CONNECT_EVERY_MS = 50;
const WRITE_MS = 300_000;

let lastNumber = 0;

async function connect(
  { database, connectorPort }: RealCluster,
  session = database.open(connectorPort),
): Promise<SqlSession> {
  await session.client.connect();
  await session.client.query(database === POSTGRES ? "SET statement_timeout = 600000" : "SET time_zone = '+01:00'");
  return session;
}

/** Writes numbers into the table `direct`, and connects again after an error. */
export class Writer {
  readonly acknowledged: number[] = [];
  readonly errors: string[] = [];
  readonly #loop: Promise<void>;
  #session: SqlSession | null = null;
  #longestMs = 0;
  #isStopping = false;

  /** `reconnects`: each write has a new connection. */
  constructor(cluster: RealCluster, { reconnects }: { reconnects: boolean }) {
    this.#loop = this.#write(cluster, reconnects);
  }

  /** From a first attempt to its success: since the last call, and until the next success. */
  async longestWaitMs(): Promise<number> {
    const before = this.acknowledged.length;
    await until(
      "a write",
      { deadlineMs: WRITE_MS, everyMs: WRITE_EVERY_MS },
      () => this.acknowledged.length > before || notYet(this.errors.at(-1) ?? "it has no answer"),
    );
    const longestMs = this.#longestMs;
    this.#longestMs = 0;
    return longestMs;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#session?.cut("over");
    await this.#loop;
  }

  async #write(cluster: RealCluster, reconnects: boolean): Promise<void> {
    const { database, connectorPort } = cluster;
    for (let sinceMs = null; !this.#isStopping; await pause(reconnects ? CONNECT_EVERY_MS : WRITE_EVERY_MS)) {
      sinceMs ??= performance.now();
      const number = (lastNumber += 1);
      try {
        const { client } = this.#session ?? (await connect(cluster, (this.#session = database.open(connectorPort))));
        await client.query(database.sql.direct, [number]);
        this.acknowledged.push(number);
        this.#longestMs = Math.max(this.#longestMs, performance.now() - sinceMs);
        sinceMs = null;
        if (!reconnects) continue;
        await client.end();
      } catch (error) {
        if (!this.#isStopping) this.errors.push(String(error));
      }
      this.#session?.cut("over");
      this.#session = null;
    }
  }
}

export class Crowd {
  readonly #cluster: RealCluster;
  readonly #size: number;
  readonly #hasTenants: boolean;
  #sessions: SqlSession[] = [];

  constructor(cluster: RealCluster, { size, hasTenants }: { size: number; hasTenants: boolean }) {
    [this.#cluster, this.#size, this.#hasTenants] = [cluster, size, hasTenants];
  }

  /** Uses each session once, and opens those that are missing. Returns how many had been cut. */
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
