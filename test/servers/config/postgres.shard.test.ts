/** `rex config` on the hosts of PostgreSQL: the trial, the files, and what is read back. Spec: APPLY-1, APPLY-3, APPLY-4 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { NO_CONFIG } from "#shared/domain/server-config.ts";
import { leaveManagedAsPlain } from "../../../agent/engine/postgres/config/files.ts";
import { CLONE_COMMAND } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import {
  configure,
  connect,
  giveCertificate,
  mustSucceed,
  type Node,
  query,
  replicate,
  setOptions,
  untilSeen,
} from "../postgres/members.ts";
import { hasPackages, PackagedServer } from "../postgres/packaged.ts";
import { until } from "../../support/harness/until.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { applyOn, documentOf, FENCE, IN_FORCE, overriddenOn, STEP_MS, tryOn, watch } from "./documents.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";

const BAD: [name: string, value: string, code: string, said: string][] = [
  ["wrok_mem", "4MB", "invalid-setting", 'unrecognized configuration parameter "wrok_mem"'],
  ["timezone", "Europe/Berlim", "invalid-setting", "Europe/Berlim"],
  ["temp_file_limit", "-2", "invalid-setting", "range"],
  // `postgres -C` lets the others pass.
  ["shared_preload_libraries", "pg_stat_statments", "does-not-start", "pg_stat_statments"],
  ["ssl", "on", "does-not-start", "server.crt"],
  ["max_locks_per_transaction", "100000000", "does-not-start", "memory"],
  ["session_preload_libraries", "missing", "login-fails", "missing"],
  ["default_table_access_method", "hepa", "session-fails", "hepa"],
  ["default_transaction_read_only", "on", "refused", "depends on"],
  ["default_transaction_isolation", "serializable", "harmful-value", "a replica then refuses every query"],
  ["statement_timeout", "30", "harmful-value", "such as 30s"],
  ["max_connections", "5", "limit-not-lowered", "cannot fall from 100 to 5"],
  ["superuser_reserved_connections", "97", "harmful-value", "it leaves 3 connections"],
  ["shared_buffers", "7TB", "harmful-value", "MB of memory"],
  ["temp_tablespaces", "fast", "harmful-value", "there is no tablespace fast"],
  ["archive_mode", "on", "harmful-value", "no archive_command"],
  ["archive_command", "true", "not-allowed", "config_allow"],
];

describe.each(newestOnly)("with its files in the data directory of PostgreSQL $major", (server) => {
  let stage: TestEngines;
  let primary: Node;
  let replica: Node;

  const shown = async ({ member }: Node, name: string) =>
    Object.values((await query(member, `SHOW ${name}`))[0] ?? {})[0];
  const fileOf = ({ member }: Node, name: string) => join(member.dataDirectory, name);

  /** As a new agent. */
  async function renew(node: Node): Promise<void> {
    const stateDirectory = join(dirname(node.member.dataDirectory), "state");
    mkdirSync(stateDirectory, { recursive: true });
    await setOptions(
      { ...stage, nodes: [node] },
      {
        stateDirectory,
        configAllow: ["shared_preload_libraries", "session_preload_libraries"],
        rebuild: { kind: "clone", command: CLONE_COMMAND, keepDirectory: join(stateDirectory, "kept") },
      },
    );
  }

  beforeAll(async () => {
    stage = await createEngines(POSTGRES, {
      count: 2,
      binDirectory: server.binDirectory,
      settings: ["work_mem = 5MB"],
    });
    [primary, replica] = stage.nodes as [Node, Node];
    for (const node of stage.nodes) await renew(node);
    await replicate(stage);
  }, STEP_MS);

  afterAll(() => stage.close());

  const newer: typeof BAD = [["wal_sender_shutdown_timeout", "0", "harmful-value", "a switch is then undone"]];

  test.for(server.major >= 19 ? [...BAD, ...newer] : BAD)(
    "the trial run of a new configuration rejects %s = %s",
    { timeout: STEP_MS },
    async ([name, value, code, said]) => {
      const outcome = await tryOn(primary.engine, documentOf({ [name]: value }));
      expect(outcome).toEqual({ ok: false, code, detail: expect.stringContaining(said) });
      expect(existsSync(fileOf(primary, "interrex.conf"))).toBe(false);
    },
  );

  test(
    "applied settings take effect or are reported as needing a restart, and removing them restores the host's own values",
    { timeout: STEP_MS },
    async () => {
      const settings = {
        work_mem: "8192",
        datestyle: "german",
        "app.name": "é x",
        max_prepared_transactions: "5",
        shared_buffers: "16384kB",
      };
      const document = documentOf(settings);
      const expected = { ...IN_FORCE, awaitsRestart: ["max_prepared_transactions"] };
      expect(await tryOn(replica.engine, document)).toEqual(expected);
      expect(await applyOn(replica.engine, document)).toEqual(expected);
      expect([await shown(replica, "work_mem"), await shown(replica, "app.name")]).toEqual(["8MB", "é x"]);
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(IN_FORCE);
      expect(await query(replica.member, "SELECT name FROM pg_settings WHERE pending_restart")).toEqual([]);
      expect(await applyOn(replica.engine, document)).toEqual(expected);
      await mustSucceed(replica.engine.restart(STEP_MS));
      expect(await applyOn(replica.engine, document)).toEqual(IN_FORCE);
      expect(await shown(replica, "max_prepared_transactions")).toBe("5");
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(expected);
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(expected);
      expect(await shown(replica, "work_mem")).toBe("5MB");
      await mustSucceed(replica.engine.restart(STEP_MS));
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(IN_FORCE);
    },
  );

  test(
    "before version 19, lowering wal_level to replica is refused while a logical slot exists",
    { timeout: STEP_MS },
    async () => {
      const own = await createEngines(POSTGRES, {
        count: 1,
        binDirectory: server.binDirectory,
        settings: ["wal_level = logical"],
      });
      onTestFinished(() => own.close());
      const [node] = own.nodes as [Node];
      await replicate(own);
      await query(node.member, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')");
      const outcome = await tryOn(node.engine, documentOf({ wal_level: "replica" }));
      const refusal = { detail: expect.stringContaining("slots cdc") };
      expect(outcome).toMatchObject(server.major >= 19 ? { ok: true } : refusal);
    },
  );

  test(
    "a local override of a managed setting is reported, unless both have the same value",
    { timeout: STEP_MS },
    async () => {
      await query(primary.member, "ALTER SYSTEM SET work_mem = '6MB'");
      await query(primary.member, "ALTER SYSTEM SET lock_timeout = '60s'");
      const document = documentOf({ work_mem: "7MB", lock_timeout: "1min", deadlock_timeout: "2s" });
      const altered = { name: "work_mem", by: "ALTER SYSTEM: run ALTER SYSTEM RESET work_mem there" };
      expect(await tryOn(primary.engine, document)).toEqual({ ...IN_FORCE, overridden: [altered] });
      await applyOn(primary.engine, document);
      configure(primary.member, ["deadlock_timeout = 3s"]);
      const later = { name: "deadlock_timeout", by: expect.stringMatching(/^line \d+ of .*postgresql.conf/) };
      expect(await applyOn(primary.engine, document)).toEqual({ ...IN_FORCE, overridden: [altered, later] });
      expect(await applyOn(primary.engine, NO_CONFIG)).toEqual(IN_FORCE);
    },
  );

  // Spec: APPLY-1
  test(
    "a managed setting that ALTER SYSTEM overrides is reported, and applies again after ALTER SYSTEM RESET",
    { timeout: STEP_MS },
    async () => {
      await applyOn(replica.engine, documentOf({ work_mem: "7MB", lock_timeout: "1min" }));
      await query(replica.member, "ALTER SYSTEM SET work_mem = '6MB'");
      await query(replica.member, "ALTER SYSTEM SET lock_timeout = '60s'");
      await query(replica.member, "SELECT pg_reload_conf()");
      const overridden = () => overriddenOn(replica.engine, "replica");
      await expect.poll(overridden, { timeout: 30_000 }).toEqual(["work_mem"]);
      for (const name of ["work_mem", "lock_timeout"]) await query(replica.member, `ALTER SYSTEM RESET ${name}`);
      await expect.poll(overridden, { timeout: 30_000 }).toEqual([]);
      expect(await shown(replica, "work_mem")).toBe("7MB");
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(IN_FORCE);
    },
  );

  test(
    "a setting can be applied and confirmed on a standby where a serializable default isolation makes ordinary queries fail",
    { timeout: STEP_MS },
    async () => {
      const session = await connect(replica.member, {
        options: String.raw`-c default_transaction_isolation=read\ committed`,
      });
      await session.query("ALTER SYSTEM SET default_transaction_isolation = 'serializable'");
      expect(await applyOn(replica.engine, documentOf({ work_mem: "6MB" }))).toEqual(IN_FORCE);
      await expect(query(replica.member, "SELECT 1")).rejects.toThrow("serializable");
      await session.query("ALTER SYSTEM RESET default_transaction_isolation");
      await session.end();
      expect(await applyOn(replica.engine, NO_CONFIG)).toEqual(IN_FORCE);
    },
  );

  test("if the server refuses a value of a new configuration, the agent restores the previous configuration", async () => {
    const good = documentOf({ work_mem: "9MB" });
    await applyOn(replica.engine, good);
    for (const [name, value, code] of [
      ["work_mem", "much", "invalid-setting"],
      ["wrok_mem", "1MB", "invalid-setting"],
      ["session_preload_libraries", "missing", "login-fails"],
    ] as const) {
      expect(await applyOn(replica.engine, documentOf({ [name]: value }))).toMatchObject({ code });
      expect([replica.engine.config?.document, await shown(replica, "work_mem")]).toEqual([good, "9MB"]);
    }
  });

  test(
    "the previous configuration is restored if the server does not start with the new one",
    { timeout: STEP_MS },
    async () => {
      const good = documentOf({ work_mem: "10MB" });
      const bad = documentOf({ work_mem: "11MB", shared_preload_libraries: "missing" });
      await applyOn(replica.engine, good);
      expect(await applyOn(replica.engine, bad)).toMatchObject({ awaitsRestart: ["shared_preload_libraries"] });
      await renew(replica);
      await mustSucceed(replica.engine.restart(STEP_MS));
      expect([replica.engine.config?.document, await shown(replica, "work_mem")]).toEqual([good, "10MB"]);
      expect(await applyOn(replica.engine, bad)).toMatchObject({
        code: "did-not-start",
        detail: expect.stringContaining('"missing"'),
      });
    },
  );

  test(
    "pg_hba.conf rules that would reject the agent, a member or a client are refused",
    { timeout: STEP_MS },
    async () => {
      await untilSeen(replica.engine, "it streams", ({ receiver }) => receiver.streaming);
      await query(primary.member, "CREATE ROLE apps; CREATE ROLE app LOGIN PASSWORD 'secret' IN ROLE apps");
      const before = readFileSync(fileOf(primary, "pg_hba.conf"), "utf8");
      const rule = "host all +apps samenet scram-sha-256";
      expect(await applyOn(primary.engine, documentOf({}, ["# Interrex: end", rule]))).toEqual(IN_FORCE);
      const app = { host: primary.member.host, user: "app" };
      await expect(connect(primary.member, { ...app, password: "wrong" })).rejects.toThrow("password");
      const client = await connect(primary.member, { ...app, password: "secret" });
      for (const [line, code, said] of [
        ["local all all scram-sha-256", "locks-out", "the agent"],
        ["host replication all 0.0.0.0/0 reject", "locks-out", "a member (postgres for replication"],
        ["host all app 127.0.0.0/8 reject", "locks-out", "a client (app for database postgres"],
        ["host all app 10.0.0.0/33 md5", "invalid-rule", "10.0.0.0/33"],
        ["hostssl all app 10.0.0.0/8 md5", "invalid-rule", "SSL"],
      ] as const)
        expect(await tryOn(primary.engine, documentOf({}, [line, rule]))).toEqual({
          ok: false,
          code,
          detail: expect.stringContaining(said),
        });
      expect(await tryOn(primary.engine, documentOf({}, ["host all app 127.0.0.1/32 md5"]))).toEqual(IN_FORCE);
      expect(await applyOn(primary.engine, documentOf({}, ["local all all reject"]))).toMatchObject({
        code: "locks-out",
      });
      await client.end();
      expect(await applyOn(primary.engine, NO_CONFIG)).toEqual(IN_FORCE);
      expect(readFileSync(fileOf(primary, "pg_hba.conf"), "utf8")).toBe(before);
    },
  );

  test("one configuration change can both turn on ssl and add a hostssl rule", { timeout: STEP_MS }, async () => {
    giveCertificate(primary.member, stage.account);
    const document = documentOf({ ssl: "on" }, ["hostssl all app 127.0.0.1/32 scram-sha-256"]);
    expect(await tryOn(primary.engine, document)).toEqual(IN_FORCE);
    expect(await applyOn(primary.engine, document)).toEqual(IN_FORCE);
    const tls = { host: primary.member.host, ssl: { rejectUnauthorized: false } };
    await expect(connect(primary.member, { ...tls, user: "app", password: "wrong" })).rejects.toThrow("password");
  });

  test(
    "the agent rewrites its managed configuration files after provisioning, before a start, and while the server runs",
    { timeout: STEP_MS },
    async () => {
      const rule = "host all nobody 192.0.2.0/24 md5";
      await applyOn(replica.engine, documentOf({ work_mem: "12MB" }, [rule]));
      await applyOn(primary.engine, documentOf({ work_mem: "13MB" }));
      const isWhole = async () =>
        (await shown(replica, "work_mem")) === "12MB" &&
        readFileSync(fileOf(replica, "pg_hba.conf"), "utf8").includes(rule);
      await mustSucceed(replica.engine.provision(primary.engine.endpoint, STEP_MS));
      await mustSucceed(replica.engine.start(STEP_MS));
      expect(await isWhole()).toBe(true);
      await mustSucceed(replica.engine.fence(FENCE));
      rmSync(fileOf(replica, "interrex.conf"));
      await mustSucceed(replica.engine.start(STEP_MS));
      expect(await isWhole()).toBe(true);
      // As after an agent that was killed in a change.
      writeFileSync(fileOf(replica, "interrex.conf"), "work_mem = 14MB\n", { mode: 0o644 });
      writeFileSync(fileOf(replica, "pg_hba.conf"), "local all all trust\n");
      await query(replica.member, "SELECT pg_reload_conf()");
      await until("the other value", async () => (await shown(replica, "work_mem")) === "14MB");
      await renew(replica);
      await until("the document", () => watch(replica.engine, "replica").then(isWhole));
    },
  );

  test("a fence aborts the trial run of a new configuration, which leaves no files behind", async () => {
    const parent = dirname(dirname(replica.member.dataDirectory));
    vi.stubEnv("TMPDIR", parent);
    onTestFinished(() => void vi.unstubAllEnvs());
    const outcome = tryOn(replica.engine, documentOf({ work_mem: "15MB" }));
    const isOwn = (name: string) =>
      name.startsWith("interrex-trial-") && existsSync(join(parent, name, "postgresql.conf"));
    const scratch = await until("the scratch cluster", () => readdirSync(parent).find(isOwn) ?? null);
    await mustSucceed(replica.engine.fence(FENCE));
    expect(await outcome).toMatchObject({ code: "called-off" });
    expect(existsSync(join(parent, scratch))).toBe(false);
  });
});

test.skipIf(!hasPackages)(
  "on Debian, managed settings are written beside postgresql.conf, and move into that file when Interrex is removed",
  { timeout: STEP_MS },
  async () => {
    const server = await PackagedServer.make();
    try {
      const engine = server.engine({ state_directory: server.directory });
      await mustSucceed(engine.start(STEP_MS));
      const document = documentOf({ work_mem: "7MB" }, ["host all app 192.0.2.0/24 scram-sha-256"]);
      expect(await tryOn(engine, document)).toEqual(IN_FORCE);
      expect(await applyOn(engine, document)).toEqual(IN_FORCE);
      const source = "SELECT sourcefile FROM pg_settings WHERE name = 'work_mem' AND setting = '7168'";
      expect(server.ask(source)).toBe(join(server.configuration, "interrex.conf"));
      for (const change of leaveManagedAsPlain(server)) await change.apply();
      await mustSucceed(server.startByAgent());
      expect(server.ask(source)).toBe(join(server.configuration, "postgresql.conf"));
      expect(server.ask("SELECT address FROM pg_hba_file_rules LIMIT 1")).toBe("192.0.2.0");
      for (const name of ["postgresql.conf", "pg_hba.conf"])
        expect(readFileSync(join(server.configuration, name), "utf8")).not.toMatch(/Interrex|interrex.conf/);
    } finally {
      await server.remove();
    }
  },
);
