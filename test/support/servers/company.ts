/**
 * PostgreSQL as a company would run it from Debian's packages: configuration in /etc/postgresql, `peer` authentication
 * for `postgres`, SCRAM and TLS between hosts, replicas made by `pg_basebackup -R` with a slot each, WAL archiving, a
 * backup, and a logical subscriber. Interrex has set up none of it.
 */
import { execFileSync } from "node:child_process";
import { chmodSync, chownSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { runToEnd } from "../harness/rex.ts";
import { notYet, until } from "../harness/until.ts";
import { STRANGER } from "../../unit/agent/certificates.ts";
import { BIN, PackagedServer } from "../../servers/postgres/packaged.ts";

export const PASSWORD = "Wasser & Brot, 'täglich'";
const QUOTED = `'${PASSWORD.replaceAll("'", "''")}'`;
const COMMAND_MS = 60_000;
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };

export interface Company {
  directory: string;
  archive: string;
  backup: string;
  /** The password file with which a server logs in when it becomes a replica. */
  passwords: string;
  /** The first is the primary, the others stream from it. */
  members: PackagedServer[];
  subscriber: PackagedServer;
}

/** Runs a program as `postgres`. If it fails, rejects with the program's output. */
export async function asPostgres(program: string, ...args: string[]): Promise<string> {
  // libpq looks for certificates in the home directory.
  const home = ["env", "-C", "/", "HOME=/var/lib/postgresql"];
  const account = ["--reuid=postgres", "--regid=postgres", "--init-groups", ...home, program];
  const { status, stdout, stderr } = await runToEnd("setpriv", [...account, ...args], { timeoutMs: COMMAND_MS });
  if (status !== 0) throw new Error(`${program} ${args.join(" ")}: ${stderr || stdout}`);
  return stdout.trim();
}

/** Sets up the company's servers in `directory`. All of them are running when this returns. */
export async function createCompany(directory: string, size: number): Promise<Company> {
  const [archive, backup] = [join(directory, "archive"), join(directory, "backup")];
  for (const folder of [archive, backup]) makeForPostgres(folder);
  const passwords = join(directory, "passwords");
  writeFileSync(passwords, `*:*:*:replicator:${PASSWORD}\n`, { mode: 0o600 });
  ownByPostgres(passwords);
  const [primary, subscriber, ...replicas] = await Promise.all(
    Array.from({ length: size + 1 }, () => PackagedServer.make(buildSettings(archive))),
  );
  if (!primary || !subscriber) throw new Error("a company has at least one server");
  const members = [primary, ...replicas];
  for (const server of [subscriber, ...members]) configureAccess(server);
  for (const server of [subscriber, primary]) server.startAsPackaged();
  primary.ask(`CREATE ROLE replicator REPLICATION LOGIN PASSWORD ${QUOTED}`);
  primary.ask(`CREATE ROLE app LOGIN PASSWORD ${QUOTED}`);
  primary.ask("CREATE DATABASE shop OWNER app");
  for (const replica of replicas) await createReplica(primary, replica);
  for (const replica of replicas) replica.startAsPackaged();
  await until("the replicas stream", POLL_LIMITS, () => {
    const count = primary.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'");
    return Number(count) === replicas.length || notYet(`${count} do`);
  });
  return { directory, archive, backup, passwords, members, subscriber };
}

/** The lines of pg_hba.conf: Debian's own rules for the socket, and from other hosts only TLS with a password. */
const LOGINS = [
  "local all postgres peer",
  "local all all peer",
  "hostssl all all 127.0.0.1/32 scram-sha-256",
  "hostssl replication replicator 127.0.0.1/32 scram-sha-256",
];

function buildSettings(archive: string): string[] {
  return [
    "listen_addresses = '127.0.0.1'",
    "wal_level = logical",
    "archive_mode = on",
    `archive_command = 'test ! -f ${archive}/%f && cp %p ${archive}/%f'`,
    "ssl = on",
  ];
}

/**
 * Configures authentication and TLS. The key belongs to root, and the group `ssl-cert` may read it, as in
 * /etc/ssl/private.
 */
function configureAccess(server: PackagedServer): void {
  const [certificate, key] = ["server.crt", "server.key"].map((name) => join(server.configuration, name)) as [
    string,
    string,
  ];
  writeFileSync(join(server.configuration, "pg_hba.conf"), `${LOGINS.join("\n")}\n`);
  writeFileSync(certificate, STRANGER.cert);
  writeFileSync(key, STRANGER.key);
  chownSync(key, 0, lookUpId("group", "ssl-cert"));
  chmodSync(key, 0o640);
  server.configure(`ssl_cert_file = '${certificate}'`, `ssl_key_file = '${key}'`);
}

/**
 * Creates a replica as the PostgreSQL manual describes: a base backup with its own slot, and the settings that
 * `pg_basebackup -R` writes.
 */
async function createReplica(primary: PackagedServer, { dataDirectory, name }: PackagedServer): Promise<void> {
  rmSync(dataDirectory, { recursive: true });
  await baseBackup(primary, dataDirectory, "-R", "-C", "-S", name.replaceAll("-", "_"));
}

export async function baseBackup({ port }: PackagedServer, to: string, ...args: string[]): Promise<void> {
  const from = `host=127.0.0.1 port=${port} user=replicator password='${PASSWORD.replaceAll(/(['\\])/g, "\\$1")}'`;
  await asPostgres(join(BIN, "pg_basebackup"), "-d", from, "-D", to, "-c", "fast", "-X", "stream", ...args);
}

/** Runs a query in the company's database `shop`. */
export function queryShop({ port }: PackagedServer, sql: string): Promise<string> {
  return asPostgres("psql", "-p", String(port), "-XAtqc", sql, "shop");
}

/** Subscribes the subscriber to one table of `shop`. */
export async function subscribe({ members: [primary], subscriber }: Company): Promise<void> {
  if (!primary) return;
  await queryShop(primary, "CREATE TABLE orders (n int PRIMARY KEY); CREATE PUBLICATION orders FOR TABLE orders");
  primary.ask("CREATE ROLE subscriber REPLICATION LOGIN PASSWORD 'subscriber'");
  primary.ask("GRANT pg_read_all_data TO subscriber");
  subscriber.ask("CREATE TABLE orders (n int PRIMARY KEY)");
  const from = `host=127.0.0.1 port=${primary.port} dbname=shop user=subscriber password=subscriber`;
  subscriber.ask(`CREATE SUBSCRIPTION orders CONNECTION '${from}' PUBLICATION orders`);
}

/**
 * Restores a server from the backup and the WAL archive, up to the latest point, and starts it. The caller removes it.
 */
export async function restore({ archive, backup }: Company): Promise<PackagedServer> {
  const restored = await PackagedServer.make([`restore_command = 'cp ${archive}/%f %p'`]);
  rmSync(restored.dataDirectory, { recursive: true });
  await asPostgres("cp", "-a", backup, restored.dataDirectory);
  // A backup of a primary that an agent manages contains this file. With it, the server would wait for more WAL
  // forever.
  rmSync(join(restored.dataDirectory, "standby.signal"));
  await asPostgres("touch", join(restored.dataDirectory, "recovery.signal"));
  restored.startAsPackaged();
  return restored;
}

function makeForPostgres(folder: string): void {
  mkdirSync(folder, { mode: 0o700 });
  ownByPostgres(folder);
}

function ownByPostgres(path: string): void {
  chownSync(path, lookUpId("passwd", "postgres"), lookUpId("group", "postgres"));
}

function lookUpId(list: "passwd" | "group", name: string): number {
  return Number(execFileSync("getent", [list, name], { encoding: "utf8", timeout: COMMAND_MS }).split(":")[2]);
}
