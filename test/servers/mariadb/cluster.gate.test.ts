/**
 * A MariaDB cluster that serves already is taken over by its agents. Its primary is killed, brought back and made primary
 * again, and somebody writes on a replica. Then it becomes synchronous, and loses one primary after the other.
 * Applications write through the connector all the while.
 */
import { appendFileSync, chmodSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { readClocks } from "../../../agent/os/clocks.ts";
import { findLastGtid, parseGtids } from "../../../agent/engine/mariadb/gtid.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { LeaseFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import {
  DATASERVICE,
  FIRST_PRIMARY,
  HOLD_TIMEOUT_MS,
  MANY_FAILOVERS,
  type RealCluster,
  SHORTER_TIMING,
} from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { AGENT, CLIENT, MARIADB, optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { wordsForEmpty } from "../check-remedies/printed.ts";
import { OUTLASTED_MS, slowTransaction } from "./slow-transaction.ts";
import { statementsIn } from "../binlog/watched.ts";

const WRITES_MS = 60_000;
const POLL_EVERY_MS = 20;
const POLL_LIMITS = { deadlineMs: WRITES_MS, everyMs: 100 };
/** A server that can answer does so sooner. */
const SILENCE_MS = 1_500;

const firewall = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;
/** A client from before the agents came. */
let old: Connection;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  cluster = await stage.cluster({
    // Four of its tests lose the primary.
    create: { settings: { ...MANY_FAILOVERS, ...SHORTER_TIMING } },
    isMonitored: true,
    startServers: async (members, pristine) => {
      const [primary, ...replicas] = members;
      if (!primary) throw new Error("a cluster has at least one member");
      await Promise.all(members.map((member) => MARIADB.launch(member, pristine)));
      await run(primary, "SET GLOBAL read_only = 0");
      for (const [index, replica] of replicas.entries()) {
        await run(replica, `SET GLOBAL server_id = ${index + 2}`);
        const source = `master_host='127.0.0.1', master_port=${primary.port}, master_user='${REPLICATOR}'`;
        await run(replica, `CHANGE MASTER TO ${source}, master_use_gtid=slave_pos`);
        await run(replica, "START SLAVE");
      }
      old = await createConnection({ host: "127.0.0.1", port: primary.port, user: CLIENT, database: CLIENT });
      old.on("error", () => {});
      await old.query("CREATE TABLE old (id INT PRIMARY KEY)");
    },
  });
});

afterAll(async () => {
  await clients.abandon();
  old.destroy();
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

async function rowsOf(member: RealMember, sql: string): Promise<Record<string, unknown>[]> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  const [rows] = await connection.query(sql);
  await connection.end();
  return Array.isArray(rows) ? (rows as Record<string, unknown>[]) : [];
}

async function run(member: RealMember, sql: string): Promise<void> {
  await rowsOf(member, sql);
}

function sequenceOf(gtid: unknown): number {
  return findLastGtid(parseGtids(String(gtid)))?.sequence ?? Number.NaN;
}

async function untilWritten(): Promise<void> {
  const before = clients.ackCount;
  await until(
    "writes",
    { deadlineMs: WRITES_MS, everyMs: POLL_EVERY_MS },
    () => clients.ackCount > before + 50 || notYet(`${clients.ackCount - before} of 50`),
  );
}

/** Every acknowledged write is in the table. */
async function expectNothingLost(): Promise<void> {
  const acks = [...clients.perWrite.acks, ...clients.kept.acks];
  const present = await clients.present();
  expect(acks.filter(({ n }) => !present.has(n))).toEqual([]);
}

/** Waits until a statement straight to the member's port gets neither an answer nor a refusal. */
async function untilUnanswered({ port }: RealMember, sql: string): Promise<void> {
  await until(`no answer to ${sql}`, POLL_LIMITS, async () => {
    const asked = withClient(MARIADB, { port, deadlineMs: 2 * SILENCE_MS }, (client) => client.query(sql));
    const answer = await Promise.race([asked.then(() => "it is answered", String), pause(SILENCE_MS, null)]);
    return answer === null || notYet(answer);
  });
}

// Spec: OPEN-6
test("the primary continues through the bootstrap, and its clients notice nothing", async () => {
  const { epoch, primary } = await cluster.untilOnline();
  expect({ epoch, primary }).toEqual({ epoch: 1, primary: FIRST_PRIMARY });
  await old.query("INSERT INTO old VALUES (1)");
  const { connectorPort, database } = cluster;
  clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, database });
  await clients.start();
  await untilWritten();
});

// Spec: CHOOSE-10
test("when the primary is killed, a replica takes over with every acknowledged write, and the old primary rejoins as a replica", async () => {
  await cluster.host(FIRST_PRIMARY).kill();
  const { primary } = await cluster.untilPrimary({ afterEpoch: 1 });
  expect(["db2", "db3"]).toContain(primary);
  await untilWritten();
  await expectNothingLost();
  expect(await cluster.rex(["datasource", FIRST_PRIMARY, "recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
});

// Spec: SWITCH-4
test("a switch back to the former primary succeeds, and loses no write", async () => {
  expect(await cluster.rex(["switch", "to", FIRST_PRIMARY])).toMatchObject({ status: 0 });
  expect((await cluster.untilOnline()).primary).toBe(FIRST_PRIMARY);
  await untilWritten();
  await expectNothingLost();
});

test("`validate` finds the dataservice ready for a failover", async () => {
  const said = await until("nothing in the way", POLL_LIMITS, async () => {
    const { status, stdout } = await cluster.rex(["validate"]);
    return status === 0 ? stdout : notYet(stdout);
  });
  expect(said).toContain("alpha is ready for a failover");
});

test("the metrics of coordinator and agent measure the binary log in transactions", async () => {
  const headers = { authorization: `Bearer ${await cluster.createToken("viewer")}` };
  const agent = `http://127.0.0.1:${cluster.host("db2").plan.monitoringPort}`;
  for (const [whose, url] of Object.entries({ member: cluster.coordinator.url, agent })) {
    const page = await until(`the lag at ${url}`, POLL_LIMITS, async () => {
      const text = await (await fetch(`${url}/metrics`, { headers })).text();
      return new RegExp(`^interrex_${whose}_lag_transactions\\{.*"db2"`, "m").test(text) ? text : notYet(text);
    });
    expect(page).toMatch(new RegExp(`^interrex_${whose}_log_position_transactions\\{.*"db2".*\\} [1-9]`, "m"));
    expect(page).not.toMatch(/^interrex_\w+_(?:lag|log_position)_bytes/m);
  }
});

// Spec: PROVISION-1
test("a new member with an empty data directory is provisioned from another member", async () => {
  const { stdout: token } = await cluster.rex(["member", "add", "db4"]);
  await cluster.addMember("db4", token.trim(), await stage.pristine(), { isEmpty: true });
  await until("its problem", { deadlineMs: WRITES_MS, everyMs: POLL_EVERY_MS }, async () => {
    const { problems } = await cluster.status();
    const codes = problems.flatMap(({ code, member }) => (member === "db4" ? [code] : []));
    return codes.includes("needs-provision") || notYet(codes.join());
  });
  const words = await wordsForEmpty(cluster.member("db4"), await stage.pristine());
  expect(await cluster.rex(words)).toMatchObject({ status: 0 });
  await cluster.untilOnline();
});

// Spec: PROVISION-1
test("a replica whose replication fails on a row inserted there without binary logging is reported, and the printed remedy repairs it", async () => {
  const { primary } = await cluster.status();
  const insert = `INSERT INTO ${CLIENT}.old VALUES (3)`;
  await run(cluster.member("db4"), `SET STATEMENT sql_log_bin = 0 FOR ${insert}`);
  await run(cluster.member(primary), insert);
  const remedy = await until("its problem", POLL_LIMITS, async () => {
    const { problems } = await cluster.status();
    const problem = problems.find(({ code, member }) => code === "replay-failed" && member === "db4");
    return problem ? problem.remedy : notYet(JSON.stringify(problems));
  });
  const [command = ""] = statementsIn(remedy);
  expect(await cluster.rex(command.split(" "))).toMatchObject({ status: 0 });
  const { problems } = await cluster.untilOnline();
  expect(problems.map(({ code }) => code)).not.toContain("replay-failed");
});

// Spec: RESTART-1, RESTART-2
test("a rolling restart applies a changed setting on all servers, and loses no write", async () => {
  const untilPending = (count: number) =>
    until(`${count} pending restarts`, POLL_LIMITS, async () => {
      const { problems } = await cluster.status();
      const found = problems.filter(({ code }) => code === "restart-pending");
      return found.length === count ? found : notYet(JSON.stringify(problems));
    });
  const members = cluster.servers.map(({ member }) => cluster.member(member));
  for (const member of members) appendFileSync(optionFilePath(member), "back-log = 70\n");
  await untilPending(members.length);
  expect(await cluster.rex(["restart", "--rolling", "--pending"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await untilPending(0);
  for (const member of members) expect(await rowsOf(member, "SELECT @@back_log AS value")).toEqual([{ value: 70 }]);
  await untilWritten();
  await expectNothingLost();
});

// Spec: RECOVER-1
test("a replica that somebody has written to is FAILED and named by `validate`, and `recover` brings it back", async () => {
  const { primary } = await cluster.status();
  const replica = primary === "db3" ? "db2" : "db3";
  const member = cluster.member(replica);
  await run(member, `INSERT INTO ${CLIENT}.old VALUES (2)`);
  await until(`${replica} is out`, { deadlineMs: WRITES_MS, everyMs: POLL_EVERY_MS }, async () => {
    const { datasources } = await cluster.client.status(DATASERVICE);
    const state = datasources.find((each) => each.member === replica)?.state;
    return state === "failed" || notYet(`it is ${state}`);
  });
  expect(await cluster.rex(["validate"])).toMatchObject({ status: 1, stdout: expect.stringContaining(replica) });
  expect(await cluster.rex(["datasource", replica, "recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await expectNothingLost();
});

// Spec: CHOOSE-8, CHOOSE-10
test("a failover succeeds while the replicas still apply a transaction that takes longer than promote_ms", async () => {
  expect(await cluster.rex(["set", "promote_ms", String(OUTLASTED_MS)])).toMatchObject({ status: 0 });
  expect(await cluster.rex(["set", "salvage_ms", String(OUTLASTED_MS)])).toMatchObject({ status: 0 });
  const { epoch, primary } = await cluster.status();
  const member = cluster.member(primary);
  const replicas = ["db1", "db2", "db3"].filter((name) => name !== primary).map((name) => cluster.member(name));
  for (const statement of slowTransaction(2 * OUTLASTED_MS)) await run(member, statement);
  const [written] = await rowsOf(member, "SELECT @@gtid_binlog_pos AS gtid");
  for (const replica of replicas) {
    await until(`${replica.name} has received it`, POLL_LIMITS, async () => {
      const [status] = await rowsOf(replica, "SHOW SLAVE STATUS");
      const isThere = sequenceOf(status?.["Gtid_IO_Pos"]) >= sequenceOf(written?.["gtid"]);
      return isThere || notYet(String(status?.["Gtid_IO_Pos"]));
    });
  }
  // What is acknowledged from here on is sent to nobody.
  await Promise.all(replicas.map((replica) => run(replica, "STOP SLAVE IO_THREAD")));
  await untilWritten();
  await cluster.host(member.name).kill();
  expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ epoch: epoch + 1 });
  await untilWritten();
  await expectNothingLost();
});

// Spec: SYNC-8
test("with synchronous replication, losing the primary's host loses no acknowledged write", async () => {
  expect(await cluster.rex(["set", "promote_ms", String(DEFAULT_SETTINGS.promoteMs)])).toMatchObject({ status: 0 });
  expect(await cluster.rex(["set", "salvage_ms", String(DEFAULT_SETTINGS.salvageMs)])).toMatchObject({ status: 0 });
  expect(await cluster.rex(["recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  expect(await cluster.rex(["set", "durability", "sync", "1"])).toMatchObject({ status: 0 });
  const { epoch, primary, durability } = await cluster.untilSettled();
  expect(durability).toMatchObject({ mode: "sync", k: 1 });
  await untilWritten();
  await cluster.host(primary ?? "").crash();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await untilWritten();
  await expectNothingLost();
});

// Spec: KERNEL-1
test.runIf(firewall.ok)("the lease firewall closes the port of a primary without agent and guardian", async () => {
  const { epoch, primary } = await cluster.untilSettled();
  const member = cluster.member(primary);
  cluster.host(member.name).killAgents();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await untilUnanswered(member, "SELECT 1");
  // The server lives: it answers on its socket.
  await expect(run(member, "SELECT 1")).resolves.toBeUndefined();
  await untilWritten();
  await expectNothingLost();
});

// Spec: SYNC-3
test("a synchronous primary whose binary logging has stopped stays the primary, and writes wait", async () => {
  const { epoch, primary } = await cluster.untilSettled();
  const member = cluster.member(primary);
  chmodSync(member.dataDirectory, 0o500);
  await run(member, "FLUSH LOCAL BINARY LOGS").catch(() => {});
  chmodSync(member.dataDirectory, 0o700);
  await untilUnanswered(member, "REPLACE INTO old VALUES (3)");
  const status = await until("its problem", POLL_LIMITS, async () => {
    const found = await cluster.status();
    return found.problems?.some(({ code }) => code === "log-stopped") ? found : notYet("it is not named");
  });
  expect(status).toMatchObject({ epoch, primary });
  await expectNothingLost();
});
