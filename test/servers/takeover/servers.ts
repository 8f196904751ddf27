/** Three servers that replicate already, as another manager leaves them. Needs root. */
import { appendFileSync, chownSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { findPostgres } from "../../support/harness/binaries.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX } from "../../support/harness/rex.ts";
import { ACCOUNT, PackagedMariadb } from "../mariadb/packaged.ts";
import { PackagedMysql } from "../mysql/packaged.ts";
import { PlainPostgres } from "../setup/plain-postgres.ts";
import { type Case, type Name, NAMES } from "./cases.ts";

export const DELAY_S = 2;

export interface Server {
  name: Name;
  home: string;
  host: Host;
  dataDirectory: string;
  /** The first column of the last statement's rows. */
  sql: (...statements: string[]) => Promise<string[]>;
  /** Commits a row, and returns for how many replicas that has waited. */
  commit: (id: number) => Promise<number>;
  delayS: () => Promise<number>;
}

export function makeServers(directory: string, drawn: Case): Promise<Server[]> {
  return drawn.engine === "postgres" ? postgresServers(directory, drawn) : binlogServers(directory, drawn);
}

async function binlogServers(directory: string, drawn: Case): Promise<Server[]> {
  const isMysql = drawn.engine === "mysql";
  const [source, replica] = isMysql ? ["source", "replica"] : ["master", "slave"];
  const packaged = await (isMysql ? mysqlServers(directory) : mariadbServers(directory));
  await Promise.all(packaged.map((server) => server.start()));
  const [first] = packaged as [PackagedMariadb | PackagedMysql];
  for (const [index, server] of packaged.entries()) {
    const plugins = [source, replica].map(
      (side) => `INSTALL PLUGIN rpl_semi_sync_${side} SONAME 'semisync_${side}.so'`,
    );
    const options = {
      host: "'127.0.0.1'",
      port: first.port,
      user: "'replicator'",
      password: "'secret'",
      delay: drawn.isDelayed && index === 2 ? DELAY_S : 0,
    };
    const to = Object.entries(options).map(([name, value]) => `${source}_${name} = ${value}`);
    const follow = isMysql
      ? [`CHANGE REPLICATION SOURCE TO ${to.join()}, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_AUTO_POSITION = 1`]
      : ["SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos", `CHANGE MASTER TO ${to.join()}, master_use_gtid = slave_pos`];
    const acknowledge = [...(isMysql ? plugins : []), `SET GLOBAL rpl_semi_sync_${replica}_enabled = 1`];
    await server.sql(
      "SET sql_log_bin = 0",
      "CREATE USER replicator@'%' IDENTIFIED BY 'secret'",
      "GRANT REPLICATION SLAVE ON *.* TO replicator@'%'",
      ...(drawn.waiting.length > 0 ? acknowledge : []),
      ...(index === 0 ? [] : ["SET GLOBAL read_only = 1", ...follow, "START REPLICA"]),
    );
  }
  await first.sql("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)");
  const servers = NAMES.map((name, index): Server => {
    const [server = first, home] = [packaged[index], join(directory, name)];
    const sql = async (...statements: string[]) => {
      const rows = await server.sql(...statements);
      return Array.isArray(rows) ? rows.map((row) => String(Object.values(row)[0])) : [];
    };
    const acknowledged = async () =>
      Number((await server.sql(`SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_${source}_yes_tx'`))[0]?.["Value"] ?? 0);
    const places = { configuration: join(home, "etc"), state: join(home, "state"), units: join(home, "units") };
    mkdirSync(places.configuration, { recursive: true });
    return {
      name,
      home,
      host: { ...thisHost(REX), ...places, packagedUnits: [server.unitDirectory], hasSystemd: false },
      dataDirectory: server.dataDirectory,
      sql,
      async commit(id) {
        const before = await acknowledged();
        await sql(`INSERT INTO shop.orders VALUES (${id})`);
        if ((await acknowledged()) === before) return 0;
        return isMysql ? Number(await sql("SELECT @@rpl_semi_sync_source_wait_for_replica_count")) : 1;
      },
      delayS: async () => Number((await server.sql("SHOW REPLICA STATUS"))[0]?.["SQL_Delay"]),
    };
  });
  for (const { name, sql } of servers.filter((each) => drawn.waiting.includes(each.name))) {
    await sql(
      ...(isMysql ? [`SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = ${drawn.k}`] : []),
      // What a replica applies waits, too.
      `SET GLOBAL rpl_semi_sync_${source}_timeout = ${drawn.isEndless && name === "db1" ? 2 ** 32 - 1 : 1_000}`,
      `SET GLOBAL rpl_semi_sync_${source}_enabled = 1`,
    );
  }
  return servers;
}

async function mariadbServers(directory: string): Promise<PackagedMariadb[]> {
  const servers = (await fixedPorts(NAMES.length)).map((port, index) => {
    const settings = [`server_id = ${index + 1}`, "log_bin = binlog", "log_slave_updates = 1"];
    const server = new PackagedMariadb(join(directory, `db${index + 1}`), port, settings);
    // 127.0.0.1, in a spelling for which setup asks for no other address.
    server.writeOptions("95-loopback.cnf", ["bind-address = 0177.0.0.1"]);
    return server;
  });
  const [first, ...others] = servers as [PackagedMariadb, ...PackagedMariadb[]];
  await first.initialise();
  for (const server of others) server.copyOf(first);
  return servers;
}

async function mysqlServers(directory: string): Promise<PackagedMysql[]> {
  const ports = await fixedPorts(2 * NAMES.length);
  const servers = NAMES.map((name, index) => {
    const server = new PackagedMysql(join(directory, name), "deb", { ports: ports.splice(0, 2), serverId: index + 1 });
    writeFileSync(
      join(server.optionDirectory, "gtid.cnf"),
      "[mysqld]\ngtid_mode = ON\nenforce_gtid_consistency = ON\n",
    );
    return server;
  });
  const [first, ...others] = servers as [PackagedMysql, ...PackagedMysql[]];
  await first.initialise();
  for (const server of others) await server.copyOf(first);
  return servers;
}

/** What the manager calls a server. */
function nodeOf({ hasSameNames }: Case, name: Name): string {
  return hasSameNames ? name : name.replace("db", "node");
}

function slotOf(drawn: Case, name: Name): string {
  return drawn.manager === "patroni" ? nodeOf(drawn, name) : name.replace("db", "repmgr_slot_");
}

/** The slot of a backup tool, which is away. */
export const FOREIGN_SLOT = "barman";

async function postgresServers(directory: string, drawn: Case): Promise<Server[]> {
  const ports = await fixedPorts(NAMES.length);
  const bin = findPostgres().binDirectory;
  const plain = NAMES.map((name, index) => new PlainPostgres(join(directory, name), bin, ports[index] ?? 0));
  const [first] = plain as [PlainPostgres];
  await first.initialise("wal_log_hints = on");
  await first.start();
  await first.sql("CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'secret'", "CREATE SCHEMA shop");
  await first.sql("CREATE TABLE shop.orders (id int PRIMARY KEY)", createSlot(FOREIGN_SLOT));
  const servers: Server[] = [];
  for (const [index, name] of NAMES.entries()) {
    const server = plain[index] ?? first;
    if (server !== first) await startReplica(server, { drawn, name, primary: first });
    // Patroni 4 keeps these on replicas too. With repmgr they are left over from a time as the primary.
    await server.sql(...NAMES.filter((other) => other !== name).map((other) => createSlot(slotOf(drawn, other))));
    leaveManagersFiles(server, drawn, name);
    servers.push(postgresServer(server, name));
  }
  const standbys = `ANY ${drawn.k} (${nodeOf(drawn, "db2")}, ${nodeOf(drawn, "db3")})`;
  for (const { name, sql } of servers.filter((each) => drawn.waiting.includes(each.name))) {
    // A replica that was cloned from the primary may name itself.
    const names = name === "db2" && drawn.k === 1 ? nodeOf(drawn, name) : standbys;
    await sql(`ALTER SYSTEM SET synchronous_standby_names = '${names}'`, "SELECT pg_reload_conf()");
  }
  return servers;
}

function createSlot(name: string): string {
  return `SELECT pg_create_physical_replication_slot('${name}', true)`;
}

async function startReplica(
  server: PlainPostgres,
  { drawn, name, primary }: { drawn: Case; name: Name; primary: PlainPostgres },
): Promise<void> {
  await server.run("pg_basebackup", "-h", primary.home, "-p", `${primary.port}`, "-D", server.data, "-N", "-c", "fast");
  const passwords = join(server.home, "pgpass");
  const login = `user=replicator passfile=${passwords} application_name=${nodeOf(drawn, name)}`;
  const lines = [
    `port = ${server.port}`,
    `unix_socket_directories = '${server.home}'`,
    `primary_conninfo = 'host=127.0.0.1 port=${primary.port} ${login}'`,
    `primary_slot_name = '${slotOf(drawn, name)}'`,
    `recovery_min_apply_delay = '${drawn.isDelayed && name === "db3" ? DELAY_S : 0}s'`,
  ];
  appendFileSync(join(server.data, "postgresql.conf"), `${lines.join("\n")}\n`);
  put(passwords, "*:*:*:replicator:secret\n");
  put(join(server.data, "standby.signal"), "");
  await server.start();
}

function leaveManagersFiles({ home, data }: PlainPostgres, drawn: Case, name: Name): void {
  const isBarred = drawn.isBarred && name === "db3";
  if (drawn.manager === "repmgr")
    return put(join(home, "repmgr.conf"), `data_directory='${data}'\npriority=${isBarred ? 0 : 100}\n`);
  const listed = [FOREIGN_SLOT, ...(drawn.listsMembers ? NAMES.map((each) => slotOf(drawn, each)) : [])];
  const slots = Object.fromEntries(listed.map((slot) => [slot, { type: "physical" }]));
  put(
    join(data, "patroni.dynamic.json"),
    JSON.stringify({ pause: true, [drawn.slotsKey]: slots, ignore_slots: drawn.ignored }),
  );
  const yaml = `name: ${nodeOf(drawn, name)}\npostgresql:\n  data_dir: ${data}\ntags:\n  nofailover: ${isBarred}\n`;
  mkdirSync(join(home, "patroni"));
  put(join(home, "patroni/config.yml"), yaml);
}

export function put(path: string, text: string): void {
  writeFileSync(path, text, { mode: 0o600 });
  chownSync(path, ACCOUNT.uid, ACCOUNT.gid);
}

export function postgresServer(server: PlainPostgres, name: Name): Server {
  const { home, data: dataDirectory, host } = server;
  const sql = async (...statements: string[]) => (await server.sql(...statements)).split("\n").filter(Boolean);
  // Setup writes passwords to the home of the server's account.
  const run: Host["run"] = async (program, args) =>
    program === "getent" && args.join(" ") === `passwd ${ACCOUNT.name}`
      ? { status: 0, stdout: `${ACCOUNT.name}:x:${ACCOUNT.uid}:${ACCOUNT.gid}::${home}:\n`, stderr: "" }
      : host.run(program, args);
  return {
    name,
    home,
    host: { ...host, run },
    dataDirectory,
    sql,
    async commit(id) {
      const [names = ""] = await sql(`INSERT INTO shop.orders VALUES (${id})`, "SHOW synchronous_standby_names");
      return names === "" ? 0 : Number(/(\d+) \(/.exec(names)?.[1] ?? 1);
    },
    delayS: async () =>
      Number(await sql("SELECT setting FROM pg_settings WHERE name = 'recovery_min_apply_delay'")) / 1_000,
  };
}
