/**
 * The question whether the old primary still accepts writes, where its rules let the asker in with TLS alone, without it
 * alone, or not at all: a server that refuses lives.
 */
import { pino } from "pino";
import { afterAll, beforeAll, describe, expect } from "vitest";
import type { EngineOutcome } from "../../../agent/engine/engine.ts";
import type { StartServers } from "../../support/harness/cluster.ts";
import { type Database, POSTGRES, withClient } from "../../support/harness/database.ts";
import { Probe } from "../../support/harness/probe.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { openSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { test } from "../../support/servers/fixtures.ts";
import {
  configure,
  connect,
  takeWalSenders,
  giveCertificate,
  query,
  reload,
  replicate,
  setLogins,
  STEP_MS,
  type Node,
} from "./members.ts";
import { killServer } from "./kill-server.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";

const LOCAL = ["local all all trust", "local replication all trust"];
const TLS_ALONE = ["hostssl all all 127.0.0.1/32 trust", "hostssl replication all 127.0.0.1/32 trust"];

const WATCH_SQL = "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'replicator'";

// Spec: UPSTREAM-1
describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, { count: 2, binDirectory: tested.binDirectory });
    [primary, replica] = stage.nodes as [Node, Node];
    await replicate(stage);
    await query(primary.member, "CREATE ROLE client LOGIN");
  });

  afterAll(() => stage.close());

  const ask = (of: Node = primary): Promise<EngineOutcome> => replica.engine.probeUpstream(of.engine.endpoint, STEP_MS);

  async function rule(...rules: string[]): Promise<void> {
    setLogins(primary.member, [...LOCAL, ...rules]);
    reload(primary.member);
    // A reload is over when a login is judged by it: the postmaster reads its signals one after the other.
    await query(primary.member, "SELECT pg_reload_conf()");
    await query(primary.member, "SELECT 1");
  }

  test("an old primary without TLS is probed without TLS", async () => {
    expect(await ask()).toEqual({ ok: true, value: "writable" });
    expect(await ask(replica)).toEqual({ ok: true, value: "read-only" });
  });

  test("an old primary that requires TLS is probed with TLS", async () => {
    giveCertificate(primary.member, stage.account);
    await query(primary.member, "ALTER SYSTEM SET ssl = on");
    await rule(...TLS_ALONE);
    expect(await ask()).toEqual({ ok: true, value: "writable" });
  });

  test("an old primary that rejects TLS is probed again without TLS", async () => {
    await rule("hostnossl replication all 127.0.0.1/32 trust");
    expect(await ask()).toEqual({ ok: true, value: "writable" });
  });

  test("a replica that probes the old primary assumes that it is still writable if it refuses the login", async () => {
    await rule("host replication all 127.0.0.1/32 reject");
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringContaining("pg_hba.conf") });
    await rule("host replication all 127.0.0.1/32 scram-sha-256");
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringMatching(/password/) });
  });

  test("a replica that probes the old primary assumes that it is still writable if it has no free WAL sender", async () => {
    await rule("host replication all 127.0.0.1/32 trust");
    const taken = await takeWalSenders(primary.member);
    expect(await ask()).toMatchObject({ value: "writable", detail: expect.stringContaining("max_wal_senders") });
    for (const client of taken) await client.end();
  });

  test("default_transaction_read_only does not make a primary count as read-only", async () => {
    const operator = await connect(primary.member);
    await operator.query("ALTER ROLE postgres SET default_transaction_read_only = on");
    expect(await ask()).toEqual({ ok: true, value: "writable" });
    await operator.query("ALTER ROLE postgres RESET ALL");
    await operator.end();
  });

  test("a replication-only role can probe the primary, and detects its death over TLS", async () => {
    await query(primary.member, "CREATE ROLE replicator REPLICATION LOGIN");
    await rule("hostssl replication all 127.0.0.1/32 trust");
    const engine = postgresEngine({
      ...replica.member,
      listenHost: replica.member.host,
      binDirectory: stage.binDirectory,
      user: "postgres",
      database: "postgres",
      replicationUser: "replicator",
      passwordFile: null,
      applicationName: replica.member.name,
      runAs: stage.account,
      probeTimeoutMs: STEP_MS,
      log: pino({ level: "silent" }),
    });
    try {
      expect(await engine.probeUpstream(primary.engine.endpoint, STEP_MS)).toEqual({ ok: true, value: "writable" });
      const lost = new Promise((resolve) => engine.onHint(resolve));
      await engine.observe();
      await until("its watch", { deadlineMs: STEP_MS, everyMs: 10 }, async () => {
        const [row] = await query(primary.member, WATCH_SQL);
        return row?.["ssl"] === true ? row : notYet(JSON.stringify(row));
      });
      killServer(primary.member.dataDirectory);
      expect(await lost).toBe("upstream-lost");
    } finally {
      await engine.close();
    }
  });
});

const SOON = { deadlineMs: 60_000, everyMs: 50 };
const OVER_TLS: Database = {
  ...POSTGRES,
  open: (port) => openSession(port, { user: "postgres", database: "postgres", ssl: { rejectUnauthorized: false } }),
};

const startWithTlsAlone: StartServers = (members, pristine) => {
  for (const member of members) {
    giveCertificate(member, pristine.account);
    configure(member, ["ssl = on"]);
    setLogins(member, [...LOCAL, ...TLS_ALONE]);
  }
  return startReadOnly(members, pristine);
};

// Spec: UPSTREAM-1
test("a TLS-only primary that keeps writing after its agent is killed blocks the failover until its server is stopped", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster({ startServers: startWithTlsAlone, leaseFirewall: "off" });
  const { epoch } = await cluster.untilOnline();
  const db1 = cluster.host("db1");
  const port = db1.plan.server?.member.port ?? 0;
  const ask = async (at: number, sql: string, database = OVER_TLS) =>
    (await withClient(database, { port: at, deadlineMs: SOON.deadlineMs }, (client) => client.query(sql))).rows;
  await expect(ask(port, "SELECT", POSTGRES)).rejects.toThrow("no pg_hba.conf entry");

  const probe = new Probe(cluster.servers, OVER_TLS);
  const writers = () => [...new Set(probe.acks.map(({ member }) => member))];
  const untilWrites = (name: string | null) => {
    const before = probe.acks.length;
    return until(`a write on ${name}`, SOON, () => probe.acks.slice(before).some(({ member }) => member === name));
  };
  await probe.start("db1");
  try {
    db1.killAgents();
    const stopped = await until("the end of the failover", SOON, async () => {
      const status = await cluster.status();
      const isOver = status.epoch > epoch || status.problems?.some(({ code }) => code === "upstream-writable");
      return isOver ? status : notYet(JSON.stringify(status.problems));
    });
    expect(stopped).toMatchObject({ primary: null, epoch });
    const unforced = await cluster.rex(["failover", "--yes"]);
    expect(unforced).toMatchObject({ status: 1, stderr: expect.stringContaining("was seen to accept writes") });
    await untilWrites("db1");
    expect(writers()).toEqual(["db1"]);

    // The remedy that `ls` names.
    await db1.kill();
    expect(await cluster.rex(["failover", "--force", "--yes"])).toMatchObject({ status: 0 });
    const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
    await untilWrites(primary);
    await db1.startAgent();
    expect(await cluster.rex(["datasource", "db1", "recover"])).toMatchObject({ status: 0 });
    await cluster.untilOnline();
    await ask(cluster.connectorPort, "CREATE TABLE newest ()");
    await until("the newest table on db1", SOON, async () => {
      const rows = await ask(port, "SELECT FROM pg_class WHERE relname = 'newest'");
      return rows.length === 1;
    });
    expect(writers()).toEqual(["db1", primary]);
    expect(probe.dualWrites()).toEqual([]);
  } finally {
    await probe.stop();
  }
});
