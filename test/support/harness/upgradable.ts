/** A dataservice of PostgreSQL that `upgrade to` can take to a newer major version, with data of every kind. */
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parse } from "smol-toml";
import { signal } from "../../../agent/os/processes.ts";
import { POSTGRES_VARIABLE } from "./binaries.ts";
import type { RealCluster, StartOptions } from "./cluster.ts";
import type { RealHost } from "./host.ts";
import { runToEnd } from "./rex.ts";
import { withSession } from "./session.ts";
import type { Stage } from "./stage.ts";
import { hasUpgradeVersions, NEW, OLD } from "./upgrade-versions.ts";

/** As in the agent's unit. */
const RESTART_MS = 500;
const ANY_PASSWORD = "*:*:*:*:unused\n";
const SQL_MS = 600_000;

const DATA = `
  create extension pg_trgm;
  create role clerk login password 'Wasser-und-Brot';
  create table orders (id int primary key, note text);
  insert into orders select n, repeat(md5(n::text), 1 + n % 200) from generate_series(1, 5000) n;
  create index on orders using gin (note gin_trgm_ops) where id < 200;
  delete from orders where id % 7 = 0;
  create table parts (n int, at date) partition by hash (n);
  create table part0 partition of parts for values with (modulus 2, remainder 0);
  create table part1 partition of parts for values with (modulus 2, remainder 1);
  insert into parts select n, date '2020-01-01' + n from generate_series(1, 1000) n;
  create materialized view totals as select count(*) from orders;
  create unlogged table scratch (n int primary key);
  insert into scratch values (1);
  create sequence numbers; select nextval('numbers');
  select lo_from_bytea(7000, convert_to(repeat('large', 10000), 'UTF8'))`;

const TABLES = `select oid::regclass::text as name from pg_class
  where relkind in ('r', 'm') and relpersistence = 'p' and relnamespace = 'public'::regnamespace order by 1`;

export async function sql<Row extends object = Record<string, unknown>>(port: number, text: string): Promise<Row[]> {
  return withSession({ port, deadlineMs: SQL_MS }, async (client) => (await client.query<Row>(text)).rows);
}

/** The checksum of each table, and of the large objects. */
export async function fingerprint(port: number): Promise<Record<string, unknown>> {
  const names = [...(await sql<{ name: string }>(port, TABLES)).map(({ name }) => name), "pg_largeobject"];
  const sums = names.map(
    (name) => `select '${name}' as name, count(*) || ' ' || coalesce(sum(hashtext(t::text)), 0) as sum from ${name} t`,
  );
  return Object.fromEntries((await sql(port, sums.join(" union all "))).map(({ name, sum }) => [name, sum]));
}

/** Returns what `pg_amcheck` has found. The extension must have been made on the primary. */
export async function checkIntegrity(port: number): Promise<string> {
  const args = ["-h", "127.0.0.1", "-p", String(port), "-U", "postgres", "--heapallindexed", "postgres"];
  const { status, stdout, stderr } = await runToEnd(join(NEW.binDirectory, "pg_amcheck"), args);
  return status === 0 ? stdout : `${status}: ${stdout}${stderr}`;
}

/** The processes that work in this host's directory, and whose command line matches. */
export function findProcesses(host: RealHost, pattern = /./): number[] {
  const matches = (pid: string): boolean => {
    try {
      const isInside = readlinkSync(`/proc/${pid}/cwd`).startsWith(
        `${dirname(host.plan.server!.member.dataDirectory)}/`,
      );
      return isInside && pattern.test(readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " "));
    } catch {
      return false;
    }
  };
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name) && matches(name))
    .map(Number);
}

/** Also kills `pg_upgrade` and its servers. */
export async function crashHost(cluster: RealCluster, name: string): Promise<void> {
  const host = cluster.host(name);
  await host.crash();
  for (const pid of findProcesses(host)) signal(pid, "SIGKILL");
}

/** Returns the options for such a dataservice. Must be called before the stage has made any server. */
export async function prepareUpgrade(stage: Stage): Promise<Required<Pick<StartOptions, "binDirectoryOf" | "server">>> {
  if (!hasUpgradeVersions()) throw new Error("two major versions of PostgreSQL are needed: run `sudo .ci/install`");
  process.env[POSTGRES_VARIABLE] = OLD.binDirectory;
  const { account } = await stage.pristine();
  // The agent looks for the new programs beside the old ones.
  const versions = join(stage.tempdir, "postgresql");
  mkdirSync(versions, { recursive: true });
  chmodSync(versions, 0o755);
  for (const { major, binDirectory } of [OLD, NEW])
    if (!existsSync(join(versions, `${major}`))) symlinkSync(dirname(binDirectory), join(versions, `${major}`));
  const passwords = join(stage.tempdir, "pgpass");
  writeFileSync(passwords, ANY_PASSWORD, { mode: 0o600 });
  if (account) chownSync(passwords, account.uid, account.gid);
  return { binDirectoryOf: () => join(versions, `${OLD.major}`, "bin"), server: { password_file: passwords } };
}

/** Starts agents again that have ended, unless their host is in `down`, until `stop` is called or the cluster ends. */
export function superviseAgents(cluster: RealCluster): { down: Set<string>; stop: () => Promise<void> } {
  const [down, ended] = [new Set<string>(), new AbortController()];
  const stopped = AbortSignal.any([ended.signal, cluster.ended]);
  const supervisors = [...cluster.hosts.values()].map((host) => supervise(host, down, stopped));
  const stop = async (): Promise<void> => {
    ended.abort();
    await Promise.all(supervisors);
  };
  return { down, stop };
}

export async function startUpgradable(stage: Stage, options: StartOptions = {}) {
  const passwords = join(stage.tempdir, "passwords");
  writeFileSync(passwords, ANY_PASSWORD, { mode: 0o600 });
  const connector = { keep_sessions: "true", password_file: JSON.stringify(passwords) };
  const cluster = await stage.cluster({
    ...(await prepareUpgrade(stage)),
    readOnlyFallback: true,
    connector,
    ...options,
  });
  await cluster.untilOnline();
  await sql(cluster.connectorPort, DATA);
  return { cluster, ...superviseAgents(cluster) };
}

/** Does a service manager's job, and follows the agent to its other data directory. */
async function supervise(host: RealHost, down: ReadonlySet<string>, ended: AbortSignal): Promise<void> {
  for (; !ended.aborted; await pause(10)) {
    const { server } = host.plan;
    if (!server || host.isAgentRunning) continue;
    const config = parse(readFileSync(host.configPath, "utf8")) as { server: { data_directory: string } };
    server.member = { ...server.member, dataDirectory: config.server.data_directory };
    await pause(RESTART_MS);
    if (!ended.aborted && !down.has(host.name)) await host.startAgent();
  }
}
