/**
 * Hosts that join a tuned PostgreSQL get its configuration. The primary and db2 keep theirs beside the data, as Debian does, and db3
 * in the data directory, as Red Hat does.
 */
import { execFileSync } from "node:child_process";
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { Client } from "pg";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { formatJoinLine } from "#shared/protocol/join.ts";
import { setupMain } from "../../../agent/tools/setup/main.ts";
import { fetchConfiguration } from "../../../agent/member/peer/configuration.ts";
import { fetchViewForJoin } from "../../../agent/tools/setup/trial.ts";
import { findPostgres } from "../../support/harness/binaries.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ACCOUNT } from "../mariadb/packaged.ts";
import { AgentByHand } from "./agent-by-hand.ts";
import { PlainPostgres } from "./plain-postgres.ts";

const SESSION = `SELECT current_user AS who, current_setting('timezone') AS zone, current_setting('default_transaction_isolation') AS isolation,
  current_setting('wal_level') AS wal, current_setting('max_connections') AS connections, current_setting('work_mem') AS memory,
  current_setting('shop.key') AS key, current_setting('pg_stat_statements.max') AS statements, current_setting('lock_timeout') AS lock`;

// Spec: PEER-6
describe.skipIf(process.getuid?.() !== 0)(
  "hosts that join a tuned PostgreSQL (skipped without root)",
  { timeout: 180_000 },
  () => {
    const directory = makeTempdir();
    const agent = new AgentByHand(directory);
    let [db1, db2, db3] = [] as unknown as [PlainPostgres, PlainPostgres, PlainPostgres];
    let coordinator: RealCoordinator;
    const tokens = new Map<string, string>();

    const etc = ({ home }: PlainPostgres, ...path: string[]) => join(home, "etc", ...path);
    const nameOf = ({ home }: PlainPostgres) => home.slice(-3);

    function put(path: string, text: string): void {
      mkdirSync(dirname(path), { recursive: true });
      writeFileSync(path, text);
    }

    function moveConfiguration(server: PlainPostgres): void {
      mkdirSync(etc(server, "conf.d"), { recursive: true });
      for (const name of ["postgresql.conf", "pg_hba.conf", "pg_ident.conf"])
        renameSync(join(server.data, name), etc(server, name));
      appendFileSync(etc(server, "postgresql.conf"), `data_directory = '${server.data}'\ninclude_dir = 'conf.d'\n`);
      execFileSync("chown", ["-R", ACCOUNT.name, etc(server)]);
    }

    function joining(server: PlainPostgres, apply: boolean, ...ownSettings: string[]) {
      const words = {
        join: join(directory, `${nameOf(server)}.join`),
        dataDirectory: server.data,
        address: "127.0.0.1",
        ownSettings,
      };
      return server.saying((host) => setupMain(words, { apply, json: false }, host));
    }

    async function sessionOn({ port }: PlainPostgres): Promise<unknown> {
      const client = new Client({ host: "127.0.0.1", port, user: "app", password: "secret", database: "postgres" });
      await client.connect();
      // A standby refuses serializable transactions.
      await client.query("BEGIN ISOLATION LEVEL READ COMMITTED");
      const { rows } = await client.query(SESSION);
      await client.end();
      return rows;
    }

    beforeAll(async () => {
      const ports = await fixedPorts(3);
      const servers = ports.map(
        (port, index) => new PlainPostgres(join(directory, `db${index + 1}`), findPostgres().binDirectory, port),
      );
      [db1, db2, db3] = servers as [PlainPostgres, PlainPostgres, PlainPostgres];
      await Promise.all(servers.map((server) => server.initialise("wal_log_hints = on")));
      for (const server of [db1, db2]) moveConfiguration(server);
      put(
        etc(db1, "conf.d/tuned.conf"),
        "timezone = 'Asia/Tokyo' # für Käufer\nwal_level = logical\nmax_connections = 200\narchive_command = 'cp %p /mnt/hush/%f'\n",
      );
      put(
        join(db1.home, "shop's.conf"),
        "shop.key = 'hush'\nshared_preload_libraries = 'pg_stat_statements'\ncluster_name = first\n",
      );
      appendFileSync(
        etc(db1, "postgresql.conf"),
        `include '${db1.home}/shop''s.conf'\ndefault_transaction_isolation = serializable\n`,
      );
      put(join(db1.home, "apps"), "app\n");
      put(
        etc(db1, "pg_hba.conf"),
        `local all all peer\nhost all @${db1.home}/apps 127.0.0.1/32 scram-sha-256 # not @this\n`,
      );
      put(etc(db2, "conf.d/leftover.conf"), "lock_timeout = 1s\n");
      await Promise.all([db1.start(etc(db1)), db2.start(etc(db2)), db3.start()]);
      await db1.sql(
        "CREATE ROLE app LOGIN PASSWORD 'secret'",
        "ALTER SYSTEM SET work_mem = '7MB'",
        "ALTER SYSTEM SET archive_cleanup_command = 'true hush'",
        "SELECT pg_reload_conf()",
      );
      mkdirSync(join(directory, "coordinator"), { mode: 0o700 });
      coordinator = await RealCoordinator.start(join(directory, "coordinator"));
      const client = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(600_000));
      const members = servers.map((server) => ({ name: nameOf(server) }));
      for (const { host, token } of (await client.create({ name: "shop", members, primary: "db1", routers: [] }))
        .tokens) {
        tokens.set(host, token);
        const line = formatJoinLine({
          coordinator: coordinator.url,
          fingerprint: null,
          dataservice: "shop",
          host,
          token,
        });
        writeFileSync(join(directory, `${host}.join`), line, { mode: 0o600 });
      }
      const { status, text } = await joining(db1, true);
      if (status !== 0) throw new Error(text);
      // Its rules would be those of the machine that runs the tests.
      const file = join(db1.host.configuration, "agent.toml");
      writeFileSync(file, readFileSync(file, "utf8").replace(/^\[server]$/m, '$&\nkernel_door = "off"'));
      await agent.start(text);
      await until(
        "the report of db1",
        { deadlineMs: 60_000, everyMs: 100 },
        async () => (await viewOf("db2")).members.some((each) => each.agent !== null) || notYet(agent.log),
      );
    }, 240_000);

    function viewOf(host: string) {
      const words = { coordinator: coordinator.url, dataservice: "shop", host };
      return fetchViewForJoin(db2.host, words, { token: tokens.get(host) ?? "", ca: null });
    }

    afterAll(async () => {
      await agent.end();
      await coordinator?.end();
      for (const server of [db1, db2, db3])
        await server.run("pg_ctl", "-D", server.data, "-m", "immediate", "stop").catch(() => {});
      await clearDirectory(directory, { files: [], segments: [] });
    });

    test("the primary's agent refuses its configuration to a caller that has the agents' key but no valid database password", async () => {
      const { members, peerKey: key } = await viewOf("db2");
      const endpoint = members.find(({ member }) => member === "db1")?.agent ?? { host: "127.0.0.1", port: 0 };
      const fetch = (user: string, password: string) =>
        fetchConfiguration({ from: "db2", to: "db1", endpoint, key }, { user, password });
      await expect(fetch("interrex", "wrong")).rejects.toThrow("another password");
      await expect(fetch("app", "")).rejects.toThrow("no password");
    });

    test("setup's plan shows the settings that it would take from the primary, but no secret, and changes nothing", async () => {
      const before = readFileSync(etc(db2, "postgresql.conf"), "utf8");
      const { status, text } = await joining(db2, false);
      expect({ status, text }).toMatchObject({ status: 0 });
      for (const line of [
        "timezone = Asia/Tokyo",
        "work_mem = 7MB",
        "shop.key = (not shown)",
        "lock_timeout: the default",
        "has archive_command and archive_cleanup_command",
      ])
        expect(text).toContain(line);
      expect(text).not.toMatch(/hush|cluster_name/);
      expect(readFileSync(etc(db2, "postgresql.conf"), "utf8")).toBe(before);
    });

    test("settings that the host cannot support are reported before anything is changed", async () => {
      const lower = await joining(db2, true, "all");
      expect(lower).toMatchObject({
        status: 1,
        text: expect.stringMatching(/Nothing was copied[^]*max_connections = 200/),
      });
      for (const [line, said] of [
        ["lc_time = 'xx_YY.UTF-8'", "the locale xx_YY.UTF-8"],
        ["no_such_setting = 1", 'unrecognized configuration parameter "no_such_setting"'],
      ] as const) {
        put(etc(db1, "conf.d/odd.conf"), `${line}\n`);
        expect(await joining(db2, true)).toMatchObject({ status: 1, text: expect.stringContaining(said) });
      }
      put(etc(db1, "conf.d/odd.conf"), "");
      expect([existsSync(db2.host.configuration), await db2.sql("SELECT pg_is_in_recovery()")]).toEqual([false, "f"]);
    });

    test("an application sees the same settings on the new replicas, which keep their host-specific ones", async () => {
      const wanted = await sessionOn(db1);
      expect(wanted).toMatchObject([{ zone: "Asia/Tokyo", isolation: "serializable", memory: "7MB", key: "hush" }]);
      const admin = { authorization: `Bearer ${coordinator.adminToken}`, "content-type": "application/json" };
      const [url, id] = [`${coordinator.url}/v1/dataservices/shop/tokens`, tokens.get("db2")?.split("_")[3]];
      await fetch(`${url}/${id}`, { method: "PATCH", headers: admin, body: '{"expiresInMs":600000}' });
      for (const server of [db2, db3]) {
        expect(await joining(server, true)).toMatchObject({ status: 0 });
        expect(await sessionOn(server)).toEqual(wanted);
        const own =
          "SELECT count(*) FROM pg_file_settings WHERE name IN ('archive_command', 'archive_cleanup_command', 'cluster_name')";
        expect(await server.sql("BEGIN ISOLATION LEVEL READ COMMITTED", "SELECT pg_is_in_recovery()", own)).toBe(
          "t\n0",
        );
        expect(readFileSync(join(server.host.configuration, "agent.toml"), "utf8")).toContain('rebuild = "clone"');
      }
      // The clone has extended the join line. Spec: TOKEN-8
      const expiry = /"expiresWallMs":(\d+)/.exec(await (await fetch(url, { headers: admin })).text())?.[1];
      expect(Number(expiry) - Date.now()).toBeGreaterThan(600_000);
      expect(readFileSync(etc(db2, "conf.d/tuned.conf"), "utf8")).toContain("# für Käufer");
      const former = readdirSync(etc(db2)).filter((name) => name.startsWith("before-join-"));
      expect(former.flatMap((name) => readdirSync(etc(db2, name), { recursive: true, encoding: "utf8" }))).toEqual(
        expect.arrayContaining(["postgresql.conf", "pg_hba.conf", "conf.d/leftover.conf"]),
      );
    });
  },
);
