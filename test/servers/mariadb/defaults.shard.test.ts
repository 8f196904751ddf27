/** The agent's sessions on a MariaDB server whose defaults are made for somebody else. */
import { appendFileSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Engine } from "../../../agent/engine/engine.ts";
import { ServerConnection } from "../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, MARIADB, optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";

const STEP_MS = 60_000;

let stage: Stage;
let member: RealMember;
let engine: Engine;

beforeAll(async () => {
  stage = await Stage.open(() => {}, MARIADB);
  const pristine = await stage.pristine();
  member = pristine.members[0] as RealMember;
  appendFileSync(optionFilePath(member), "autocommit = 0\n");
  engine = MARIADB.engineOf(member, pristine);
  await startReadOnly([member], pristine);
});

afterAll(async () => {
  await engine.close();
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

async function ask(sql: string, user = AGENT): Promise<Record<string, unknown>[]> {
  const at = user === AGENT ? { socketPath: getSocketPath(member) } : { host: member.host, port: member.port };
  const connection = new ServerConnection({ at, user, password: () => "" });
  try {
    return await connection.query(sql);
  } finally {
    connection.discard();
  }
}

// Spec: LOGIN-1
test("with autocommit = 0, the agent can configure replication and leaves no transaction open", async () => {
  await engine.observe();
  expect(await engine.sync({ version: 1, k: 1, members: ["db2"] }, STEP_MS)).toMatchObject({ ok: true });
  expect(await engine.follow(engine.endpoint, STEP_MS)).toMatchObject({ ok: true });
  expect(await ask("SELECT trx_id FROM information_schema.innodb_trx")).toEqual([]);
});

// Spec: LOGIN-1
test("neither server defaults nor init_connect change the results of the agent's queries, even for an unprivileged account", async () => {
  const question = `SELECT 'é€' AS text, 1 / 3 AS third, FROM_UNIXTIME(0) AS time, @@in_transaction AS open
    FROM information_schema.engines a, information_schema.engines b LIMIT 2`;
  const answers = async () => [
    await ask(question),
    await ask(question, REPLICATOR),
    await ask("SHOW STATUS LIKE 'Ssl_version'"),
  ];
  const usual = await answers();
  await ask(`SET GLOBAL sql_select_limit = 0, GLOBAL max_join_size = 1, GLOBAL div_precision_increment = 0,
    GLOBAL time_zone = '+05:45', GLOBAL tmp_disk_table_size = 1024, GLOBAL big_tables = 1,
    GLOBAL init_connect = 'SET NAMES utf8mb3, character_set_results = utf16'`);
  expect(await answers()).toEqual(usual);
});

// Spec: FOUND-5
test("a default that breaks the replicas' sessions is reported by --check, until its remedy is applied", async () => {
  const named = async () => (await engine.check()).find(({ name }) => name === "sql_select_limit");
  await ask("SET GLOBAL sql_select_limit = 0");
  const check = await named();
  expect(check).toMatchObject({ ok: false });
  await ask(check?.remedy?.split(";")[0] ?? "");
  expect(await named()).toBeUndefined();
});
