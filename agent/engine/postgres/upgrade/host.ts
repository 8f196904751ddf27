/** What the jobs of an upgrade share: running PostgreSQL's programs, and making and ending things of the server's account. */
import { chmodSync, chownSync, existsSync, mkdirSync, readlinkSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Writable } from "node:stream";
import type { ServerConfig } from "../../../config/config.ts";
import { Deadline } from "../../../os/deadline.ts";
import { signal as send, listPids } from "../../../os/processes.ts";
import { formatLastOutput } from "../../../os/programs.ts";
import { until } from "../../../os/wait.ts";
import { runProgram } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { refuse } from "./layout.ts";
import { findPassword } from "../files/password-file.ts";
import type { JobRun } from "#shared/domain/messages.ts";

/** The coordinator ends a job that takes too long for its step. A schema with a million tables takes hours. */
const PROGRAM_TIMEOUT_MS = 24 * 3_600_000;
const KILL_TIMEOUT_MS = 30_000;
/** An operator's shell in one of the directories is left alone. */
const PROGRAMS = /\/(postgres|pg_\w+|initdb|tar)(?: \(deleted\))?$/;

export interface UpgradeHost {
  server: ServerConfig;
  options: PostgresOptions;
  isPrimary: boolean;
  stateDirectory: string;
  configPath: string;
  signal: AbortSignal;
  warn: (text: string) => void;
  /** Called once agent.toml names the other version. The agent must then end. */
  onReconfigured: () => void;
  /** Fetches the primary's `catalogFile`. */
  fetchCatalog: (into: Writable) => Promise<void>;
}

/** Runs a program as the server's account, and returns its output. */
export async function runTool(
  { options, signal }: UpgradeHost,
  [path = "", ...args]: string[],
  { directory = "/", environment = {} }: { directory?: string; environment?: Record<string, string> } = {},
): Promise<string> {
  signal.throwIfAborted();
  const deadline = new Deadline(PROGRAM_TIMEOUT_MS);
  const result = await runProgram({
    path,
    args,
    owner: options,
    environment,
    workingDirectory: directory,
    deadline,
    signal,
  });
  signal.throwIfAborted();
  if (!result.ok) throw new Error(`${path}: ${formatLastOutput(result)}`);
  return result.stdout;
}

export function giveToServer({ options: { runAs } }: UpgradeHost, path: string): void {
  if (runAs) chownSync(path, runAs.uid, runAs.gid);
}

/** Makes a directory for the server's account, and those above it that are missing. */
export function makeOwnDirectory(host: UpgradeHost, path: string, mode = 0o700): void {
  if (existsSync(path)) return;
  makeOwnDirectory(host, dirname(path), 0o755);
  mkdirSync(path, { mode });
  // The agent's umask would keep other accounts out of the directories above.
  chmodSync(path, mode);
  giveToServer(host, path);
}

/** Ends whatever runs in these directories. The servers of `pg_upgrade` outlive it, and it outlives a killed agent. */
export async function killProcessesIn(directories: string[]): Promise<void> {
  const paths = directories.filter((each) => existsSync(each)).map((each) => `${realpathSync(each)}/`);
  const findProgram = (pid: number): string | undefined => {
    try {
      const isInside = paths.some((path) => `${readlinkSync(`/proc/${pid}/cwd`)}/`.startsWith(path));
      return isInside ? PROGRAMS.exec(readlinkSync(`/proc/${pid}/exe`))?.[1] : undefined;
    } catch {
      return undefined;
    }
  };
  const isQuiet = await until({ everyMs: 20, deadline: new Deadline(KILL_TIMEOUT_MS) }, () => {
    const found = listPids().filter((pid) => findProgram(pid) !== undefined);
    // SIGQUIT causes an immediate shutdown, which still frees the shared memory.
    for (const pid of found) send(pid, findProgram(pid) === "postgres" ? "SIGQUIT" : "SIGKILL");
    return found.length === 0;
  });
  if (!isQuiet) throw refuse(`processes in ${directories.join(" or ")} do not end`);
}

export function replicationPassword({
  passwordFile,
  listenHost: host,
  port,
  replicationUser: user,
}: PostgresOptions): string {
  return (passwordFile !== null && findPassword(passwordFile, { host, port, database: "replication", user })) || "";
}

/** Lets PostgreSQL's clients log in as the agent does. */
export function loginVariables({
  socketDirectory,
  port,
  user,
  database,
  passwordFile,
}: PostgresOptions): Record<string, string> {
  const login = {
    PGHOST: socketDirectory,
    PGPORT: String(port),
    PGUSER: user,
    PGDATABASE: database,
    PGAPPNAME: "interrex-upgrade",
  };
  return { ...login, PGCLIENTENCODING: "UTF8", ...(passwordFile !== null && { PGPASSFILE: passwordFile }) };
}

export async function query(host: UpgradeHost, sql: string): Promise<string> {
  const { options } = host;
  return (
    await runTool(host, [join(options.binDirectory, "psql"), "-XAtwc", sql], { environment: loginVariables(options) })
  ).trim();
}

export type UpgradeFindings = Partial<Pick<JobRun, "upgrade" | "detail">>;
