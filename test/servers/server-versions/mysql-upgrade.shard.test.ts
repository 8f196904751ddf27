/** The upgrade from MySQL 8.0 to 8.4 of docs/operate/upgrade-mysql.md, member by member, while applications write. */
import { appendFileSync, renameSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import type { WritingClients } from "../../support/harness/clients.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { CLIENT, optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import { MYSQL, mysqlDirectory } from "../../support/harness/mysql.ts";
import { MEMBERS } from "../../support/harness/pristine.ts";
import { runRex } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { mysqlOfVersion } from "../../support/harness/versions.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { clientsOf, expectWritesKept } from "./serving.ts";
import { expectOlderReplica, expectRowsOn, untilVersions } from "./upgrading.ts";

const [OLD, NEW] = [mysqlOfVersion("8.0"), mysqlDirectory()];

/** On a busy machine a server takes minutes to upgrade its tables. */
const UPGRADE_MS = 600_000;
vi.setConfig({ testTimeout: 2 * UPGRADE_MS });

const ACCOUNTS_OF_5_7 = [
  "SET GLOBAL super_read_only = 0, SESSION sql_log_bin = 0",
  ...[CLIENT, REPLICATOR].map((user) => `ALTER USER ${user}@'%' IDENTIFIED WITH mysql_native_password BY ''`),
  "SET GLOBAL super_read_only = 1",
];

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;

/** Puts other programs in the same place, as a package does. */
function install(name: string, binDirectory: string): void {
  const place = join(stage.tempdir, `${name}-mysql`);
  symlinkSync(dirname(binDirectory), `${place}.new`);
  renameSync(`${place}.new`, place);
}

beforeAll(async () => {
  stage = await Stage.open(() => {}, { ...MYSQL, prepare: () => ({ binDirectory: OLD }) });
  for (const name of MEMBERS) install(name, OLD);
  cluster = await stage.cluster({
    // A server takes a quarter of a minute to upgrade its tables, and a third one would show nothing new.
    count: 2,
    binDirectoryOf: (name) => join(stage.tempdir, `${name}-mysql`, "bin"),
    startServers: async (members, pristine) => {
      await startReadOnly(members, pristine);
      for (const member of members) await runAsAgent(member, ...ACCOUNTS_OF_5_7);
    },
  });
  clients = clientsOf(cluster);
  await cluster.untilOnline();
  await clients.start();
});

afterAll(async () => {
  await clients.abandon();
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

async function upgrade(name: string): Promise<void> {
  appendFileSync(optionFilePath(cluster.member(name)), "loose-mysql-native-password = ON\n");
  install(name, NEW);
  const words = ["datasource", name, "restart", "--wait", String(UPGRADE_MS / 1_000)];
  const ended = await runRex(words, { environment: cluster.rexEnvironment(), timeoutMs: UPGRADE_MS });
  expect(ended).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await expectRowsOn(cluster, clients, name);
}

test("a replica upgraded from MySQL 8.0 to 8.4 follows the older primary", async () => {
  await untilVersions(cluster, "8.0", "8.0");
  await upgrade("db2");
  await untilVersions(cluster, "8.0", "8.4");
  expect(await cluster.status()).toMatchObject({ primary: "db1" });
  await expectOlderReplica(cluster, null);
});

test("after a switch to MySQL 8.4, the former primary on 8.0 follows it, and is reported as older until it is upgraded", async () => {
  expect(await cluster.rex(["switch", "to", "db2"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  await expectWritesKept(clients);
  await expectOlderReplica(cluster, "db1 runs version 8.0, and replicates from db2, which runs 8.4");
  await upgrade("db1");
  await untilVersions(cluster, "8.4", "8.4");
  await expectOlderReplica(cluster, null);
});
