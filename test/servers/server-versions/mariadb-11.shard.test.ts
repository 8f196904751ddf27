/** What MariaDB 11.8 does otherwise than 10.11: its servers make certificates of their own, and keep their binary logs for replicas. */
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import type { WritingClients } from "../../support/harness/clients.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { AGENT, MARIADB, REPLICATOR } from "../../support/harness/mariadb.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { withMariadbOfDebian13 } from "../../support/harness/versions.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { clientsOf, expectWritesKept, POLL_LIMITS } from "./serving.ts";

Object.assign(process.env, withMariadbOfDebian13());

let stage: Stage;
let cluster: RealCluster;
let clients: WritingClients;
let passwords: string;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  passwords = join(stage.tempdir, "passwords");
  writeFileSync(passwords, `[${REPLICATOR}]\npassword = secret\n`, { mode: 0o600 });
  cluster = await stage.cluster({
    server: { password_file: passwords },
    startServers: async (members, pristine) => {
      await startReadOnly(members, pristine);
      const statements = ["SET sql_log_bin = 0", `ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY 'secret'`];
      for (const member of members) await runAsAgent(member, ...statements);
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

async function rowsOn(name: string, sql: string): Promise<RowDataPacket[]> {
  const connection = await createConnection({ socketPath: getSocketPath(cluster.member(name)), user: AGENT });
  const [rows] = await connection.query<RowDataPacket[]>(sql);
  await connection.end();
  return rows;
}

/** Returns the member that is a replica before and after it. */
async function failOver(): Promise<string> {
  const { epoch, primary: old, datasources } = await cluster.untilSettled();
  await expectWritesKept(clients);
  await cluster.host(old ?? "").kill();
  const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
  await expectWritesKept(clients);
  return datasources.find(({ member }) => member !== old && member !== primary)?.member ?? "";
}

const VERIFIED = [{ Master_SSL_Allowed: "Yes", Master_SSL_Verify_Server_Cert: "Yes" }];

test("with MariaDB 11.8's default TLS, a synchronous primary is replaced and nothing is lost", async () => {
  const { datasources } = await cluster.status();
  expect(datasources.map(({ dataserver }) => dataserver.version.slice(0, 5))).toEqual(["11.8.", "11.8.", "11.8."]);
  expect(await cluster.rex(["set", "durability", "sync", "1"])).toMatchObject({ status: 0 });
  expect(await rowsOn(await failOver(), "SHOW SLAVE STATUS")).toMatchObject(VERIFIED);
});

// Spec: FOUND-10
test("commits are acknowledged after a failover, even if the password file asks to verify the server's certificate", async () => {
  appendFileSync(passwords, "ssl-verify-server-cert = 1\n");
  expect(await cluster.rex(["recover"])).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  expect(await rowsOn(await failOver(), "SHOW SLAVE STATUS")).toMatchObject(VERIFIED);
});

test("a replica without replicas of its own purges expired binary logs", async () => {
  const { primary, datasources } = await cluster.status();
  const replica = datasources.find(({ member, state }) => member !== primary && state === "online")?.member ?? "";
  const oldest = async () => String((await rowsOn(replica, "SHOW BINARY LOGS"))[0]?.["Log_name"]);
  const before = await oldest();
  await rowsOn(replica, "SET GLOBAL binlog_expire_logs_seconds = 1");
  await until(`the end of ${before}`, { ...POLL_LIMITS, everyMs: 1_000 }, async () => {
    // The server purges when it begins a new file.
    await rowsOn(replica, "FLUSH LOCAL BINARY LOGS");
    return (await oldest()) !== before;
  });
  expect((await oldest()) > before).toBe(true);
});
