/** `rex config` on the hosts of MariaDB and MySQL. Spec: APPLY-1, APPLY-3 */
import { appendFileSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { NO_CONFIG } from "#shared/domain/server-config.ts";
import { leaveManagedAsPlain } from "../../../agent/engine/binlog/config/files.ts";
import { type BinlogOptions, getSocketPath } from "../../../agent/engine/binlog/options.ts";
import type { Engine } from "../../../agent/engine/engine.ts";
import { AGENT, buildEngineOptions, optionFilePath } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import type { Database } from "../../support/harness/database.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { mustSucceed } from "../postgres/members.ts";
import { applyOn, documentOf, FENCE, IN_FORCE, overriddenOn, STEP_MS, tryOn } from "./documents.ts";

type Bad = [name: string, value: string, code: string, said: string];

const BAD: Bad[] = [
  ["max_conections", "200", "invalid-setting", "no global variable max_conections"],
  ["sql_mode", "STRICT_TRANS_TABELS", "invalid-setting", "STRICT_TRANS_TABELS"],
  ["table_open_cache", "100000000", "invalid-setting", "out of range"],
  ["max_connections", "12", "harmful-value", "to spare"],
  ["max_user_connections", "2", "harmful-value", "to spare"],
  ["max_allowed_packet", "4096", "harmful-value", "would interrupt normal work"],
  ["innodb_buffer_pool_size", "7000G", "harmful-value", "MB of memory"],
  ["default_time_zone", "Europe/Berlin", "harmful-value", "time zone tables"],
  ["require_secure_transport", "ON", "harmful-value", "replicas are refused"],
  ["init_connect", "SELEKT", "session-fails", "an application"],
  ["transaction_read_only", "ON", "refused", "depends on"],
  ["general_log_file", "general.log", "not-allowed", "config_allow"],
  ["init_fil", "x", "invalid-setting", "init_file"],
];

interface Subject {
  database: Database;
  engineOf: (options: BinlogOptions) => Engine;
  bad: Bad[];
  /** Whether the server reads a directory of option files. Otherwise the agent keeps a block. */
  hasDirectory: boolean;
  canPersist: boolean;
}

export function testConfig({ database, engineOf, bad, hasDirectory, canPersist }: Subject): void {
  let directory: string;
  let member: RealMember;
  let engine: Engine;
  const slow = { timeout: 3 * STEP_MS };

  async function shown(...names: string[]): Promise<string[]> {
    const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
    const [[row]] = await connection.query<RowDataPacket[]>(`SELECT ${names.map((name) => `@@global.${name}`).join()}`);
    await connection.end();
    return Object.values(row ?? {}).map(String);
  }

  beforeAll(async () => {
    const servers = await createServers(database);
    ({ directory } = servers);
    [member] = servers.members;
    const included = join(dirname(member.dataDirectory), "conf.d");
    mkdirSync(included);
    const own = [
      "lock-wait-timeout = 77",
      "loose-expire_logs_days = 10",
      "general_log_file = /nowhere/general.log",
      "pid-file = /nowhere/pid",
      "optimizer_switch = mrr=off",
      ...(hasDirectory ? [`!includedir ${included}`] : []),
    ];
    appendFileSync(optionFilePath(member), `${own.join("\n")}\n`);
    const options = buildEngineOptions(member, servers, "");
    engine = engineOf({ ...options, stateDirectory: directory, configAllow: ["init_connect"] });
    await mustSucceed(engine.start(STEP_MS));
  }, STEP_MS);

  afterAll(async () => {
    await engine.fence(FENCE);
    await engine.close();
    await removeDirectory(directory);
  });

  test.for([...BAD, ...bad])(
    "the trial run of a new configuration rejects %s = %s",
    slow,
    async ([name, value, code, said]) => {
      const outcome = await tryOn(engine, documentOf({ [name]: value }));
      expect(outcome).toEqual({ ok: false, code, detail: expect.stringContaining(said) });
    },
  );

  test(
    "applied settings take effect or are reported as needing a restart, and removing them restores the host's own values",
    slow,
    async () => {
      const settings = {
        lock_wait_timeout: "88",
        max_allowed_packet: "32M",
        time_zone: "+01:00",
        sql_mode: "traditional",
        collation_server: "utf8mb4_bin",
        character_set_server: "utf8mb4",
        optimizer_switch: "index_merge=off",
        long_query_time: "0.5",
        slow_query_log: "on",
        transaction_isolation: "read-committed",
        init_connect: String.raw`SET @a = 'é"#\\'`,
        innodb_ft_min_token_size: "2",
      };
      const names = Object.keys(settings).filter((name) => name !== "transaction_isolation");
      const own = await shown(...names);
      const document = documentOf(settings);
      const expected = { ...IN_FORCE, awaitsRestart: ["innodb_ft_min_token_size"] };
      expect(await tryOn(engine, document)).toEqual(expected);
      expect(await applyOn(engine, document)).toEqual(expected);
      const live = await shown(...names);
      expect(live.slice(0, 3)).toEqual(["88", "33554432", "+01:00"]);
      expect(live).toContain(settings.init_connect);
      await mustSucceed(engine.restart(STEP_MS));
      expect(await applyOn(engine, document)).toEqual(IN_FORCE);
      expect(await shown(...names)).toEqual([...live.slice(0, -1), "2"]);
      expect(await applyOn(engine, NO_CONFIG)).toEqual(expected);
      expect(await shown(...names)).toEqual([...own.slice(0, -1), "2"]);
      expect(await applyOn(engine, NO_CONFIG)).toEqual(expected);
      const pending = async () =>
        (await engine.observe()).health.troubles.flatMap(({ code, names: all }) =>
          code === "restart-pending" ? all : [],
        );
      await expect.poll(pending, { timeout: STEP_MS }).toEqual(["innodb_ft_min_token_size"]);
      await mustSucceed(engine.restart(STEP_MS));
      expect(await applyOn(engine, NO_CONFIG)).toEqual(IN_FORCE);
    },
  );

  test(
    "if the server refuses one value of a new configuration, the agent restores all values of the previous configuration",
    slow,
    async () => {
      const good = documentOf({ lock_wait_timeout: "90" });
      await applyOn(engine, good);
      const outcome = await applyOn(
        engine,
        documentOf({ lock_wait_timeout: "91", wait_timeout: "500", time_zone: "Nowhere" }),
      );
      expect(outcome).toMatchObject({ code: "invalid-setting" });
      expect([engine.config?.document, await shown("lock_wait_timeout", "wait_timeout")]).toEqual([
        good,
        ["90", "28800"],
      ]);
    },
  );

  test("the previous configuration is restored if the server does not start with the new one", slow, async () => {
    const good = engine.config?.document;
    await mustSucceed(engine.fence(FENCE));
    const wrong = documentOf({ lock_wait_timeout: "92", collation_server: "nothing_ci" });
    expect(await applyOn(engine, wrong)).toEqual(IN_FORCE);
    await mustSucceed(engine.start(STEP_MS));
    expect([engine.config?.document, await shown("lock_wait_timeout")]).toEqual([good, ["90"]]);
    expect(await applyOn(engine, wrong)).toMatchObject({
      code: "did-not-start",
      detail: expect.stringContaining("nothing_ci"),
    });
  });

  // Spec: APPLY-1
  test(
    "a managed setting that an operator overrides on the server is reported, and applies again once the override is removed",
    slow,
    async () => {
      await applyOn(engine, documentOf({ lock_wait_timeout: "93", wait_timeout: "600" }));
      const options = readFileSync(optionFilePath(member), "utf8");
      await runAsAgent(member, `SET ${canPersist ? "PERSIST" : "GLOBAL"} wait_timeout = 700`);
      if (!canPersist) appendFileSync(optionFilePath(member), "[mysqld]\nwait-timeout = 700\n");
      const overridden = () => overriddenOn(engine, "replica");
      await expect.poll(overridden, { timeout: 30_000 }).toEqual(["wait_timeout"]);
      if (canPersist) await runAsAgent(member, "RESET PERSIST IF EXISTS wait_timeout");
      else writeFileSync(optionFilePath(member), options);
      await expect.poll(overridden, { timeout: STEP_MS }).toEqual([]);
      expect(await shown("wait_timeout")).toEqual(["600"]);
    },
  );

  test(
    "a local override of a managed setting is reported, and removing Interrex leaves the managed settings in an ordinary option file",
    slow,
    async () => {
      const document = documentOf({
        lock_wait_timeout: "93",
        wait_timeout: "600",
        init_connect: "SET @key = 'secret'",
      });
      const included = join(dirname(member.dataDirectory), "conf.d");
      const readableByAll = () => readdirSync(included).filter((name) => statSync(join(included, name)).mode & 0o004);
      await applyOn(engine, documentOf({ lock_wait_timeout: "93" }));
      expect(readableByAll()).toEqual(hasDirectory ? ["zzz-interrex-config.cnf"] : []);
      await applyOn(engine, document);
      if (canPersist) await runAsAgent(member, "SET PERSIST wait_timeout = 700");
      else appendFileSync(optionFilePath(member), "[mysqld]\nwait-timeout = 700\n");
      const by = expect.stringContaining(
        canPersist ? "RESET PERSIST wait_timeout" : "a line that the server reads after",
      );
      expect(await applyOn(engine, document)).toEqual({ ...IN_FORCE, overridden: [{ name: "wait_timeout", by }] });
      expect(readableByAll()).toEqual([]);
      for (const change of leaveManagedAsPlain({ root: "" }, optionFilePath(member))) await change.apply();
      expect(readableByAll()).toEqual([]);
      expect(readdirSync(included)).toEqual(hasDirectory ? ["zzz-settings.cnf"] : []);
      const text = readFileSync(hasDirectory ? join(included, "zzz-settings.cnf") : optionFilePath(member), "utf8");
      expect(text).toContain('[mysqld]\nlock_wait_timeout = "93"\n');
      expect(text).not.toContain("Interrex");
    },
  );
}
