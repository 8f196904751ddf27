/** `rex rotate` on real servers with synchronous commits: the old secrets are refused, and no failover follows from it. */
import { chownSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createConnection } from "mysql2/promise";
import { Client } from "pg";
import { expect, onTestFinished, test } from "vitest";
import type { EngineName } from "#shared/domain/position.ts";
import { zHostView } from "#shared/protocol/hosts.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { mysqlPassword } from "../../../agent/engine/binlog/replication/login-password.ts";
import { LOGIN_BLOCK } from "../../../agent/engine/replication-login.ts";
import { withBlock } from "../../../agent/os/file-blocks.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { AGENT, MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };
const MEMBERS = ["db1", "db2", "db3"];

const tokenOf = (cluster: RealCluster, name: string) => readConfig(cluster.host(name).configPath).token;

function viewOf(cluster: RealCluster, name: string, token = tokenOf(cluster, name)): Promise<Response> {
  const headers = { authorization: `Bearer ${token}` };
  return fetch(`${cluster.coordinator.url}/v1/dataservices/${DATASERVICE}/hosts/${name}`, { headers });
}

async function keysOf(cluster: RealCluster, name: string) {
  const { peerKey, replicationPassword = "" } = zHostView.parse(await (await viewOf(cluster, name)).json());
  return {
    peerKey,
    password: cluster.database.engine === "mysql" ? mysqlPassword(replicationPassword) : replicationPassword,
  };
}

async function logIn(engine: EngineName, login: { port: number; user: string; password: string }) {
  const at = { ...login, host: "127.0.0.1" };
  const client = engine === "postgres" ? new Client({ ...at, database: "postgres" }) : await createConnection(at);
  (client as NodeJS.EventEmitter).on("error", () => {});
  if (client instanceof Client) await client.connect();
  onTestFinished(() => client.end().catch(() => {}));
  return (sql: string): Promise<unknown> => (client instanceof Client ? client.query(sql) : client.query(sql));
}

async function typed(cluster: RealCluster, line: string): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex([...line.split(" "), "--yes"]);
  if (status !== 0) throw new Error(`rex ${line}: ${stdout}${stderr}`);
  return stdout;
}

/** Gives the members the login and the password files that a join makes. */
async function useSetupsLogin(cluster: RealCluster): Promise<void> {
  const { engine } = cluster.database;
  const { password } = await keysOf(cluster, "db1");
  const isPostgres = engine === "postgres";
  const { port, socketDirectory } = cluster.member("db1");
  const root = isPostgres
    ? null
    : await createConnection({ socketPath: join(socketDirectory, "mysqld.sock"), user: AGENT });
  if (!root) {
    const ask = await logIn(engine, { port, user: "postgres", password: "" });
    await ask(`CREATE ROLE interrex LOGIN REPLICATION PASSWORD '${password}'`);
  } else {
    // The harness has given the login's name to the agent's account.
    await root.query("CREATE USER agent@localhost");
    await root.query("GRANT ALL ON *.* TO agent@localhost WITH GRANT OPTION");
    await root.query(`CREATE USER interrex@'%' IDENTIFIED BY '${password}'`);
    await root.query(`GRANT REPLICATION SLAVE${engine === "mysql" ? ", BACKUP_ADMIN" : ""} ON *.* TO interrex@'%'`);
  }
  for (const name of MEMBERS) {
    const { dataDirectory, port: own } = cluster.member(name);
    const [file, { uid, gid }] = [join(dirname(dataDirectory), "passwords"), statSync(dataDirectory)];
    const lines = isPostgres ? [`*:*:*:interrex:${password}`] : ["[interrex]", `password = ${password}`];
    writeFileSync(file, withBlock("", { title: LOGIN_BLOCK, lines, place: "first" }), { mode: 0o600 });
    chownSync(file, uid, gid);
    if (isPostgres) {
      const rules = join(dataDirectory, "pg_hba.conf");
      const first = ["replication", "all"].map((database) => `host ${database} interrex 127.0.0.1/32 scram-sha-256\n`);
      writeFileSync(rules, first.join("") + readFileSync(rules, "utf8"));
      await (
        await logIn(engine, { port: own, user: "postgres", password: "" })
      )("SELECT pg_reload_conf()");
    }
    const more = { replication_user: "interrex", password_file: file, ...(root && { user: "agent" }) };
    await cluster.host(name).replaceServer({ more });
  }
  await root?.query(`DROP USER IF EXISTS ${AGENT}@localhost, ${AGENT}@'127.0.0.1'`);
  await root?.end();
  await until("all agents have started again", POLL_LIMITS, async () => {
    const { events } = await cluster.client.events(DATASERVICE, 0);
    const starts = events.filter(({ kind, data }) => kind === "agent-started" && data["startCount"] === 2);
    return starts.length === MEMBERS.length || notYet(`${starts.length} have`);
  });
}

// Spec: TOKEN-7
test.for([POSTGRES, MARIADB, MYSQL])(
  "$title: a stolen host's secrets are refused after a rotation, and a rotation survives a failover",
  { timeout: 280_000 },
  async (database) => {
    const stage = await Stage.open(() => {}, database);
    onTestFinished(async () => void (await stage.end()));
    const cluster = await stage.cluster();
    const { engine } = database;
    await cluster.untilOnline();
    expect(await typed(cluster, "rotate replication")).toMatch(
      /^Not rotated: replication: the login of db1, db2 and db3 is your own[^\n]*\n$/,
    );
    await typed(cluster, "set policy maintenance");
    await useSetupsLogin(cluster);
    await cluster.untilOnline();
    await typed(cluster, "set policy automatic");
    await typed(cluster, "switch to db2");
    await typed(cluster, "set durability sync 1");
    await cluster.untilOnline();
    const { epoch } = await cluster.untilSettled();

    const stolen = { ...(await keysOf(cluster, "db1")), token: tokenOf(cluster, "app1") };
    const asThief = (name: string, user = "interrex") =>
      logIn(engine, { port: cluster.member(name).port, user, password: stolen.password });
    const session = await asThief("db2");
    expect(await typed(cluster, "rotate --without app1")).toContain("The old secrets are refused.");
    await expect(session("SELECT 1")).rejects.toThrow(/./);
    for (const name of MEMBERS) await expect(asThief(name)).rejects.toThrow(/password/);
    await expect(asThief("db2", engine === "postgres" ? "interrex" : "interrex.db1")).rejects.toThrow(/password/);
    expect((await viewOf(cluster, "app1", stolen.token)).status).toBe(401);
    expect((await viewOf(cluster, "db1", cluster.host("db1").plan.token)).status).toBe(401);
    const second = await keysOf(cluster, "db1");
    expect(second.peerKey).not.toBe(stolen.peerKey);
    expect(readFileSync(join(dirname(cluster.host("app1").configPath), "state", "peers.json"), "utf8")).not.toContain(
      second.peerKey,
    );
    const whole = await until("all replicas stream", POLL_LIMITS, async () => {
      const status = await cluster.status();
      const isWell = status.datasources.every(
        ({ state, replicator }) => state === "online" && replicator.state === "online",
      );
      return isWell ? status : notYet(JSON.stringify(status.problems));
    });
    expect(whole.epoch).toBe(epoch);

    const interrupted = cluster.rex(["rotate", "replication", "--yes", "--wait", "30"]);
    await until(
      "the password changes",
      POLL_LIMITS,
      async () => (await keysOf(cluster, "db1")).password !== second.password,
    );
    await cluster.host("db2").kill();
    const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
    await typed(cluster, "datasource db2 recover");
    await interrupted;
    await typed(cluster, "rotate replication");
    const { password } = await keysOf(cluster, "db1");
    for (const name of MEMBERS) {
      const login = { port: cluster.member(name).port, user: "interrex" };
      await logIn(engine, { ...login, password });
      await expect(logIn(engine, { ...login, password: second.password })).rejects.toThrow(/password/);
    }
    expect(await cluster.status()).toMatchObject({ primary });
  },
);

// Spec: TOKEN-7
test(
  "MariaDB: after `rotate replication`, the agent sets the new password again on a replica where a crash has undone the change",
  { timeout: 200_000 },
  async () => {
    const stage = await Stage.open(() => {}, MARIADB);
    onTestFinished(async () => void (await stage.end()));
    const cluster = await stage.cluster();
    await cluster.untilOnline();
    await typed(cluster, "set policy maintenance");
    await useSetupsLogin(cluster);
    await cluster.untilOnline();
    const former = await keysOf(cluster, "db1");
    await typed(cluster, "rotate replication");
    const { password } = await keysOf(cluster, "db1");
    const { port, socketDirectory } = cluster.member("db2");
    const db2 = await createConnection({ socketPath: join(socketDirectory, "mysqld.sock"), user: "agent" });
    onTestFinished(() => db2.destroy());
    const logged = async () => (await db2.query("SELECT @@global.gtid_binlog_state"))[0];
    const before = await logged();

    // What a crash between the binary log and the grant tables leaves.
    await db2.query(`SET STATEMENT sql_log_bin = 0 FOR ALTER USER interrex@'%' IDENTIFIED BY '${former.password}'`);
    await cluster.host("db2").upgradeAgent();
    await until("db2 accepts the new password", POLL_LIMITS, () =>
      logIn("mariadb", { port, user: "interrex", password }).then(
        () => true,
        (error) => notYet(String(error)),
      ),
    );
    await expect(logIn("mariadb", { port, user: "interrex", password: former.password })).rejects.toThrow(/password/);
    expect(await logged()).toEqual(before);
  },
);
