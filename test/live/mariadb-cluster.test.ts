/**
 * A MariaDB cluster that serves already is taken over by its agents. Its primary is killed, brought back and made primary
 * again, and somebody writes on a replica. Applications write through the connector all the while.
 */
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { socketPathOf } from "../../agent/engine/mariadb/options.ts";
import { WritingClients } from "../../harness/clients.ts";
import { DATASERVICE, FIRST_PRIMARY, HOLD_TIMEOUT_MS, type RealCluster } from "../../harness/cluster.ts";
import { AGENT, CLIENT, MARIADB, REPLICATOR } from "../../harness/mariadb.ts";
import type { RealMember } from "../../harness/postgres.ts";
import { Stage } from "../../harness/stage.ts";
import { until } from "../../harness/until.ts";

const WRITES_MS = 60_000;
const LOOK_EVERY_MS = 20;

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;
/** A client from before the agents came. */
let old: Connection;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  cluster = await stage.cluster({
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

async function run(member: RealMember, sql: string): Promise<void> {
  const connection = await createConnection({ socketPath: socketPathOf(member), user: AGENT });
  await connection.query(sql);
  await connection.end();
}

async function untilWritten(): Promise<void> {
  const before = clients.ackCount;
  await until("writes", { deadlineMs: WRITES_MS, everyMs: LOOK_EVERY_MS }, () =>
    clients.ackCount > before + 50 ? { found: true } : { missing: `${clients.ackCount - before} of 50` },
  );
}

/** Every acknowledged write is in the table. */
async function expectNothingLost(): Promise<void> {
  const acks = [...clients.perWrite.acks, ...clients.kept.acks];
  const present = await clients.present();
  expect(acks.filter(({ n }) => !present.has(n))).toEqual([]);
}

// Spec: OPEN-6
test("the primary goes on through the founding, and its clients notice nothing", async () => {
  const { epoch, primary } = await cluster.untilOnline();
  expect({ epoch, primary }).toEqual({ epoch: 1, primary: FIRST_PRIMARY });
  await old.query("INSERT INTO old VALUES (1)");
  const { connectorPort, database } = cluster;
  clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, database });
  await clients.start();
  await untilWritten();
});

// Spec: CHOOSE-10
test("when it is killed, a replica takes over with all that was acknowledged, and it comes back as a replica", async () => {
  await cluster.host(FIRST_PRIMARY).kill();
  const { primary } = await cluster.untilPrimary({ afterEpoch: 1 });
  expect(["db2", "db3"]).toContain(primary);
  await untilWritten();
  await expectNothingLost();
  expect(await cluster.rex(["datasource", FIRST_PRIMARY, "recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
});

// Spec: SWITCH-4
test("a switch makes it the primary again", async () => {
  expect(await cluster.rex(["switch", "to", FIRST_PRIMARY])).toMatchObject({ status: 0 });
  expect((await cluster.untilOnline()).primary).toBe(FIRST_PRIMARY);
  await untilWritten();
  await expectNothingLost();
});

// Spec: PROVISION-1
test("a new member with an empty data directory is filled by a copy of another", async () => {
  const { stdout: token } = await cluster.rex(["member", "add", "db4"]);
  await cluster.addMember("db4", token.trim(), await stage.pristine(), { isEmpty: true });
  await until("its problem", { deadlineMs: WRITES_MS, everyMs: LOOK_EVERY_MS }, async () => {
    const { problems = [] } = await cluster.status();
    const codes = problems.flatMap(({ code, member }) => (member === "db4" ? [code] : []));
    return codes.includes("needs-provision") ? { found: true } : { missing: codes.join() };
  });
  expect(await cluster.rex(["datasource", "db4", "provision"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
});

// Spec: RESTART-1, RESTART-2
test("all servers are restarted, one after the other", async () => {
  expect(await cluster.rex(["restart", "--rolling"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await untilWritten();
  await expectNothingLost();
});

// Spec: RECOVER-1
test("a replica that somebody has written on is named, and rebuilt when an operator recovers it", async () => {
  const { primary } = await cluster.status();
  const replica = primary === "db3" ? "db2" : "db3";
  const member = cluster.host(replica).plan.server?.member;
  if (!member) throw new Error(`${replica} has no server`);
  await run(member, `INSERT INTO ${CLIENT}.old VALUES (2)`);
  await until(`${replica} is out`, { deadlineMs: WRITES_MS, everyMs: LOOK_EVERY_MS }, async () => {
    const { datasources } = await cluster.client.status(DATASERVICE);
    const state = datasources.find((each) => each.member === replica)?.state;
    return state === "failed" ? { found: true } : { missing: `it is ${state}` };
  });
  expect(await cluster.rex(["datasource", replica, "recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await expectNothingLost();
});

// Spec: CHOOSE-8
test("it is killed while its replicas still apply a transaction that takes longer than a promotion may", async () => {
  expect(await cluster.rex(["set", "promote_ms", "1000"])).toMatchObject({ status: 0 });
  const { epoch, primary } = await cluster.status();
  const member = cluster.host(primary ?? "").plan.server?.member;
  if (!member) throw new Error("there is no primary");
  const rows = `SELECT seq, RAND() * 1e9, RAND() * 1e9 FROM ${CLIENT}.seq_1_to_300000`;
  await run(member, `CREATE TABLE ${CLIENT}.large (id INT PRIMARY KEY, a INT, b INT, KEY (a), KEY (b))`);
  await run(member, `INSERT INTO ${CLIENT}.large ${rows}`);
  await cluster.host(member.name).kill();
  expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ epoch: epoch + 1 });
  await untilWritten();
  await expectNothingLost();
});
