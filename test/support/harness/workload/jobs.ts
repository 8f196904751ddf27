/** The jobs of a production-like workload. A job that fails runs again after its usual pause. */
import { execFile } from "node:child_process";
import { randomInt } from "node:crypto";
import { join } from "node:path";
import { promisify } from "node:util";
import { withConnection } from "../../../../agent/engine/binlog/connection/connection.ts";
import { pause, repeat } from "../../../../agent/os/wait.ts";
import type { RealCluster } from "../cluster.ts";
import { POSTGRES, type SqlSession, withClient } from "../database.ts";
import { REPLICATOR } from "../mariadb.ts";
import { ROWS, TABLES, TENANTS } from "./schema.ts";
import { queryAsAdmin } from "./servers.ts";

const JOB_MS = 600_000;
/** Half of the table: 1 GB. */
const HOT_ROWS = ROWS / 2;
const REPORT_S = 40;
const CONSUMER_MS = 30_000;

export class Workload {
  /** How often each job has succeeded. */
  readonly done = new Map<string, number>();
  readonly #cluster: RealCluster;
  readonly #isPostgres: boolean;
  readonly #openSessions = new Set<SqlSession>();
  readonly #stopped = new AbortController();
  readonly #loops: Promise<void>[] = [];

  constructor(cluster: RealCluster) {
    this.#cluster = cluster;
    this.#isPostgres = cluster.database === POSTGRES;
  }

  /** Changes a row in each page of the first GB. */
  async dirtyCache(): Promise<void> {
    const rows = 10_000;
    await this.#run(Array.from({ length: HOT_ROWS / rows }, (_, part) => this.#touch(part * rows, rows)));
  }

  /**
   * Starts short transactions across all tables, a long report on a replica, and a consumer of the WAL or binary log.
   */
  startRoutine(): void {
    this.#every("update", 200, () => {
      const table = `tenant${randomInt(TENANTS)}.t${randomInt(TABLES)}`;
      const touch = this.#touch(randomInt(HOT_ROWS), 500);
      return this.#run(["BEGIN", touch, `DELETE FROM ${table}`, `INSERT INTO ${table} (id) VALUES (1)`, "COMMIT"]);
    });
    const report = `SELECT count(*), ${this.#isPostgres ? "pg_sleep" : "sleep"}(${REPORT_S}) FROM orders WHERE id < 50000`;
    this.#every("report", 2_000, () => this.#run([report], this.#cluster.readOnlyPort));
    this.#every("consumer", 2_000, () => this.#consume());
  }

  /** Starts a bulk load of 100 MB with an index build, and a commit that indexes 14 MB of text. */
  startBatches(): void {
    this.#every("bulk load", 45_000, () => {
      const index = `by_version_${Date.now()}`;
      return this.#run([
        "TRUNCATE staging",
        "INSERT INTO staging SELECT n, n, repeat(md5(concat(n)), 30) FROM numbers",
        `CREATE INDEX ${index} ON staging (version)`,
        `DROP INDEX ${index} ${this.#isPostgres ? "" : "ON staging"}`,
      ]);
    });
    const documents =
      "INSERT INTO documents SELECT n, 0, repeat(concat(md5(concat(n)), ' '), 42) FROM numbers WHERE n < 10000";
    this.#every("long commit", 70_000, () => this.#run(["TRUNCATE documents", documents]));
  }

  async stop(): Promise<void> {
    this.#stopped.abort();
    for (const session of this.#openSessions) session.cut("over");
    await Promise.all(this.#loops);
  }

  #touch(from: number, rows: number): string {
    return `UPDATE orders SET version = version + 1 WHERE id >= ${from} AND id < ${from + rows} AND id % ${this.#isPostgres ? 8 : 15} = 0`;
  }

  #every(name: string, everyMs: number, job: () => Promise<void>): void {
    const count = () => this.done.set(name, (this.done.get(name) ?? 0) + 1);
    this.#loops.push(repeat({ everyMs, signal: this.#stopped.signal }, () => job().then(count, () => {})));
  }

  #run(statements: string[], port = this.#cluster.connectorPort): Promise<void> {
    return withClient(
      this.#cluster.database,
      { port, deadlineMs: JOB_MS, open: this.#openSessions },
      async (client) => {
        for (const sql of statements) await client.query(sql);
      },
    );
  }

  /** Streams the primary's WAL or binary log for a while, starting at its current end. */
  async #consume(): Promise<void> {
    const { database } = this.#cluster;
    const { server } = this.#cluster.host((await this.#cluster.status()).primary ?? "").plan;
    if (!server) return;
    const [{ member, binDirectory }, { signal }] = [server, this.#stopped];
    const { host, port } = member;
    if (this.#isPostgres) {
      const drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'consumer'";
      await Promise.allSettled(
        this.#cluster.servers.map((each) => queryAsAdmin(database, this.#cluster.member(each.member), drop)),
      );
      const args = `-h ${host} -p ${port} -U postgres -d postgres -S consumer --create-slot --start --no-loop -F 0 -f /dev/null`;
      await promisify(execFile)(join(binDirectory, "pg_recvlogical"), args.split(" "), {
        signal,
        timeout: CONSUMER_MS,
        killSignal: "SIGINT",
      });
      return;
    }
    const newest = (await queryAsAdmin(database, member, "SHOW BINARY LOGS")).at(-1);
    const from = {
      file: String(newest?.["Log_name"]),
      position: Number(newest?.["File_size"]),
      serverId: 4_711,
      staysOpen: true,
    };
    await withConnection(
      { at: { host, port }, user: REPLICATOR, password: () => "", takesKey: true },
      async (connection) => {
        await connection.query(
          "SET @source_binlog_checksum = 'CRC32', @master_binlog_checksum = 'CRC32', @mariadb_slave_capability = 4",
        );
        await connection.requestBinlog(from, CONSUMER_MS);
        await pause(CONSUMER_MS, { signal });
      },
    );
  }
}
