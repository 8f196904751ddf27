/** What `rex agent --check` foretells, on real servers: each fault with the remedy that ends it. */
import { appendFileSync, chmodSync, chownSync, readdirSync, readFileSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { OtherMember, ClusterContext } from "../../../agent/engine/engine.ts";
import type { PostgresOptions } from "../../../agent/engine/postgres/options.ts";
import { accountName, giveCertificate, reload, setLogins } from "./members.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import { type CheckJson, checkToJson } from "../../../agent/engine/requirements.ts";
import { until } from "../../support/harness/until.ts";

/** What a test of its own needs, whatever else it forbids. */
const BACKDOOR = "host postgres postgres 127.0.0.1/32 trust";

describe.each(newestOnly)("PostgreSQL $major", (tested) => {
  let stage: Replicated;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    stage = await Replicated.make(tested, { count: 2 });
    [primary, replica] = stage.nodes as [Node, Node];
    stage.configure(primary, [
      "wal_level = logical",
      "max_connections = 120",
      "max_locks_per_transaction = 256",
      "archive_mode = on",
      "archive_command = 'false'",
    ]);
    stage.configure(replica, ["max_standby_streaming_delay = -1", "synchronous_standby_names = 'standby7'"]);
    for (const { engine } of stage.nodes) mustBeOk(await engine.start(STEP_MS));
    mustBeOk(await primary.engine.promote(2, STEP_MS));
  });

  afterAll(() => stage.remove());

  function among(...others: OtherMember[]): ClusterContext {
    return { durability: "async", others };
  }

  const asMember = (node: Node, role: OtherMember["role"]): OtherMember => {
    return { name: node.member.name, role, server: node.engine.endpoint };
  };

  /** Whoever connects after a reload is let in by the new rules, and knows when that was. */
  async function reread(node: Node): Promise<void> {
    const loaded = async () => (await stage.sql(node, "SELECT pg_conf_load_time()::text AS at"))[0]?.["at"];
    const before = await loaded();
    reload(node.member);
    await until("the files are read", async () => (await loaded()) !== before);
  }

  /** What `look` sees while the file is root's; tests that are run by somebody else cannot make it so. */
  async function ofRoot(path: string, look: () => Promise<string | undefined>): Promise<string | undefined> {
    const { runAs } = stage.controlOf(replica).options;
    if (!runAs) return "not root's";
    chownSync(path, 0, 0);
    try {
      return await look();
    } finally {
      chownSync(path, runAs.uid, runAs.gid);
    }
  }

  async function found(
    node: Node,
    surroundings: ClusterContext | null,
    changes: Partial<PostgresOptions> = {},
  ): Promise<Map<string, CheckJson>> {
    const control = stage.controlOf(node);
    const options = { ...control.options, memberSlots: true, ...changes };
    control.connection.discard();
    const engine = postgresEngine(options);
    const checks = await engine.check(Promise.resolve(surroundings)).finally(() => void engine.close());
    // A name stands for one line.
    expect(new Set(checks.map(({ name }) => name)).size).toBe(checks.length);
    return new Map(checks.map((check) => [check.name, checkToJson(check)]));
  }

  // Spec: FOUND-5
  test("reports a replica with lower limits than its primary, such as max_connections", async () => {
    const checks = await found(replica, among(asMember(primary, "primary")));
    expect(checks.get("max_connections among members")).toMatchObject({
      ok: false,
      detail: expect.stringContaining("100 here, 120 on db1, the primary"),
      remedy: "ALTER SYSTEM SET max_connections = '120'; then restart the server",
    });
    expect(checks.get("max_locks_per_transaction among members")).toMatchObject({ ok: false });
    expect(checks.has("max_wal_senders among members")).toBe(false);
    expect(checks.get("streaming from db1")).toMatchObject({ ok: true });
    const reverse = await found(primary, among(asMember(replica, "replica")));
    expect(reverse.get("settings among members")).toMatchObject({ level: "ok" });
  });

  test("reports replica settings that hurt its readers, or would block every commit", async () => {
    const checks = await found(replica, among(asMember(primary, "primary")));
    expect(checks.get("max_standby_streaming_delay")).toMatchObject({ level: "warning" });
    expect(checks.get("synchronous_standby_names")).toMatchObject({
      ok: false,
      detail: expect.stringContaining("wait for ever"),
    });
    const unknown = await found(replica, null);
    expect(unknown.get("synchronous_standby_names")).toMatchObject({ ok: true });
  });

  test("reports a failing archive_command, and says what a restore needs", async () => {
    await stage.sql(primary, "SELECT pg_switch_wal()");
    await until("the archiver fails", async () => {
      const [row] = await stage.sql(primary, "SELECT failed_count::int AS failed FROM pg_stat_archiver");
      return Number(row?.["failed"]) > 0;
    });
    const checks = await found(primary, null);
    expect(checks.get("archiving")).toMatchObject({
      level: "warning",
      detail: expect.stringContaining("is not copied"),
    });
    await stage.sql(primary, "ALTER SYSTEM SET archive_command = '/no/such/command'");
    await reread(primary);
    const status = join(primary.member.dataDirectory, "pg_wal", "archive_status");
    const first = readdirSync(status).find((file) => file.endsWith(".ready")) ?? "none";
    utimesSync(join(status, first), 1_700_000_000, 1_700_000_000);
    await until("the command that is not there is told", async () => {
      await stage.sql(primary, "SELECT pg_stat_reset_shared('archiver')");
      const check = (await found(primary, null)).get("archiving");
      return check?.detail.startsWith("nothing was copied since 2023-11-14") === true;
    });
    expect((await found(primary, null)).get("program of archive_command")).toMatchObject({
      level: "warning",
      detail: expect.stringContaining("/no/such/command is not there"),
    });
    expect(checks.get("restoring a backup")?.remedy).toContain(join(primary.member.dataDirectory, "standby.signal"));
  });

  test("reports a missing archive_timeout, reading it from the running server or, if that is unreachable, from the configuration files", async () => {
    const timeout = async (node: Node, changes: Partial<PostgresOptions>) =>
      (await found(node, null, changes)).get("archive_timeout")?.code;
    // Nothing answers at that port.
    for (const source of [{}, { port: 1 }]) {
      expect(await timeout(primary, source)).toBe("archive-timeout");
      expect(await timeout(replica, source)).toBeUndefined();
      expect(await timeout(replica, { ...source, isArchiveListed: true })).toBe("archive-timeout");
    }
    stage.configure(primary, ["archive_timeout = '1h'"]);
    expect(await timeout(primary, { port: 1 })).toBeUndefined();
    await reread(primary);
    expect(await timeout(primary, {})).toBeUndefined();
  });

  test("reports a logical slot that a failover would lose, and replicas that do not synchronize slots", async () => {
    const survives = tested.major >= 17;
    const make = (more: string) => `SELECT pg_create_logical_replication_slot('reports', 'pgoutput'${more})`;
    const drop = "SELECT pg_drop_replication_slot('reports')";
    await stage.sql(primary, make(""));
    const lost = (await found(primary, null)).get("logical slot reports");
    expect(lost).toMatchObject({ level: "warning", detail: expect.stringContaining("the next primary has none") });
    await stage.sql(primary, `${drop}; ${make(survives ? ", failover => true" : "")}`);
    const checks = await found(primary, among(asMember(replica, "replica")));
    expect(checks.get("logical slot reports")?.level).toBe(survives ? "ok" : "warning");
    expect(checks.get("logical slots on db2")?.remedy?.includes("sync_replication_slots") ?? false).toBe(survives);
    await stage.sql(primary, drop);
  });

  test("warns of a wal_sender_shutdown_timeout that does not wait for the replicas, in version 19", async () => {
    const name = "wal_sender_shutdown_timeout";
    const hasIt = tested.major >= 19;
    if (hasIt) await stage.sql(primary, `ALTER SYSTEM SET ${name} = 0`);
    await reread(primary);
    const line = (await found(primary, null)).get(name);
    expect(line?.level).toBe(hasIt ? "warning" : undefined);
    for (const statement of line?.remedy?.match(/ALTER SYSTEM[^;]*/g) ?? []) await stage.sql(primary, statement);
    await reread(primary);
    expect((await found(primary, null)).get(name)).toBeUndefined();
  });

  // Spec: FOUND-5
  test("reports pending changes and errors in the configuration that the next start will read", async () => {
    stage.configure(primary, ["max_connections = 130"]);
    await reread(primary);
    expect((await found(primary, null)).get("configuration of the server")?.level).toBe("warning");
    stage.configure(primary, ["work_memm = 1"]);
    const path = join(primary.member.dataDirectory, "postgresql.conf");
    expect((await found(primary, null)).get("configuration of the server")).toMatchObject({
      ok: false,
      detail: expect.stringMatching(new RegExp(`${path}:\\d+: work_memm .*would not start again`)),
    });
    expect((await found(primary, null)).get("start by the agent")).toMatchObject({
      ok: false,
      detail: expect.stringContaining('unrecognized configuration parameter "work_memm"'),
    });
    writeFileSync(path, readFileSync(path, "utf8").replace("work_memm = 1", ""));
    expect((await found(primary, null)).get("start by the agent")).toMatchObject({ ok: true });

    // A line that was removed waits for a restart too, and is no fault.
    const whole = readFileSync(path, "utf8");
    writeFileSync(path, whole.replaceAll(/^shared_buffers\b.*/gm, ""));
    const nameless = "SELECT error FROM pg_file_settings WHERE sourcefile IS NULL";
    expect(JSON.stringify(await stage.sql(primary, nameless))).toContain("shared_buffers");
    expect((await found(primary, null)).get("configuration of the server")?.level).toBe("warning");
    writeFileSync(path, whole);
  });

  test("warns if the primary in the replica's own primary_conninfo is unreachable", async () => {
    await stage.sql(replica, "ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.1 port=1'");
    await reread(replica);
    expect((await found(replica, null)).get("streaming from its primary")).toMatchObject({
      level: "warning",
      detail: expect.stringContaining("127.0.0.1:1: connect ECONNREFUSED"),
    });
    await stage.sql(replica, "ALTER SYSTEM SET primary_conninfo = ''");
    await reread(replica);
  });

  test("reports a server that does not listen on the address that the other members use", async () => {
    const reached = async (changes: Partial<PostgresOptions>) => {
      return (await found(replica, among(asMember(primary, "primary")), changes)).get("reached by the others");
    };
    expect(await reached({})).toMatchObject({ ok: true });
    const remedy = "ALTER SYSTEM SET listen_addresses = '*'; then restart the server";
    expect(await reached({ listenHost: "127.0.0.77" })).toMatchObject({ ok: false, remedy });
    const far = { name: "db3", role: "replica", server: null } as const;
    const checks = await found(replica, among(asMember(primary, "primary"), far));
    expect(checks.get("other members")?.detail).toContain("db3: no report yet");
  });

  test("reports pg_hba.conf rules that reject other members, with the line that admits them", async () => {
    setLogins(primary.member, ["local all all trust", BACKDOOR]);
    await reread(primary);
    const there = (await found(replica, among(asMember(primary, "primary")))).get("streaming from db1");
    expect(there).toMatchObject({ ok: false });
    const here = (await found(primary, among(asMember(replica, "replica")))).get("db2 may stream from here");
    expect(here).toMatchObject({ ok: false });
    const line = /host replication \S+ \S+ scram-sha-256/.exec(here?.remedy ?? "")?.[0] ?? "no line";
    expect(there?.remedy).toContain(line);
    const hba = join(primary.member.dataDirectory, "pg_hba.conf");
    appendFileSync(hba, `${line.replace("scram-sha-256", "trust")}\n`);
    await reread(primary);
    expect((await found(replica, among(asMember(primary, "primary")))).get("streaming from db1")?.ok).toBe(true);
    expect((await found(primary, among(asMember(replica, "replica")))).get("db2 may stream from here")?.ok).toBe(true);
  });

  test("reports a missing replication password or role", async () => {
    const hba = join(primary.member.dataDirectory, "pg_hba.conf");
    const before = readFileSync(hba, "utf8");
    const passwordFile = join(stage.directory, "replication");
    const stream = async (changes: Partial<PostgresOptions>) => {
      return (await found(replica, among(asMember(primary, "primary")), changes)).get("streaming from db1");
    };
    await stage.sql(
      primary,
      "SET password_encryption = 'scram-sha-256'; CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'right'; CREATE ROLE reader LOGIN",
    );
    setLogins(primary.member, [
      "local all all trust",
      BACKDOOR,
      "host replication replicator all scram-sha-256",
      "host replication all all trust",
    ]);
    await reread(primary);
    const line = `127.0.0.1:${primary.member.port}:replication:replicator:PASSWORD`;
    expect((await stream({ replicationUser: "replicator" }))?.remedy?.endsWith(line)).toBe(true);
    const { runAs } = stage.controlOf(replica).options;
    writeFileSync(passwordFile, "*:*:*:replicator:wrong\n", { mode: 0o600 });
    if (runAs) chownSync(passwordFile, runAs.uid, runAs.gid);
    const withFile = { replicationUser: "replicator", passwordFile };
    expect((await stream(withFile))?.remedy).toBe(`correct the line ${line} in ${passwordFile}`);
    writeFileSync(passwordFile, "*:*:*:replicator:right\n");
    expect(await stream(withFile)).toMatchObject({ ok: true });
    const rebuild = { kind: "rewind", keepDirectory: stage.directory } as const;
    const rewind = async () => {
      const checks = await found(replica, among(asMember(primary, "primary")), { ...withFile, rebuild });
      return checks.get("rewinding from db1");
    };
    expect((await rewind())?.remedy).toContain("host postgres replicator 127.0.0.1/32 scram-sha-256");
    appendFileSync(hba, "host postgres replicator 127.0.0.1/32 scram-sha-256\n");
    await reread(primary);
    expect(await rewind()).toMatchObject({ ok: true });
    const checks = await found(replica, among(asMember(primary, "primary")), { ...withFile, rebuild });
    expect(checks.get("rights for a rewind")).toMatchObject({ ok: false });
    expect((await stream({ replicationUser: "reader" }))?.remedy).toBe(
      "on the primary: ALTER ROLE reader REPLICATION;",
    );
    expect((await stream({ replicationUser: "nobody" }))?.remedy).toContain("CREATE ROLE nobody LOGIN REPLICATION");
    writeFileSync(hba, before);
    await reread(primary);
  });

  describe("with pg_hba.conf changes that the server has not loaded, the check of the agent's next login", () => {
    const login = async (rules: string[], changes: Partial<PostgresOptions> = {}) => {
      const hba = join(primary.member.dataDirectory, "pg_hba.conf");
      const before = readFileSync(hba, "utf8");
      setLogins(primary.member, rules);
      try {
        const checks = await found(primary, null, changes);
        return { login: checks.get("the agent's next login"), file: checks.get("pg_hba.conf") };
      } finally {
        writeFileSync(hba, before);
      }
    };

    test("fails if the rules reject the agent", async () => {
      expect((await login(["local all all reject"])).login).toMatchObject({
        ok: false,
        remedy: expect.stringContaining("local postgres postgres peer"),
      });
      expect((await login([BACKDOOR])).login).toMatchObject({ ok: false });
    });

    test("fails if the rules require a password that the agent lacks", async () => {
      const rules = ["local all all scram-sha-256"];
      expect((await login(rules)).login).toMatchObject({ ok: false, detail: expect.stringContaining("there is none") });
      const passwordFile = join(stage.directory, "passwords");
      writeFileSync(passwordFile, "*:*:*:postgres:secret\n", { mode: 0o600 });
      const { login: known } = await login(rules, { passwordFile });
      expect(known).toMatchObject({ ok: true });
      expect(JSON.stringify(known)).not.toContain("secret");
    });

    test("fails if peer authentication does not map the agent's account", async () => {
      expect((await login(["local all all peer map=agents"])).login).toMatchObject({ ok: true });
      const account = accountName(stage.account);
      await stage.sql(primary, `CREATE ROLE "stranger" SUPERUSER LOGIN; CREATE ROLE "${account}" SUPERUSER LOGIN`);
      expect((await login(["local all all peer"], { user: account })).login).toMatchObject({ ok: true });
      expect((await login(["local all all peer"], { user: "stranger" })).login).toMatchObject({
        ok: false,
        remedy: expect.stringContaining(`add "interrex ${account} stranger" to pg_ident.conf`),
      });
    });

    test("fails if a rule is invalid", async () => {
      const { file } = await login(["local all all trust", "local all all peerr"]);
      expect(file).toMatchObject({ ok: false, detail: expect.stringMatching(/:2: invalid authentication method/) });
    });
  });

  test("gives a remedy if the server is down, listens elsewhere, or rejects the agent", async () => {
    const answer = async (changes: Partial<PostgresOptions>) => {
      return (await found(primary, null, changes)).get("server answers")?.remedy;
    };
    const { port, socketDirectory, dataDirectory } = primary.member;
    expect(await answer({ port: 1 })).toBe(
      `set port = ${port} and socket_directory = "${socketDirectory}" in [server]`,
    );
    expect(await answer({ dataDirectory: stage.directory, port: 1 })).toContain(`pg_ctl -D ${stage.directory} start`);
    expect(await answer({ database: "nowhere" })).toContain("set server.database");
    expect(await answer({ user: "nobody-known" })).toContain("set server.user");
    const hba = join(dataDirectory, "pg_hba.conf");
    const before = readFileSync(hba, "utf8");
    setLogins(primary.member, ["local all all reject", BACKDOOR]);
    await reread(primary);
    const line = `put this line first in ${hba}: local postgres postgres peer`;
    const mapped = `${line} map=interrex; and this one in ${join(dataDirectory, "pg_ident.conf")}: interrex `;
    const remedy = (await answer({})) ?? "";
    expect([`${line}; then`, mapped].some((words) => remedy.startsWith(words))).toBe(true);
    expect(remedy).toContain("; then kill -HUP ");
    writeFileSync(hba, before);
    await reread(primary);
    expect(await answer({})).toBeUndefined();
  });

  test("reports a TLS key that the server could not read at its next start", async () => {
    giveCertificate(replica.member, stage.account);
    await stage.sql(replica, "ALTER SYSTEM SET ssl = 'on'");
    await reread(replica);
    expect((await found(replica, null)).get("TLS files")).toMatchObject({ ok: true });
    const key = join(replica.member.dataDirectory, "server.key");
    chmodSync(key, 0o644);
    expect((await found(replica, null)).get("TLS files")).toMatchObject({ ok: false, remedy: `chmod 600 ${key}` });
    chmodSync(key, 0o600);
    expect(await ofRoot(key, async () => (await found(replica, null)).get("TLS files")?.detail)).toMatch(
      /^the server's account cannot read|^not root's$/,
    );
    await stage.sql(replica, "ALTER SYSTEM RESET ssl");
    await reread(replica);
  });

  test("reports a password file that libpq would ignore, or that has an incomplete line", async () => {
    const passwordFile = join(stage.directory, "ignored");
    const { runAs } = stage.controlOf(replica).options;
    const check = async () => (await found(replica, null, { passwordFile })).get("password file");
    writeFileSync(passwordFile, "db1:5432:replication:replicator\n", { mode: 0o600 });
    if (runAs) chownSync(passwordFile, runAs.uid, runAs.gid);
    expect(await ofRoot(passwordFile, async () => (await check())?.remedy)).toMatch(/^chown \d+ |^not root's$/);
    expect(await check()).toMatchObject({ level: "warning", detail: expect.stringContaining("in line 1") });
    chmodSync(passwordFile, 0o644);
    expect(await check()).toMatchObject({ ok: false, remedy: `chmod 600 ${passwordFile}` });
  });

  test("reports a rebuild method whose program or space is missing", async () => {
    const keepDirectory = stage.directory;
    const binDirectory = stage.directory;
    const rewind = await found(replica, null, { rebuild: { kind: "rewind", keepDirectory }, binDirectory });
    expect(rewind.get("rebuild")).toMatchObject({
      ok: false,
      detail: expect.stringContaining("pg_rewind is not there"),
    });
    const clone = { kind: "clone", keepDirectory, command: "copy" } as const;
    expect((await found(replica, null, { rebuild: clone })).get("place for a clone")).toMatchObject({ ok: true });
    const mounted = await found(replica, null, { rebuild: clone, dataDirectory: "/dev/shm" });
    expect(mounted.get("place for a clone")).toMatchObject({
      ok: false,
      detail: expect.stringContaining("mount point"),
    });
  });
});
