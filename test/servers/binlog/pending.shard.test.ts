/** Which settings wait for a restart of a MariaDB or MySQL server. */
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Engine } from "../../../agent/engine/engine.ts";
import { mariadbEngine } from "../../../agent/engine/mariadb/engine.ts";
import { mysqlEngine } from "../../../agent/engine/mysql/engine.ts";
import { buildEngineOptions, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { KILL, POLL_LIMITS, STEP_MS } from "./watched.ts";

describe.each([
  { database: MARIADB, engineOf: mariadbEngine },
  { database: MYSQL, engineOf: mysqlEngine },
])("$database.title", ({ database, engineOf }) => {
  let directory: string;
  let member: RealMember;
  let newEngine: () => Engine;
  let engine: Engine;

  beforeAll(async () => {
    const software = await createServers(database);
    ({ directory } = software);
    [member] = software.members;
    mkdirSync(included());
    // The server raises the second value to its minimum.
    appendFileSync(optionFilePath(member), `back-log = 70\nsort-buffer-size = 1\n!includedir ${included()}\n`);
    newEngine = () => engineOf({ ...buildEngineOptions(member, software, ""), stateDirectory: directory });
    engine = newEngine();
    const outcome = await engine.start(STEP_MS);
    if (!outcome.ok) throw new Error(outcome.detail);
    await until("its answer", POLL_LIMITS, async () => (await engine.observe()).report.state === "running");
  });

  afterAll(async () => {
    await engine.fence(KILL);
    await engine.close();
    await removeDirectory(directory);
  });

  const included = () => join(dirname(member.dataDirectory), "conf.d");

  function untilPending(...names: string[]): Promise<unknown> {
    return until(`pending: ${names.join()}`, POLL_LIMITS, async () => {
      const { report, health } = await engine.observe();
      const found = health.troubles.find(({ code }) => code === "restart-pending")?.names ?? [];
      const isSo = report.state === "running" && found.join() === names.join();
      return isSo ? found : notYet(JSON.stringify(health.troubles));
    });
  }

  test("a setting changed in the option files is reported as pending until the restart, even across an agent restart", async () => {
    await untilPending();
    const lines = [
      "[client]",
      "connect-timeout = 3",
      "[mysqld]",
      "loose_max_allowed_packet = 48M",
      "long-query-time = 0.5",
      "report-password = secret",
      // In force already, and overridden by the agent's start.
      "skip_name_resolve = ON",
      "sync-binlog = 0",
      // A start ignores it too.
      "loose-option-of-a-later-version = 0",
    ];
    writeFileSync(join(included(), "more.cnf"), `${lines.join("\n")}\n`);
    writeFileSync(optionFilePath(member), readFileSync(optionFilePath(member), "utf8").replace("back-log = 70\n", ""));
    await untilPending("back_log", "long_query_time", "max_allowed_packet", "report_password");

    await runAsAgent(member, "SET GLOBAL max_allowed_packet = 50331648, GLOBAL long_query_time = 0.5");
    await engine.close();
    engine = newEngine();
    await untilPending("back_log", "report_password");

    if (database === MYSQL) {
      await runAsAgent(member, "SET PERSIST max_connections = 99", "SET PERSIST_ONLY innodb_read_io_threads = 3");
      await untilPending("back_log", "innodb_read_io_threads", "report_password");
    }

    expect(await engine.restart(STEP_MS)).toEqual({ ok: true });
    await untilPending();
    expect(readFileSync(join(directory, "server-options.json"), "utf8")).not.toContain("secret");
  });
});
