/** A synchronous pair of PostgreSQL with a plain connector on each host, whose replica can be made to acknowledge nothing. */
import { once } from "node:events";
import { connect as connectTo } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import type { Client } from "pg";
import { onTestFinished } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { int32 } from "../../../agent/connector/keep/postgres/messages.ts";
import type { RealCluster, StartOptions } from "../../support/harness/cluster.ts";
import { openSession, withSession } from "../../support/harness/session.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { demandTls } from "./keeping.ts";

export const PATIENCE = { deadlineMs: 60_000, everyMs: 10 };
/** A false success comes within milliseconds. */
export const SUCCESS_MS = 500;
export const TLS = { rejectUnauthorized: false };

/** A request, and how it has ended so far: `success`, or the SQLSTATE or the message of its error. */
export class Request {
  outcome = "open";
  readonly ended: Promise<string>;

  constructor(sent: Promise<unknown>) {
    this.ended = sent.then(
      () => (this.outcome = "success"),
      ({ code, message }: NodeJS.ErrnoException) => (this.outcome = code ?? message),
    );
  }
}

export class CancellingPair {
  readonly cluster: RealCluster;

  private constructor(cluster: RealCluster) {
    this.cluster = cluster;
  }

  static async start(stage: Stage, options: StartOptions = {}): Promise<CancellingPair> {
    const create = { durability: "sync", sync: { k: 1, onLoss: "block" } } as const;
    const pair = new CancellingPair(await stage.cluster({ count: 2, hasMemberConnectors: true, create, ...options }));
    await pair.cluster.untilOnline();
    await pair.cluster.untilSettled();
    for (const member of ["db1", "db2"]) {
      demandTls(pair.cluster.member(member).dataDirectory);
      await pair.query("select pg_reload_conf()", member);
    }
    await pair.query("create table t (n int primary key)");
    return pair;
  }

  portOf(host: string): number {
    return this.cluster.host(host).plan.connector?.port ?? 0;
  }

  async query(sql: string, member = "db1"): Promise<Record<string, unknown>[]> {
    const session = { port: this.cluster.member(member).port, deadlineMs: PATIENCE.deadlineMs };
    return [await withSession(session, (client) => client.query(sql))].flat().at(-1)?.rows ?? [];
  }

  async connect(host: string, ssl: typeof TLS | false = TLS): Promise<Client> {
    const session = openSession(this.portOf(host), { user: "postgres", database: "postgres", ssl });
    await session.client.connect();
    onTestFinished(() => session.cut("over"));
    return session.client;
  }

  /** Sends a cancel request in clear, and waits until the connector has closed that connection. */
  async cancel(client: Client, host: string, keyError = 0): Promise<void> {
    const { processID, secretKey } = client as unknown as { processID: number; secretKey: number };
    const socket = connectTo(this.portOf(host), "127.0.0.1").resume();
    socket.write(Buffer.concat([16, 80_877_102, processID, (secretKey ^ keyError) >>> 0].map(int32)));
    await once(socket, "close");
  }

  /**
   * Makes a cancel end a commit's wait although the connector has found the statement running: the postmaster is stopped
   * until the statement has reached its commit. Returns its outcome before and after the replica has got it.
   */
  async cancelInWindow(client: Client, host: string): Promise<string[]> {
    const admin = await this.connect("db1", false);
    const untilRow = (sql: string) => until(sql, PATIENCE, async () => (await admin.query(sql)).rowCount === 1);
    await admin.query("select pg_advisory_lock(1)");
    const resume = await this.stallReplica();
    const commit = new Request(client.query("insert into t select $1 from pg_advisory_xact_lock(1)", [1]));
    await this.untilSessions("advisory");
    // The agent opens its connection for this one.
    await this.cancel(admin, host);
    const pid = findRunningPostmaster(this.cluster.member("db1").dataDirectory)?.pid ?? NaN;
    const [{ now }] = (await admin.query("select now()::text")).rows;
    process.kill(pid, "SIGSTOP");
    const cancelled = this.cancel(client, host);
    try {
      await untilRow(`select from pg_stat_activity where application_name = 'interrex-cancel' and state = 'idle'
        and query_start > '${now}' and state_change < clock_timestamp() - interval '200 ms'`);
      await admin.query("select pg_advisory_unlock(1)");
      await untilRow("select from pg_stat_activity where wait_event = 'SyncRep'");
    } finally {
      process.kill(pid, "SIGCONT");
    }
    await cancelled;
    await untilRow("select from t");
    await pause(SUCCESS_MS);
    const before = commit.outcome;
    resume();
    return [before, await commit.ended];
  }

  async untilSessions(event: string, count = 1): Promise<void> {
    const sql = `select from pg_stat_activity where wait_event = '${event}'`;
    await until(`${count} sessions in ${event}`, PATIENCE, async () => (await this.query(sql)).length === count);
  }

  /** Stops the primary's WAL sender, so that nothing reaches the replica. Returns a function that lets it continue. */
  async stallReplica(): Promise<() => void> {
    const [sender] = await this.query("select pid from pg_stat_replication where sync_priority > 0");
    const pid = Number(sender?.["pid"]);
    let isStalled = process.kill(pid, "SIGSTOP") as boolean;
    const resume = (): void => {
      if (isStalled && this.cluster.host("db1").servers.includes(pid)) process.kill(pid, "SIGCONT");
      isStalled = false;
    };
    onTestFinished(resume);
    return resume;
  }
}
