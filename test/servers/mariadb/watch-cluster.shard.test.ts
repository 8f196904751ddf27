/** A synchronous MariaDB dataservice whose servers are changed behind their agents' backs. */
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { AGENT, CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { POLL_LIMITS, statementsIn, STEP_MS } from "../binlog/watched.ts";

/** More than the connector needs to reach each of two replicas. */
const READERS = 6;

let stage: Stage;
let cluster: RealCluster;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  cluster = await stage.cluster({});
  await cluster.untilOnline();
  await runAsAgent(cluster.member("db1"), `CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);
  await cluster.rex(["set", "durability", "sync", "1"]);
  await cluster.untilSettled();
});

afterAll(async () => {
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

function untilValue(name: string, expression: string, wanted: number): Promise<unknown> {
  return until(`${expression} on ${name}`, POLL_LIMITS, async () => {
    const connection = await createConnection({ socketPath: getSocketPath(cluster.member(name)), user: AGENT });
    const [[row]] = await connection.query<RowDataPacket[]>(`SELECT ${expression} AS value`);
    await connection.end();
    return Number(row?.["value"]) === wanted || notYet(String(row?.["value"]));
  });
}

function untilProblems(...wanted: string[]): Promise<Status> {
  return until(wanted.join(", ") || "no problem", POLL_LIMITS, async () => {
    const status = await cluster.status();
    const found = (status.problems ?? []).map(({ member, code }) => `${member} ${code}`);
    return found.join() === wanted.join() ? status : notYet(JSON.stringify(status.problems));
  });
}

function untilReadFrom(...names: string[]): Promise<unknown> {
  const where = { port: cluster.readOnlyPort, deadlineMs: STEP_MS };
  return until(`readers on ${names.join(", ")}`, POLL_LIMITS, async () => {
    const reads = Array.from({ length: READERS }, () =>
      withClient(
        MARIADB,
        where,
        async (client) => (await client.query("SELECT @@port AS port, SLEEP(0.1)")).rows[0],
      ).catch(() => null),
    );
    const ports = (await Promise.all(reads)).map((row) => Number(row?.["port"]));
    const reached = ["db1", "db2", "db3"].filter((name) => ports.includes(cluster.member(name).port));
    return (reached.join() === names.join() && !ports.includes(Number.NaN)) || notYet(ports.join());
  });
}

// Spec: WATCH-1
test("semi-synchronous replication that is switched off on the primary is switched on again", async () => {
  expect((await untilProblems()).durability).toMatchObject({ mode: "sync", k: 1 });
  await runAsAgent(cluster.member("db1"), "SET GLOBAL rpl_semi_sync_master_enabled = 0");
  await untilValue("db1", "@@rpl_semi_sync_master_enabled", 1);
  const repairs = await until("the event", POLL_LIMITS, async () => {
    const { events } = await cluster.client.events(DATASERVICE, 0);
    const found = events.filter(({ kind }) => kind === "condition-restored");
    return found.length > 0 ? found : null;
  });
  // The bootstrap and the change to synchronous durability have needed no repair.
  expect(repairs).toMatchObject([{ data: { member: "db1", code: "semi-sync-changed" } }]);
  await untilProblems();
});

// Spec: READ-1
test("a replica whose SQL thread is stopped is reported and serves no stale reads, and the remedy brings it back", async () => {
  expect(await cluster.rex(["set", "max_latency_ms", "1000"])).toMatchObject({ status: 0 });
  await untilReadFrom("db2", "db3");
  await runAsAgent(cluster.member("db2"), "STOP SLAVE SQL_THREAD");
  const { problems } = await untilProblems("db2 replay-paused");
  await runAsAgent(cluster.member("db1"), `INSERT INTO ${CLIENT}.kept VALUES (1)`);
  await untilReadFrom("db3");
  await runAsAgent(cluster.member("db2"), ...statementsIn(problems[0]?.remedy));
  await untilProblems();
  await untilReadFrom("db2", "db3");
});

// Spec: CHOOSE-4
test("a failover passes over a replica whose SQL thread is stopped, which then follows the new primary with all rows", async () => {
  await runAsAgent(cluster.member("db2"), "STOP SLAVE SQL_THREAD");
  await runAsAgent(cluster.member("db1"), `INSERT INTO ${CLIENT}.kept VALUES (2)`);
  const rows = `(SELECT COUNT(*) FROM ${CLIENT}.kept)`;
  await untilValue("db3", rows, 2);
  const { epoch } = await untilProblems("db2 replay-paused");
  await cluster.host("db1").crash();
  expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ primary: "db3" });
  await runAsAgent(cluster.member("db3"), `INSERT INTO ${CLIENT}.kept VALUES (3)`);
  await untilValue("db2", rows, 3);
});
