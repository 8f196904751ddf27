/** The upgrade from MariaDB 10.11 to 11.8 of docs/operate/upgrade-mysql.md, member by member, while applications write. */
import { execFile } from "node:child_process";
import { appendFileSync, renameSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { MARIADB_VARIABLE } from "../../support/harness/binaries.ts";
import type { WritingClients } from "../../support/harness/clients.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { MARIADB, mariadbDirectory, optionFilePath } from "../../support/harness/mariadb.ts";
import { MEMBERS } from "../../support/harness/pristine.ts";
import { Stage } from "../../support/harness/stage.ts";
import { withMariadbOfDebian13 } from "../../support/harness/versions.ts";
import { clientsOf, POLL_LIMITS } from "./serving.ts";
import { expectOlderReplica, expectRowsOn, untilVersions } from "./upgrading.ts";

const [OLD, NEW] = [mariadbDirectory(), withMariadbOfDebian13()[MARIADB_VARIABLE] ?? ""];
const [GENERAL, UCA] = ["utf8mb4_general_ci", "utf8mb4_uca1400_ai_ci"];

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;

const programsOf = (name: string): string => join(stage.tempdir, `${name}-sbin`);

/** Puts other programs in the same place, as a package does. A link to all of /usr would make the stage's end search it. */
function install(name: string, binDirectory: string): void {
  symlinkSync(binDirectory, `${programsOf(name)}.new`);
  renameSync(`${programsOf(name)}.new`, programsOf(name));
}

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  for (const name of MEMBERS) install(name, OLD);
  cluster = await stage.cluster({ count: 2, binDirectoryOf: programsOf });
  clients = clientsOf(cluster);
  await cluster.untilOnline();
  await clients.start();
});

afterAll(async () => {
  await clients.abandon();
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

function queryOn(name: string, sql: string): Promise<Record<string, unknown>[]> {
  const where = { port: cluster.member(name).port, deadlineMs: POLL_LIMITS.deadlineMs };
  return withClient(MARIADB, where, async (client) => (await client.query(sql)).rows);
}

async function upgrade(name: string): Promise<void> {
  const member = cluster.member(name);
  appendFileSync(optionFilePath(member), `basedir = ${dirname(NEW)}\n`);
  install(name, NEW);
  expect(await cluster.rex(["datasource", name, "restart", "--wait", "600"])).toMatchObject({ status: 0 });
  const args = ["--no-defaults", "--user=root", `--socket=${getSocketPath(member)}`];
  const { stdout } = await promisify(execFile)(join(dirname(NEW), "bin/mariadb-upgrade"), args);
  expect(stdout).toContain("Phase 8/8");
  await expectRowsOn(cluster, clients, name);
  // A transaction of the replica's own would have a server id that the primary's binary log lacks.
  const [own, primary] = await Promise.all(
    [name, name === "db1" ? "db2" : "db1"].map(async (each) => {
      const [row] = await queryOn(each, "SELECT @@gtid_binlog_state AS state, @@read_only AS is_closed");
      return { writers: String(row?.["state"]).match(/-\d+-/g)?.toSorted(), isClosed: row?.["is_closed"] };
    }),
  );
  expect(own).toEqual({ writers: primary?.writers, isClosed: 1 });
  await cluster.untilOnline();
}

/** Creates a table on the primary, and returns its collations on db1 and db2. */
async function createTable(table: string, { first = "", options = "" } = {}): Promise<unknown[]> {
  const { primary } = await cluster.status();
  await queryOn(primary ?? "", `${first} CREATE TABLE ${table} (n int PRIMARY KEY) DEFAULT CHARSET utf8mb4 ${options}`);
  await expectRowsOn(cluster, clients, primary === "db1" ? "db2" : "db1");
  const show = `SHOW TABLE STATUS LIKE '${table}'`;
  return Promise.all(["db1", "db2"].map(async (name) => (await queryOn(name, show))[0]?.["Collation"]));
}

test("a replica upgraded from MariaDB 10.11 to 11.8 gives a new table the older primary's collation", async () => {
  await untilVersions(cluster, "10.11", "10.11");
  await upgrade("db2");
  await untilVersions(cluster, "10.11", "11.8");
  expect(await createTable("from_older")).toEqual([GENERAL, GENERAL]);
  await expectOlderReplica(cluster, null);
});

test("after a switch, `ls` warns of the older replica, on which a new table gets another collation", async () => {
  expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await expectOlderReplica(cluster, "db1 runs version 10.11, and replicates from db2, which runs 11.8");
  expect(await createTable("from_newer")).toEqual([GENERAL, UCA]);
});

test("the manual's steps avoid and repair collations that differ between MariaDB 10.11 and 11.8", async () => {
  expect(await createTable("named", { options: `COLLATE ${UCA}` })).toEqual([UCA, UCA]);
  await queryOn("db2", `ALTER TABLE from_newer CONVERT TO CHARACTER SET utf8mb4 COLLATE ${UCA}`);
  await expectRowsOn(cluster, clients, "db1");
  expect(await queryOn("db1", "SHOW TABLE STATUS LIKE 'from_newer'")).toMatchObject([{ Collation: UCA }]);
  expect(await createTable("as_before", { first: "SET character_set_collations = '';" })).toEqual([GENERAL, GENERAL]);
});

test("once both servers run MariaDB 11.8, the warning of an older replica ends, and new tables get the same collation", async () => {
  await upgrade("db1");
  await untilVersions(cluster, "11.8", "11.8");
  await expectOlderReplica(cluster, null);
  expect(await createTable("from_same")).toEqual([UCA, UCA]);
});
