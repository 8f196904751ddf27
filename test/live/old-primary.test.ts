/**
 * The question whether the old primary still accepts writes, where its rules let the asker in with TLS alone, without it
 * alone, or not at all: a server that refuses lives.
 */
import { pino } from "pino";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { EngineOutcome } from "../../agent/engine/engine.ts";
import { PostgresEngine } from "../../agent/engine/postgres/postgres-engine.ts";
import { until } from "../../harness/until.ts";
import {
  connect,
  takeWalSenders,
  giveCertificate,
  query,
  reload,
  replicate,
  setLogins,
  setStage,
  STEP_MS,
  type Node,
  type Stage,
} from "./members.ts";
import { killServer } from "./kill-server.ts";
import { servers } from "./servers.ts";

/** As long as a coordinator gives, and more on a busy machine. */
const ASK_MS = 5_000;
const LOCAL = ["local all all trust", "local replication all trust"];

const WATCH_SQL = "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'replicator'";

// Spec: UPSTREAM-1
describe.each(servers)("PostgreSQL $major", (tested) => {
  let stage: Stage;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await setStage(tested, 2);
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
    await query(primary.member, "CREATE ROLE client LOGIN");
  });

  afterAll(() => stage.close());

  const ask = (of: Node = primary): Promise<EngineOutcome> => replica.engine.askUpstream(of.engine.endpoint, ASK_MS);

  async function rule(...rules: string[]): Promise<void> {
    setLogins(primary.member, [...LOCAL, ...rules]);
    reload(primary.member);
    // A reload is over when a login is judged by it: the postmaster reads its signals one after the other.
    await query(primary.member, "SELECT pg_reload_conf()");
    await query(primary.member, "SELECT 1");
  }

  test("a server without TLS is asked without", async () => {
    expect(await ask()).toEqual({ ok: true, value: "writable" });
    expect(await ask(replica)).toEqual({ ok: true, value: "read-only" });
  });

  test("one whose rules want TLS is asked with it", async () => {
    giveCertificate(primary.member, stage.account);
    await query(primary.member, "ALTER SYSTEM SET ssl = on");
    await rule("hostssl all all 127.0.0.1/32 trust", "hostssl replication all 127.0.0.1/32 trust");
    expect(await ask()).toEqual({ ok: true, value: "writable" });
  });

  test("one whose rules want none is asked again without", async () => {
    await rule("hostnossl replication all 127.0.0.1/32 trust");
    expect(await ask()).toEqual({ ok: true, value: "writable" });
  });

  test("one that refuses the login lives, and counts as writable", async () => {
    await rule("host replication all 127.0.0.1/32 reject");
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringContaining("pg_hba.conf") });
    await rule("host replication all 127.0.0.1/32 scram-sha-256");
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringMatching(/password/) });
  });

  test("one without a free connection lives, too", async () => {
    await rule("host replication all 127.0.0.1/32 trust");
    const taken = await takeWalSenders(primary.member);
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringContaining("max_wal_senders") });
    for (const client of taken) await client.end();
  });

  test("a default for clients makes no primary read-only", async () => {
    const operator = await connect(primary.member);
    await operator.query("ALTER ROLE postgres SET default_transaction_read_only = on");
    expect(await ask()).toEqual({ ok: true, value: "writable" });
    await operator.query("ALTER ROLE postgres RESET ALL");
    await operator.end();
  });

  test("a role that may only replicate asks, too, and its watch hears of the end over TLS", async () => {
    await query(primary.member, "CREATE ROLE replicator REPLICATION LOGIN");
    await rule("hostssl replication all 127.0.0.1/32 trust");
    const engine = new PostgresEngine({
      ...replica.member,
      listenHost: replica.member.host,
      binDirectory: stage.binDirectory,
      user: "postgres",
      database: "postgres",
      replicationUser: "replicator",
      passwordFile: null,
      applicationName: replica.member.name,
      runAs: stage.account,
      probeTimeoutMs: ASK_MS,
      log: pino({ level: "silent" }),
    });
    try {
      expect(await engine.askUpstream(primary.engine.endpoint, ASK_MS)).toEqual({ ok: true, value: "writable" });
      const lost = new Promise((resolve) => engine.onHint(resolve));
      await engine.observe();
      await until("its watch", { deadlineMs: STEP_MS, everyMs: 10 }, async () => {
        const [row] = await query(primary.member, WATCH_SQL);
        return row?.["ssl"] === true ? { found: row } : { missing: JSON.stringify(row) };
      });
      killServer(primary.member.dataDirectory);
      expect(await lost).toBe("upstream-lost");
    } finally {
      await engine.close();
    }
  });
});
