/**
 * Real PostgreSQL clusters for the demo and the tests. Replicas are cold copies of the first member, which initdb leaves
 * cleanly stopped.
 */
import { execFile } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { appendFile, chmod, mkdtemp, realpath, rm, unlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { watchLogs } from "./evidence.ts";
import { makeMembers } from "./members.ts";

const run = promisify(execFile);
const INITDB_TIMEOUT_MS = 60_000;
const COMMAND_TIMEOUT_MS = 20_000;

/** The account that the servers run as. Null means the account of this process. */
export type Account = { uid: number; gid: number } | null;

export interface RealMember {
  name: string;
  host: string;
  port: number;
  dataDirectory: string;
  /** Only the servers' account can access it. */
  socketDirectory: string;
  logFile: string;
}

/** PostgreSQL refuses to run as root, so root runs it as `nobody`. Any other account runs it as itself. */
export async function demoAccount(): Promise<Account> {
  if (process.getuid?.() !== 0) return null;
  const id = async (flag: string) =>
    Number((await run("id", [flag, "nobody"], { timeout: COMMAND_TIMEOUT_MS })).stdout);
  return { uid: await id("-u"), gid: await id("-g") };
}

/** Creates a temporary directory that every account can traverse. */
export async function demoDirectory(prefix: string): Promise<string> {
  const directory = await realpath(await mkdtemp(join(tmpdir(), prefix)));
  await chmod(directory, 0o711);
  watchLogs(directory);
  return directory;
}

export interface ClusterPlan {
  binDirectory: string;
  /** The parent of the members' directories. Every account must be able to traverse it. */
  directory: string;
  members: { name: string; port: number }[];
  account: Account;
  /** Whether the cluster needs a unique system identifier. If so, it is not copied from a template. */
  isOwnSystem?: boolean;
}

/** Makes a cluster of stopped, read-only members with one system identifier, superuser `postgres`. Starts nothing. */
export async function createCluster(plan: ClusterPlan): Promise<RealMember[]> {
  const members = await makeMembers(plan, { logName: "postgres.log", initialise: (first) => initialise(first, plan) });
  for (const member of members) await configure(member);
  return members;
}

async function initialise(member: RealMember, { binDirectory, account }: ClusterPlan): Promise<void> {
  const defaults = ["--encoding=UTF8", "--locale=C", "--username=postgres"];
  const speed = ["--no-sync", "--data-checksums"];
  await run(join(binDirectory, "initdb"), ["-D", member.dataDirectory, "--auth=trust", ...defaults, ...speed], {
    timeout: INITDB_TIMEOUT_MS,
    cwd: dirname(member.dataDirectory),
    ...account,
  });
}

/** Appends the settings of a small server, primary or replica. The last value in the file wins. */
async function configure(member: RealMember): Promise<void> {
  const settings = [
    `listen_addresses = '${member.host}'`,
    `port = ${member.port}`,
    `unix_socket_directories = '${member.socketDirectory}'`,
    "shared_buffers = '16MB'",
    // This must not be lower than during initdb: a standby refuses to start with a lower value than its WAL records.
    "max_connections = 100",
    "wal_level = replica",
    "hot_standby = on",
    "max_wal_senders = 10",
    "wal_keep_size = '256MB'",
    "min_wal_size = '32MB'",
    "max_wal_size = '128MB'",
    "logging_collector = off",
  ];
  await appendFile(join(member.dataDirectory, "postgresql.conf"), `\n${settings.join("\n")}\n`);
  await writeFile(join(member.dataDirectory, "standby.signal"), "", { mode: 0o644 });
}

/** Shared memory that outlives a server which was killed. */
export interface SharedMemory {
  /** Paths under `/dev/shm`. */
  files: string[];
  /** Identifiers of System V segments. */
  segments: number[];
}

const MAX_MAPS_READ = 32;

/** Lists the shared memory of the running server of `dataDirectory`. Call this before the server is killed. */
export function listSharedMemory(dataDirectory: string): SharedMemory {
  const files = new Set<string>();
  // Only the first processes are read: the maps of a thousand sessions take seconds, and list the same files.
  for (const pid of serverProcesses(dataDirectory).slice(0, MAX_MAPS_READ)) {
    for (const [path] of readOrEmpty(`/proc/${pid}/maps`).matchAll(/\/dev\/shm\/PostgreSQL\.\d+/g)) files.add(path);
  }
  // Line 7 of postmaster.pid has the key and the id of the System V segment that guards the data directory.
  const segment = Number(readOrEmpty(join(dataDirectory, "postmaster.pid")).split("\n")[6]?.trim().split(/\s+/)[1]);
  return { files: [...files], segments: Number.isInteger(segment) ? [segment] : [] };
}

/** Removes the shared memory that killed servers have left. What is gone already is ignored. */
export async function removeSharedMemory({ files, segments }: SharedMemory): Promise<void> {
  for (const file of files) await unlink(file).catch(ignoreMissing);
  for (const segment of segments.filter(hasSegment)) {
    await run("ipcrm", ["-m", String(segment)], { timeout: COMMAND_TIMEOUT_MS }).catch((error: unknown) => {
      // Another run may have removed the same segment meanwhile.
      if (hasSegment(segment)) throw error;
    });
  }
}

export function hasSegment(id: number): boolean {
  return new RegExp(`^\\s*-?\\d+\\s+${id}\\s`, "m").test(readFileSync("/proc/sysvipc/shm", "utf8"));
}

/** Removes a cluster's directory. Throws if a server is still running in it. */
export async function removeDirectory(directory: string): Promise<void> {
  const homes = readdirSync(directory).map((name) => join(directory, name, "data"));
  const busy = homes.find((home) => existsSync(home) && serverProcesses(home).length > 0);
  if (busy) throw new Error(`${busy}: a server still runs there: end it first`);
  await rm(directory, { recursive: true, force: true, maxRetries: 3 });
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}

function ignoreMissing(error: NodeJS.ErrnoException): void {
  if (error.code !== "ENOENT") throw error;
}
