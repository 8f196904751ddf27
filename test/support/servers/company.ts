/**
 * PostgreSQL as a company runs it from Debian's packages: configuration in /etc/postgresql, `postgres` by `peer`, SCRAM and TLS
 * between hosts, replicas made by `pg_basebackup -R` with a slot each, the log archived, a backup, and a logical subscriber.
 * Nothing here is of our making.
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
  /** What a server logs in by when it becomes a replica. */
  passwords: string;
  /** The first is the primary, the others stream from it. */
  members: PackagedServer[];
  subscriber: PackagedServer;
}

/** Runs a program as `postgres`; rejects with its own words when it fails. */
export async function asPostgres(program: string, ...words: string[]): Promise<string> {
  // libpq looks for certificates at home.
  const home = ["env", "-C", "/", "HOME=/var/lib/postgresql"];
  const account = ["--reuid=postgres", "--regid=postgres", "--init-groups", ...home, program];
  const { status, stdout, stderr } = await runToEnd("setpriv", [...account, ...words], { timeoutMs: COMMAND_MS });
  if (status !== 0) throw new Error(`${program} ${words.join(" ")}: ${stderr || stdout}`);
  return stdout.trim();
}

/** Founds the company in `directory`; all its servers serve when this returns. */
export async function foundCompany(directory: string, size: number): Promise<Company> {
  const [archive, backup] = [join(directory, "archive"), join(directory, "backup")];
  for (const folder of [archive, backup]) makeForPostgres(folder);
  const passwords = join(directory, "passwords");
  writeFileSync(passwords, `*:*:*:replicator:${PASSWORD}\n`, { mode: 0o600 });
  ownByPostgres(passwords);
  const [primary, subscriber, ...replicas] = await Promise.all(
    Array.from({ length: size + 1 }, () => PackagedServer.make(settingsOf(archive))),
  );
  if (!primary || !subscriber) throw new Error("a company has at least one server");
  const members = [primary, ...replicas];
  for (const server of [subscriber, ...members]) letIn(server);
  for (const server of [subscriber, primary]) server.startAsPackaged();
  primary.ask(`CREATE ROLE replicator REPLICATION LOGIN PASSWORD ${QUOTED}`);
  primary.ask(`CREATE ROLE app LOGIN PASSWORD ${QUOTED}`);
  primary.ask("CREATE DATABASE shop OWNER app");
  for (const replica of replicas) await copy(primary, replica);
  for (const replica of replicas) replica.startAsPackaged();
  await until("the replicas stream", POLL_LIMITS, () => {
    const count = primary.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'");
    return Number(count) === replicas.length || notYet(`${count} do`);
  });
  return { directory, archive, backup, passwords, members, subscriber };
}

/** Debian's own rules for the socket; from other hosts only with TLS and a password. */
const LOGINS = [
  "local all postgres peer",
  "local all all peer",
  "hostssl all all 127.0.0.1/32 scram-sha-256",
  "hostssl replication replicator 127.0.0.1/32 scram-sha-256",
];

function settingsOf(archive: string): string[] {
  return [
    "listen_addresses = '127.0.0.1'",
    "wal_level = logical",
    "archive_mode = on",
    `archive_command = 'test ! -f ${archive}/%f && cp %p ${archive}/%f'`,
    "ssl = on",
  ];
}

/** Who may come in. The key belongs to root, and the group `ssl-cert` may read it, as in /etc/ssl/private. */
function letIn(server: PackagedServer): void {
  const [certificate, key] = ["server.crt", "server.key"].map((name) => join(server.configuration, name)) as [
    string,
    string,
  ];
  writeFileSync(join(server.configuration, "pg_hba.conf"), `${LOGINS.join("\n")}\n`);
  writeFileSync(certificate, STRANGER.cert);
  writeFileSync(key, STRANGER.key);
  chownSync(key, 0, idOf("group", "ssl-cert"));
  chmodSync(key, 0o640);
  server.configure(`ssl_cert_file = '${certificate}'`, `ssl_key_file = '${key}'`);
}

/** A replica as the manual says: a base backup with its own slot, and the words that pg_basebackup leaves. */
async function copy(primary: PackagedServer, { dataDirectory, name }: PackagedServer): Promise<void> {
  rmSync(dataDirectory, { recursive: true });
  await baseBackup(primary, dataDirectory, "-R", "-C", "-S", name.replaceAll("-", "_"));
}

export async function baseBackup({ port }: PackagedServer, to: string, ...words: string[]): Promise<void> {
  const from = `host=127.0.0.1 port=${port} user=replicator password='${PASSWORD.replaceAll(/(['\\])/g, "\\$1")}'`;
  await asPostgres(join(BIN, "pg_basebackup"), "-d", from, "-D", to, "-c", "fast", "-X", "stream", ...words);
}

/** Asks in the company's own database. */
export function askShop({ port }: PackagedServer, sql: string): Promise<string> {
  return asPostgres("psql", "-p", String(port), "-XAtqc", sql, "shop");
}

/** Has the subscriber follow one table of the shop. */
export async function subscribe({ members: [primary], subscriber }: Company): Promise<void> {
  if (!primary) return;
  await askShop(primary, "CREATE TABLE orders (n int PRIMARY KEY); CREATE PUBLICATION orders FOR TABLE orders");
  primary.ask("CREATE ROLE subscriber REPLICATION LOGIN PASSWORD 'subscriber'");
  primary.ask("GRANT pg_read_all_data TO subscriber");
  subscriber.ask("CREATE TABLE orders (n int PRIMARY KEY)");
  const from = `host=127.0.0.1 port=${primary.port} dbname=shop user=subscriber password=subscriber`;
  subscriber.ask(`CREATE SUBSCRIPTION orders CONNECTION '${from}' PUBLICATION orders`);
}

/** Makes a server of the backup and the archive, as of the latest moment, and starts it. The caller removes it. */
export async function restore({ archive, backup }: Company): Promise<PackagedServer> {
  const restored = await PackagedServer.make([`restore_command = 'cp ${archive}/%f %p'`]);
  rmSync(restored.dataDirectory, { recursive: true });
  await asPostgres("cp", "-a", backup, restored.dataDirectory);
  // The backup of a primary that an agent looks after has it, and a server would wait for more log for ever.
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
  chownSync(path, idOf("passwd", "postgres"), idOf("group", "postgres"));
}

function idOf(list: "passwd" | "group", name: string): number {
  return Number(execFileSync("getent", [list, name], { encoding: "utf8", timeout: COMMAND_MS }).split(":")[2]);
}
