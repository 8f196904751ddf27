/** An application that inserts numbered rows through the connector, and remembers which were acknowledged. */
import { setTimeout as sleep } from "node:timers/promises";
import { UNKNOWN_SERVER } from "../chaos/check-incidents.ts";
import type { Write } from "../chaos/history.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { SqlSession } from "../../support/harness/database.ts";

const PAUSE_MS = 200;
const WRITE_TIMEOUT_MS = 10_000;

export const CREATE_LEDGER = "create table ledger(n bigint primary key)";

export class Writer {
  acknowledged: number[] = [];
  /** The same writes, with their times. */
  history: Write[] = [];
  /** These were sent and got no acknowledgement, so they may or may not be committed. */
  inDoubt: number[] = [];
  /** When the last acknowledged write was sent. */
  lastWriteMs = 0;
  lastError = "";
  readonly #cluster: RealCluster;
  #next = 1;
  #session: SqlSession | null = null;
  #loop: Promise<void> | null = null;
  #isStopping = false;

  constructor(cluster: RealCluster) {
    this.#cluster = cluster;
  }

  start(): void {
    this.#isStopping = false;
    this.#loop ??= this.#run();
  }

  /** Waits for the write that is under way, unless `isUrgent`. */
  async stop({ isUrgent = false } = {}): Promise<void> {
    this.#isStopping = true;
    if (isUrgent) this.#disconnect();
    await this.#loop;
    this.#loop = null;
  }

  /** Each case answers only for its own writes. */
  forget(): void {
    this.acknowledged = [];
    this.history = [];
    this.inDoubt = [];
  }

  async #run(): Promise<void> {
    while (!this.#isStopping) {
      const timer = setTimeout(() => this.#disconnect(), WRITE_TIMEOUT_MS);
      await this.#write().catch((error: Error) => {
        this.lastError = error.message;
        this.#disconnect();
      });
      clearTimeout(timer);
      await sleep(PAUSE_MS);
    }
    this.#disconnect();
  }

  async #write(): Promise<void> {
    const { client } = this.#session ?? (await this.#connect());
    const [n, sentMs] = [this.#next++, performance.now()];
    this.inDoubt.push(n);
    await client.query(`insert into ledger(n) values (${n})`);
    this.inDoubt = this.inDoubt.filter((each) => each !== n);
    this.acknowledged.push(n);
    this.lastWriteMs = sentMs;
    const times = { sentMs, atMs: performance.now(), wallMs: Date.now() };
    this.history.push({ kind: "write", via: "connector", id: n, ...times, server: UNKNOWN_SERVER, life: "" });
  }

  async #connect(): Promise<SqlSession> {
    const session = this.#cluster.database.open(this.#cluster.connectorPort);
    this.#session = session;
    await session.client.connect();
    return session;
  }

  #disconnect(): void {
    this.#session?.cut("the writer has given up its session");
    this.#session = null;
  }
}
