/** What is asked of a server whose version is not among the tried ones, on real servers of each engine. Spec: FOUND-7 */
import { execFileSync } from "node:child_process";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { evaluateServer, findMissingStatements } from "../../../agent/engine/binlog/support.ts";
import { MARIADB_NEEDS } from "../../../agent/engine/mariadb/needs.ts";
import { MYSQL_NEEDS } from "../../../agent/engine/mysql/needs.ts";
import { checkUntestedVersion } from "../../../agent/engine/postgres/check/version.ts";
import {
  readCheckpoint,
  readControlFile,
  readRequiredSettings,
} from "../../../agent/engine/postgres/files/control-file.ts";
import { runControldata, configureControldata } from "../../../agent/engine/postgres/files/controldata.ts";
import { FIRST_PRIMARY } from "../../support/harness/cluster.ts";
import { AGENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { removeDirectory } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

test("a MariaDB that reports the untested version 11.4 passes validate with a warning, and fails over", async () => {
  const cluster = await (
    await stageForTest(MARIADB)
  ).cluster({
    startServers: async (members, pristine) => {
      for (const member of members) appendFileSync(optionFilePath(member), "version = 11.4.5-MariaDB\n");
      await startReadOnly(members, pristine);
    },
  });
  const { epoch } = await cluster.untilOnline();
  const { status, stdout } = await cluster.rex(["validate"]);
  expect(stdout.replaceAll(/\s+/g, " ")).toContain("11.4.5-MariaDB is not among the tried versions");
  expect({ status, stdout }).toMatchObject({ status: 0 });
  await cluster.host(FIRST_PRIMARY).kill();
  expect((await cluster.untilPrimary({ afterEpoch: epoch })).primary).not.toBe(FIRST_PRIMARY);
});

test.each([
  { database: MARIADB, needs: MARIADB_NEEDS, executed: "gtid_binlog_state" },
  { database: MYSQL, needs: MYSQL_NEEDS, executed: "gtid_executed" },
])(
  "the version check detects statements that $needs.engine does not support, and changes nothing on the server",
  async ({ database, needs, executed }) => {
    const cluster = await (await stageForTest(database)).cluster();
    const { primary } = await cluster.untilOnline();
    const at = { socketPath: getSocketPath(cluster.member(primary)) };
    const connection = new ServerConnection({ at, user: AGENT, password: () => "" });
    onTestFinished(() => connection.discard());
    const query = (sql: string) => connection.query(sql, 20_000);
    const state = () => query(`SELECT @@global.${executed} AS executed`);
    const before = await state();
    const rows = await query("SHOW GLOBAL VARIABLES");
    const variables = Object.fromEntries(rows.map((row) => [String(row["Variable_name"]), String(row["Value"])]));
    const version = variables["version"] ?? "";

    expect(await evaluateServer(needs, { query, version, variables })).toMatchObject({ level: "ok" });
    expect(await findMissingStatements(needs, query, version)).toEqual([]);
    const more = { ...needs, statements: () => ["SHOW LEADER STATUS"] };
    expect(await findMissingStatements(more, query, version)).toEqual(["the statement SHOW LEADER STATUS"]);
    expect([await state(), await query("SHOW REPLICA STATUS")]).toEqual([before, []]);
  },
);

test("for an untested PostgreSQL version, control data is read through pg_controldata, and unreadable WAL fails the check", async () => {
  const { binDirectory, directory, members } = await createServers(POSTGRES);
  onTestFinished(() => removeDirectory(directory));
  const [{ dataDirectory }] = members;
  configureControldata({ binDirectory, runAs: null });

  const path = join(dataDirectory, "global/pg_control");
  const bytes = readFileSync(path);
  expect(runControldata(dataDirectory, bytes)).toEqual({
    systemId: readControlFile(dataDirectory)?.systemId,
    state: "shut down",
    checkpoint: readCheckpoint(dataDirectory),
    minRecovery: { timeline: 0, lsn: "0/0" },
    isBackup: false,
    limits: readRequiredSettings(dataDirectory),
  });
  const judged = () => checkUntestedVersion({ binDirectory, dataDirectory }, "PostgreSQL");
  expect(await judged()).toMatchObject({ level: "warning" });

  const said = execFileSync(join(binDirectory, "pg_controldata"), [dataDirectory], { env: { LC_ALL: "C" } });
  const segment = join(dataDirectory, "pg_wal", /REDO WAL file: +(\w+)/.exec(String(said))?.[1] ?? "");
  const wal = readFileSync(segment);
  const checksumAt = (Number.parseInt(readCheckpoint(dataDirectory)?.lsn.split("/")[1] ?? "", 16) % wal.length) + 20;
  writeFileSync(segment, wal.fill(0xff, checksumAt, checksumAt + 4));
  expect(await judged()).toMatchObject({ level: "fail", found: expect.stringContaining("in its WAL") });

  writeFileSync(path, bytes.fill(0xff, 40, 44));
  expect(runControldata(dataDirectory, Buffer.from("another"))).toBeNull();
  expect(await judged()).toMatchObject({ level: "fail", found: expect.stringContaining("pg_controldata") });
});
