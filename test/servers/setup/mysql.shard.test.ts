/**
 * Two MySQL servers that replicate by file and position, and serve, get their agents, and no session notices. An unused third one joins
 * them by a copy. db1 is as Ubuntu's package makes it, db2 as Oracle's deb, and db3 as Oracle's rpm.
 */
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { formatJoinLine } from "#shared/protocol/join.ts";
import { comparePersisted } from "../../../agent/engine/mysql/start.ts";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { removeMain, setupMain } from "../../../agent/tools/setup/main.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { type Layout, PackagedMysql } from "../mysql/packaged.ts";
import { AgentByHand } from "./agent-by-hand.ts";

const PATIENCE = { deadlineMs: 90_000, everyMs: 50 };
const APPLY = { apply: true, json: false };
/** Such as `validate_password` takes. */
const PASSWORD = "Secret-123";
const TUNED = "max_connections = 200\ninit_connect = \"SET @shop = 'a # b'\"\ntransaction-isolation = SERIALIZABLE\n";

interface Site {
  name: string;
  server: PackagedMysql;
  host: Host;
  agent: AgentByHand;
  /** What was said since the last question. */
  said: string;
}

// Spec: FOUND-9, FOUND-11, PEER-6
describe.skipIf(process.getuid?.() !== 0)(
  "servers of MySQL's packages (skipped without root)",
  { timeout: 300_000 },
  () => {
    const directory = makeTempdir();
    const sites: Site[] = [];
    let [db1, db2, db3] = [] as unknown as [Site, Site, Site];
    let coordinator: RealCoordinator;
    let client: Client;
    /** A client of the first primary, from before the agents came. */
    let session: Connection;
    let written = 0;

    beforeAll(async () => {
      const ports = await fixedPorts(6);
      for (const [index, layout] of (["deb", "deb", "rpm"] as const).entries())
        sites.push(makeSite(index + 1, layout, ports.splice(0, 2)));
      [db1, db2, db3] = sites as [Site, Site, Site];
      await db1.server.initialise();
      for (const { server } of [db2, db3]) await server.copyOf(db1.server);
      for (const { server } of [db1, db2]) appendFileSync(join(server.optionDirectory, "mysqld.cnf"), TUNED);
      appendFileSync(db3.server.optionFile, "wait_timeout = 77\n");
      await Promise.all(sites.map(({ server }) => server.start()));
      await db1.server.sql(
        "SET sql_log_bin = 0",
        "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'",
        "ALTER USER root@localhost IDENTIFIED WITH auth_socket",
        "INSTALL COMPONENT 'file://component_validate_password'",
        "SET sql_log_bin = 1",
        `CREATE USER replicator@'%' IDENTIFIED BY '${PASSWORD}', app@'%' IDENTIFIED BY '${PASSWORD}'`,
        "GRANT REPLICATION SLAVE ON *.* TO replicator@'%'",
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders (id INT PRIMARY KEY)",
        "GRANT ALL ON shop.* TO app@'%'",
      );
      const { port } = db1.server;
      await db2.server.sql(
        "SET sql_log_bin = 0",
        `ALTER USER root@localhost IDENTIFIED BY '${PASSWORD}'`,
        `CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = ${port}, SOURCE_USER = 'replicator',
         SOURCE_PASSWORD = '${PASSWORD}', GET_SOURCE_PUBLIC_KEY = 1`,
        "SET GLOBAL binlog_format = MIXED",
        "START REPLICA",
      );
      db2.server.rootPassword = PASSWORD;
      for (const { server } of [db1, db2])
        await server.sql("SET PERSIST time_zone = '+09:00'", "SET GLOBAL sql_mode = 'ANSI_QUOTES'");
      await db1.server.sql("SET PERSIST validate_password.length = 9");
      coordinator = await RealCoordinator.start(join(directory, "coordinator"));
      client = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(900_000));
      const { tokens } = await client.create({
        name: "shop",
        members: sites.map(({ name }) => ({ name })),
        primary: "db1",
        routers: [],
      });
      for (const { host, token } of tokens) {
        const line = formatJoinLine({
          coordinator: coordinator.url,
          fingerprint: null,
          dataservice: "shop",
          host,
          token,
        });
        writeFileSync(join(directory, `${host}.join`), line, { mode: 0o600 });
      }
      const login = { user: "app", password: PASSWORD, database: "shop", ssl: { rejectUnauthorized: false } };
      session = await createConnection({ host: "127.0.0.1", port, ...login });
      session.on("error", () => {});
      await write();
      await untilHas(db2);
    }, 240_000);

    afterAll(async () => {
      session?.destroy();
      for (const { agent } of sites) await agent.end();
      await coordinator?.end();
      const left = await clearDirectory(directory, { files: [], segments: [] });
      if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
    });

    function makeSite(serverId: number, layout: Layout, ports: number[]): Site {
      const name = `db${serverId}`;
      const home = join(directory, name);
      const server = new PackagedMysql(home, layout, { ports, serverId });
      const say = (text: string) => void (site.said += text);
      const host: Host = {
        ...thisHost(REX),
        lockFile: join(home, "setup.lock"),
        configuration: join(home, "etc"),
        state: join(home, "state"),
        units: join(home, "units"),
        packagedUnits: [server.unitDirectory],
        hasSystemd: false,
        write: say,
        writeError: say,
      };
      const site: Site = { name, server, host, agent: new AgentByHand(home), said: "" };
      return site;
    }

    /** Returns what was said, which must end with this exit status. */
    async function saying(site: Site, status: number, act: () => Promise<number>): Promise<string> {
      site.said = "";
      const ended = await act();
      if (ended !== status) throw new Error(`exit status ${ended}, not ${status}: ${site.said}`);
      return site.said;
    }

    function joining(site: Site, status: number): Promise<string> {
      const { name, server, host } = site;
      const words = {
        join: join(directory, `${name}.join`),
        dataDirectory: server.dataDirectory,
        address: "127.0.0.1",
      };
      return saying(site, status, () => setupMain(words, APPLY, host));
    }

    /** The statements of the client's command lines in a text. */
    const statementsIn = (text: string): string[] =>
      [...text.matchAll(/^ +mysql (?:-p )?-e "(.*)"$/gm)].flatMap(([, sql = ""]) => sql.split("; "));

    /** The session of before writes on. */
    async function write(): Promise<void> {
      written += 1;
      await session.query("INSERT INTO orders VALUES (?)", [written]);
    }

    function untilHas({ name, server }: Site): Promise<unknown> {
      return until(`all rows on ${name}`, PATIENCE, async () => {
        const [row] = await server.sql("SELECT COUNT(*) AS count FROM shop.orders").catch(() => []);
        return row?.["count"] === written || notYet(JSON.stringify(row));
      });
    }

    async function startAgent(site: Site, said: string): Promise<void> {
      // Its rules would be those of the machine that runs the tests.
      const file = join(site.host.configuration, "agent.toml");
      writeFileSync(file, readFileSync(file, "utf8").replace(/^\[server]$/m, '$&\nkernel_door = "off"'));
      await site.agent.start(said);
      // All these hosts are one machine: the next one must not choose the same port for its peer channel.
      await until(
        `the agent of ${site.name} listens`,
        PATIENCE,
        () => site.agent.log.includes("agent started") || notYet(site.agent.log),
      );
    }

    function untilStatus(what: string, isSo: (status: Status) => boolean): Promise<Status> {
      return until(what, PATIENCE, async () => {
        const status = await client.status("shop");
        const states = status.datasources.map(({ member, state, replicator }) => [member, state, replicator.state]);
        return isSo(status) ? status : notYet(JSON.stringify([states, status.problems]));
      });
    }

    const untilOnline = () =>
      untilStatus(
        "all ONLINE",
        ({ primary, datasources }) =>
          primary !== null &&
          datasources.every(({ state, replicator }) => state === "online" && replicator.state === "online"),
      );

    test("are refused until root's password is known and GTIDs are on, which the printed statements achieve", async () => {
      expect(await joining(db2, 1)).toContain("MySQL does not let root in");
      mkdirSync(db2.host.configuration);
      writeFileSync(join(db2.host.configuration, "passwords"), `[root]\npassword = ${PASSWORD}\n`, { mode: 0o600 });
      const [first, second] = [await joining(db1, 1), await joining(db2, 1)];
      expect(first).toContain("MySQL cannot be taken over as it is. Nothing was changed.");
      expect(second).toContain('mysql -p -e "SET PERSIST gtid_mode = ON"');
      expect([existsSync(db1.host.configuration), readdirSync(db1.server.optionDirectory)]).toEqual([
        false,
        ["mysqld.cnf"],
      ]);
      expect(statementsIn(second)).toEqual(statementsIn(first));
      for (const statement of statementsIn(first)) {
        await untilHas(db2);
        for (const { server } of [db2, db1]) await server.sql(statement);
        await write();
      }
      const refusal = await joining(db2, 1);
      expect(refusal).toMatch(/accepts writes, like a second primary[^]*by file and position/);
      await db2.server.sql(...statementsIn(refusal));
      await write();
      await untilHas(db2);
    });

    test("are taken over while they serve, and the one without data becomes a clone of the primary", async () => {
      const first = await joining(db1, 0);
      expect(first).toContain("mysql.service starts it");
      await startAgent(db1, first);
      await write();
      // It logs in to its own server with the account that setup has made on the primary.
      await untilHas(db2);
      await startAgent(db2, await joining(db2, 0));
      const third = await joining(db3, 0);
      expect(third).toMatch(/holds no data[^]*mysqld\.service starts it/);
      const settings = `SELECT @@max_connections, @@init_connect, @@transaction_isolation, @@time_zone, @@sql_mode,
        @@wait_timeout, @@validate_password.length`;
      expect(await db3.server.sql(settings)).toEqual(await db1.server.sql(settings));
      expect(third).toMatch(/max_connections = 200\n +init_connect = \(not shown\)/);
      await startAgent(db3, third);
      expect((await untilOnline()).primary).toBe("db1");
      await write();
      for (const site of sites) await untilHas(site);
      expect(await db1.server.sql("SELECT @@max_connect_errors AS most")).toEqual([{ most: 4_294_967_295 }]);
      const { dataDirectory } = db3.server;
      expect(statSync(dataDirectory).mode & 0o777).toBe(0o700);
      expect(readdirSync(join(dataDirectory, "..")).filter((name) => name.startsWith("data."))).toEqual([
        expect.stringMatching(/^data\.unused-/),
      ]);
    });

    test("once taken over, start read-only, and pass the agent's check", async () => {
      for (const site of sites) await saying(site, 0, () => setupMain({}, APPLY, site.host));
      expect(readFileSync(join(db1.server.optionDirectory, "zz-interrex.cnf"), "utf8")).toContain(
        "super-read-only = 1",
      );
      expect(readFileSync(db3.server.optionFile, "utf8")).toContain("super-read-only = 1");
      for (const { name, host } of sites) {
        // A replica may still be connecting, and its agent persisting the variables of its next start.
        await until(`the check of ${name}`, { ...PATIENCE, everyMs: 500 }, async () => {
          const failed = (await host.check(join(host.configuration, "agent.toml"))).filter(({ ok }) => !ok);
          return failed.length === 0 || notYet(JSON.stringify(failed));
        });
      }
      await write();
    });

    test("fail over, and the old primary is started again with its package's options", async () => {
      for (const site of sites) await untilHas(site);
      process.kill(Number(db1.server.pid), "SIGKILL");
      await untilStatus(
        "a new primary",
        ({ primary, datasources }) =>
          primary !== null &&
          primary !== "db1" &&
          datasources.some(({ member, state }) => member === "db1" && (state === "failed" || state === "shunned")),
      );
      await client.command("shop", { command: "datasource-recover", member: "db1" });
      await untilOnline();
      expect(await db1.server.sql("SELECT @@super_read_only AS ro, @@innodb_buffer_pool_size AS bytes")).toEqual([
        { ro: 1, bytes: 33_554_432 },
      ]);
      await untilHas(db1);
    });

    test("return to their packages' control after the agent's removal, and only the primary would start writable", async () => {
      const { primary } = await untilOnline();
      await client.command("shop", { command: "set-durability", durability: "sync", sync: { k: 1, onLoss: "block" } });
      await untilStatus("synchronous commits", ({ durability, operation }) => durability.settled && !operation);
      await client.command("shop", { command: "set-policy", policy: "maintenance" });
      const inOrder = sites.toSorted((a, b) => Number(a.name === primary) - Number(b.name === primary));
      for (const site of inOrder) {
        const { name, host, server } = site;
        await until("the agent to hear of it", PATIENCE, () => {
          const { policy } = JSON.parse(readFileSync(join(host.state, "state.json"), "utf8")) as { policy: string };
          return policy === "maintenance" || notYet(policy);
        });
        const persisted = () => comparePersisted(server.dataDirectory).missing;
        await until("the persisted variables", PATIENCE, () => persisted().length === 0 || notYet(persisted().join()));
        const { pid } = server;
        const said = await saying(site, 0, () => removeMain(APPLY, host));
        expect(server.pid).toBe(pid);
        expect(readdirSync(server.optionDirectory)).not.toContain("zz-interrex.cnf");
        expect(readFileSync(server.optionFile, "utf8")).not.toContain("read-only");
        const traces = [await server.sql("SHOW REPLICA STATUS"), readdirSync(server.dataDirectory)];
        expect(JSON.stringify(traces)).not.toContain("upstream-ca");
        expect(persisted().includes("read_only")).toBe(name === primary);
        expect(persisted()).toContain("super_read_only");
        await server.sql(...statementsIn(said).filter((sql) => sql.startsWith("RESET")));
        expect(persisted()).toEqual(["read_only", "super_read_only", "skip_replica_start"]);
      }
      expect(readFileSync(db3.server.optionFile, "utf8")).toContain("gtid_mode = ON");
      // Spec: FOUND-12
      const writer = inOrder.at(-1)?.server;
      await writer?.sql("CREATE DATABASE before_restart");
      for (const { server } of sites) process.kill(Number(server.pid), "SIGTERM");
      await expect
        .poll(() => sites.flatMap(({ server }) => server.pid ?? []), { timeout: PATIENCE.deadlineMs })
        .toEqual([]);
      await Promise.all(sites.map(({ server }) => server.start()));
      await writer?.sql("CREATE DATABASE after_restart");
      const state = `SELECT @@read_only AS ro, COUNT(*) AS n, (SELECT COUNT(*) FROM mysql.user WHERE user LIKE '%.db_') AS own
        FROM information_schema.schemata WHERE schema_name LIKE '%restart'`;
      for (const { name, server } of sites) {
        const wanted = [{ ro: Number(name !== primary), n: 2, own: 0 }];
        await expect.poll(() => server.sql(state), { timeout: PATIENCE.deadlineMs }).toEqual(wanted);
      }
    });
  },
);
