/** Two MariaDB or MySQL servers that serve are watched through a failover by hand, and adopted. `test/system/hosts/patroni.shard.test.ts` has PostgreSQL. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { expect, onTestFinished, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { setupMain } from "../../../agent/tools/setup/main.ts";
import type { SetupOptions } from "../../../agent/tools/setup/server.ts";
import { RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX, runRex } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { PackagedMariadb } from "../mariadb/packaged.ts";
import { PackagedMysql } from "../mysql/packaged.ts";
import { AgentByHand } from "./agent-by-hand.ts";

const PATIENCE = { deadlineMs: 90_000, everyMs: 200 };
type Server = PackagedMariadb | PackagedMysql;

/** `grants`: as the manual names them. */
const ENGINES = {
  mariadb: {
    servers: async (directory: string): Promise<Server[]> => {
      const [first, second] = (await fixedPorts(2)).map((port, index) => {
        const settings = [`server_id = ${index + 1}`, "log_bin = binlog", "log_slave_updates = 1"];
        const server = new PackagedMariadb(join(directory, `db${index + 1}`), port, settings);
        // 127.0.0.1, in a spelling for which setup asks for no other address.
        server.writeOptions("95-loopback.cnf", ["bind-address = 0177.0.0.1"]);
        return server;
      }) as [PackagedMariadb, PackagedMariadb];
      await first.initialise();
      second.copyOf(first);
      return [first, second];
    },
    grants: ["PROCESS, BINLOG MONITOR, SLAVE MONITOR ON *.*"],
    follow: (port: number) => [
      "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos",
      `CHANGE MASTER TO master_host = '127.0.0.1', master_port = ${port}, master_user = 'replicator', master_password = 'secret', master_use_gtid = slave_pos`,
    ],
  },
  mysql: {
    servers: async (directory: string): Promise<Server[]> => {
      const ports = await fixedPorts(4);
      const [first, second] = [1, 2].map((serverId) => {
        const server = new PackagedMysql(join(directory, `db${serverId}`), "deb", {
          ports: ports.splice(0, 2),
          serverId,
        });
        writeFileSync(
          join(server.optionDirectory, "gtid.cnf"),
          "[mysqld]\ngtid_mode = ON\nenforce_gtid_consistency = ON\n",
        );
        return server;
      }) as [PackagedMysql, PackagedMysql];
      await first.initialise();
      await second.copyOf(first);
      return [first, second];
    },
    grants: ["PROCESS, REPLICATION CLIENT ON *.*", "SELECT ON performance_schema.*"],
    follow: (port: number) => [
      `CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = ${port}, SOURCE_USER = 'replicator', SOURCE_PASSWORD = 'secret', GET_SOURCE_PUBLIC_KEY = 1, SOURCE_AUTO_POSITION = 1`,
    ],
  },
};

class Site {
  readonly name: string;
  readonly server: Server;
  readonly agent: AgentByHand;
  readonly host: Host;
  #said = "";

  constructor(directory: string, name: string, server: Server) {
    const home = join(directory, name);
    const say = (text: string) => void (this.#said += text);
    [this.name, this.server, this.agent] = [name, server, new AgentByHand(home)];
    const places = { configuration: join(home, "etc"), state: join(home, "state"), units: join(home, "units") };
    const own = { packagedUnits: [server.unitDirectory], hasSystemd: false, write: say, writeError: say };
    this.host = { ...thisHost(REX), ...places, lockFile: join(home, "setup.lock"), ...own };
    mkdirSync(places.configuration, { recursive: true });
  }

  /** Types setup, and starts the agent as that says. */
  async setUp(words: SetupOptions): Promise<void> {
    this.#said = "";
    const status = await setupMain(words, { apply: true, json: false }, this.host);
    if (status !== 0) throw new Error(this.#said);
    await this.agent.end();
    const starts = () => this.agent.log.split("agent started").length;
    const before = starts();
    await this.agent.start(this.#said);
    await until(
      `the agent of ${this.name}`,
      PATIENCE,
      () => starts() > before || notYet(`${this.#said}\n${this.agent.log}`),
    );
  }

  /** The GTIDs among the variables count every account and table. */
  async fingerprint(): Promise<unknown> {
    const { pid, dataDirectory, optionDirectory } = this.server;
    const options = readdirSync(optionDirectory).map((name) => readFileSync(join(optionDirectory, name), "utf8"));
    const variables = await this.server.sql("SHOW GLOBAL VARIABLES");
    return { pid, files: readdirSync(dataDirectory), options, variables };
  }
}

async function story(engine: keyof typeof ENGINES): Promise<void> {
  const { servers, grants, follow } = ENGINES[engine];
  const directory = makeTempdir();
  const coordinator = await RealCoordinator.start(join(directory, "coordinator"));
  const sites = (await servers(directory)).map((server, index) => new Site(directory, `db${index + 1}`, server));
  onTestFinished(async () => {
    for (const { agent } of sites) await agent.end();
    await coordinator.end();
    expect(await clearDirectory(directory, { files: [], segments: [] })).toEqual([]);
  });
  const [db1, db2] = sites as [Site, Site];
  const environment = { REX_URL: coordinator.url, REX_TOKEN: coordinator.adminToken };
  const rex = (line: string) => runRex(line.split(" "), { environment, timeoutMs: 90_000 });
  const seen = (primary: Site) =>
    until(`${primary.name} as the primary`, PATIENCE, async () => {
      const { datasources, problems } = JSON.parse((await rex("--json ls")).stdout) as Status;
      const isSo = datasources.every(
        ({ member, role, state }) => state === "online" && (role === "primary") === (member === primary.name),
      );
      return isSo ? problems.map(({ code }) => code) : notYet(JSON.stringify({ datasources, problems }));
    });
  const hasRows = ({ server }: Site, count: number) =>
    until(`${count} rows`, PATIENCE, async () => {
      const rows = await server.sql("SELECT id FROM shop.orders").catch(() => []);
      return rows.length === count || notYet(`${rows.length}`);
    });

  await Promise.all(sites.map(({ server }) => server.start()));
  await db2.server.sql("SET GLOBAL read_only = 1", ...follow(db1.server.port), "START REPLICA");
  await db1.server.sql(
    "CREATE USER replicator@'%' IDENTIFIED BY 'secret', app@'%' IDENTIFIED BY 'secret', looker@localhost IDENTIFIED BY 'secret'",
    "GRANT REPLICATION SLAVE ON *.* TO replicator@'%'",
    ...grants.map((grant) => `GRANT ${grant} TO looker@localhost`),
    "CREATE DATABASE shop",
    "GRANT ALL ON shop.* TO app@'%'",
    "CREATE TABLE shop.orders (id INT PRIMARY KEY)",
    "INSERT INTO shop.orders VALUES (1)",
  );
  await hasRows(db2, 1);

  const before = await Promise.all(sites.map((site) => site.fingerprint()));
  const lines = join(directory, "lines");
  writeFileSync(lines, (await rex("create shop --watch --members db1,db2 --join")).stdout);
  writeFileSync(join(db2.host.configuration, "passwords"), "[looker]\npassword = secret\n", { mode: 0o600 });
  for (const site of sites) {
    const words = { join: lines, host: site.name, dataDirectory: site.server.dataDirectory, address: "127.0.0.1" };
    await site.setUp({ ...words, ...(site === db2 && { watchUser: "looker" }) });
  }
  expect(await seen(db1)).not.toContain("no-service-table");
  expect((await rex("validate")).stdout).toContain("db2");
  expect(await Promise.all(sites.map((site) => site.fingerprint()))).toEqual(before);

  process.kill(db1.server.pid ?? Number.NaN, "SIGKILL");
  await until("the loss", PATIENCE, async () => {
    const { stdout } = await rex("events --kind watch");
    return /db1[^]*db2/.test(stdout) || notYet(stdout);
  });
  expect(await db2.server.sql("SELECT @@read_only + 0 AS value")).toMatchObject([
    { value: expect.toBeOneOf([1, "1"]) },
  ]);
  await db2.server.sql("STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0");
  await db1.server.start();
  await db1.server.sql("SET GLOBAL read_only = 1", ...follow(db2.server.port), "START REPLICA");
  await seen(db2);

  const login = { user: "app", password: "secret", database: "shop", allowPublicKeyRetrieval: true };
  const session = (await createConnection({ host: "127.0.0.1", port: db2.server.port, ...login })).on(
    "error",
    () => {},
  );
  onTestFinished(() => session.destroy());
  await session.query("INSERT INTO orders VALUES (2)");
  expect(await rex("adopt --force --yes")).toMatchObject({ status: 1 });
  for (const site of [db2, db1]) await site.setUp({ isTakenOver: true });
  expect(await rex("adopt")).toMatchObject({ status: 1, stderr: expect.stringContaining("--force") });
  expect(await rex("adopt --force --yes")).toMatchObject({ status: 0 });
  await session.query("INSERT INTO orders VALUES (3)");
  await seen(db2);
  expect(await rex("switch to db1")).toMatchObject({ status: 0 });
  await hasRows(db1, 3);
}

// Spec: FOUND-13, FOUND-14
test.each(["mariadb", "mysql"] as const)(
  "%s is watched by Interrex without being changed, and is then taken over",
  story,
  400_000,
);
