/**
 * ONLINE is a claim about data: replicas that lack log which the primary has removed, or that somebody has opened by hand, are
 * found out, read by nobody, brought back by `recover`, and stop no failover to a good one.
 */
import { describe, expect } from "vitest";
import { signal } from "../../../agent/os/processes.ts";
import type { Status } from "#shared/protocol/api.ts";
import { FIRST_PRIMARY, type RealCluster, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };
const SQL_MS = 20_000;
const TEST_MS = 300_000;
const READS = 12;

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  // With a slot for each member the primary would keep the log.
  cluster = await stage.cluster({ server: { member_slots: "off" } });
  await cluster.untilOnline();
  await sqlOn(FIRST_PRIMARY, "create table story(n bigint primary key)");
  for (const { member } of cluster.servers) {
    await sqlOn(member, "alter system set wal_keep_size = 0");
    await sqlOn(member, "select pg_reload_conf()");
  }
});

function portOf(name: string): number {
  return cluster.servers.find(({ member }) => member === name)?.port ?? 0;
}

async function sqlAt(port: number, text: string): Promise<Record<string, unknown>[]> {
  return withSession({ port, deadlineMs: SQL_MS }, async (client) => (await client.query(text)).rows);
}

const sqlOn = (name: string, text: string) => sqlAt(portOf(name), text);

/** Why a member is in its state. */
const causeOf = ({ datasources }: Status, name: string) => {
  const { state, cause } = datasources.find(({ member }) => member === name) ?? {};
  return `${state} ${cause}`;
};

function untilCause(name: string, cause: string): Promise<Status> {
  return until(`${name} is ${cause}`, POLL_LIMITS, async () => {
    const status = await cluster.status();
    const now = causeOf(status, name);
    return now === cause ? status : notYet(`it is ${now}`);
  });
}

/** The servers that readers come to by the connector. */
async function readersReach(): Promise<Set<unknown>> {
  const ports = new Set<unknown>();
  for (let read = 0; read < READS; read += 1) {
    const [row] = await sqlAt(cluster.readOnlyPort, "select inet_server_port() as port");
    ports.add(row?.["port"]);
  }
  return ports;
}

/** Rows, each in a segment of its own, which are removed when nothing keeps them. */
async function writeAndForget(primary: string, rows: readonly number[]): Promise<void> {
  for (const row of rows) {
    await sqlOn(primary, `insert into story values (${row})`);
    await sqlOn(primary, "select pg_switch_wal()");
  }
  await sqlOn(primary, "checkpoint");
}

async function recover(name: string): Promise<void> {
  const { status, stdout, stderr } = await cluster.rex(["datasource", name, "recover"]);
  expect({ status, stdout, stderr }).toMatchObject({ status: 0 });
}

describe("a replica that was down while the primary removed log that it needs", () => {
  // Spec: RECOVER-1, STATE-3
  test("is FAILED, gets no readers, and has every row after `recover`", { timeout: TEST_MS }, async () => {
    // Its log ends with a segment, and of the next one it has nothing.
    await sqlOn(FIRST_PRIMARY, "insert into story values (0)");
    const [end] = await sqlOn(FIRST_PRIMARY, "select pg_switch_wal()::text as lsn");
    await until("db3 has all of the segment", POLL_LIMITS, async () => {
      const [row] = await sqlOn("db3", `select pg_last_wal_replay_lsn() >= '${String(end?.["lsn"])}' as has`);
      return row?.["has"] === true;
    });
    await cluster.host("db3").crash();
    await writeAndForget(FIRST_PRIMARY, [1, 2, 3, 4, 5, 6]);
    await cluster.host("db3").startAgent();
    await untilCause("db3", "failed log-removed");
    // The connector hears of it with its next poll.
    await until("readers on db2 alone", POLL_LIMITS, async () => {
      const ports = await readersReach().then((reached) => [...reached].join(), String);
      return ports === String(portOf("db2")) || notYet(ports);
    });
    await recover("db3");
    expect(causeOf(await cluster.status(), "db3")).toBe("online none");
    expect(await sqlOn("db3", "select max(n)::int as max from story")).toEqual([{ max: 6 }]);
  });
});

describe("a replica that somebody has promoted by hand, and written to,", () => {
  test("is FAILED, and does not prevent a failover to another replica", { timeout: TEST_MS }, async () => {
    await cluster.untilOnline();
    const { epoch } = await cluster.status();
    await withSession({ port: portOf("db3"), deadlineMs: SQL_MS }, async (client) => {
      await client.query("select pg_promote()");
      await client.query("insert into story values (1000)");
    }).catch(() => {
      // Its agent may be faster.
    });
    await untilCause("db3", "failed diverged");
    await sqlOn(FIRST_PRIMARY, "insert into story values (7)");
    await cluster.host(FIRST_PRIMARY).kill();
    const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
    expect(primary).toBe("db2");
    await recover("db3");
    expect(causeOf(await cluster.status(), "db3")).toBe("online none");
    expect(await sqlOn("db3", "select max(n)::int as max from story")).toEqual([{ max: 7 }]);
  });
});

describe("with `sync 1` and `degrade`,", () => {
  // Spec: SYNC-5
  test(
    "writes continue when all replicas stop receiving, although their agents still report",
    { timeout: TEST_MS },
    async ({ stage }) => {
      await cluster.end();
      const synchronous = await stage.cluster({
        create: { durability: "sync", sync: { k: 1, onLoss: "degrade" }, settings: SHORTER_TIMING },
      });
      await synchronous.untilOnline();
      await synchronous.untilSettled();
      const replicas = synchronous.servers.filter(({ member }) => member !== FIRST_PRIMARY);
      const receivers = await Promise.all(
        replicas.map(async ({ port }) => {
          const [row] = await sqlAt(port, "select pid from pg_stat_wal_receiver");
          return Number(row?.["pid"]);
        }),
      );
      for (const pid of receivers) signal(pid, "SIGSTOP");
      try {
        // It waits for an acknowledgement, until none is asked for any more.
        await withSession({ port: synchronous.connectorPort, deadlineMs: POLL_LIMITS.deadlineMs }, (client) =>
          client.query("create table story(n bigint)"),
        );
        const status = await synchronous.status();
        expect(status.durability.k).toBe(0);
        expect(replicas.map(({ member }) => causeOf(status, member))).toEqual(
          replicas.map(() => "failed not-replicating"),
        );
      } finally {
        for (const pid of receivers) signal(pid, "SIGCONT");
      }
      await synchronous.untilOnline();
      await until("a replica acknowledges again", POLL_LIMITS, async () => {
        const { durability } = await synchronous.status();
        return (durability.k === 1 && durability.settled) || notYet(JSON.stringify(durability));
      });
    },
  );
});
