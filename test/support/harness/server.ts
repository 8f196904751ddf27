/** One database server without its agent: started and stopped as an operator would. */
import { spawn } from "node:child_process";
import { closeSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { findRunningPostmaster, readLockFile } from "../../../agent/engine/postgres/host/postmaster.ts";
import { processState, serverProcesses } from "../../../agent/os/processes.ts";
import type { Database } from "./database.ts";
import type { Account, RealMember } from "./postgres.ts";
import { notYet, until } from "./until.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const START_MS = 30_000;
const STOP_MS = 30_000;
const POLL_EVERY_MS = 10;
/** A test probes once where an agent would retry, so the probe must not time out on a busy machine. */
export const PROBE_TIMEOUT_MS = 20_000;
/** How many lines of a server's log an error quotes. */
const QUOTED_LOG_LINES = 3;

/** The binaries, and the account that runs them. */
export interface ServerSoftware {
  binDirectory: string;
  account: Account;
}

/** How a server is stopped, in the terms of `pg_ctl`. */
export type StopMode = "smart" | "fast" | "immediate";
const STOP_SIGNALS = { smart: "SIGTERM", fast: "SIGINT", immediate: "SIGQUIT" } as const;

/** An engine for the member's server; the caller must close it. */
export function createPostgresEngine(
  member: RealMember,
  { binDirectory, account }: ServerSoftware,
  probeTimeoutMs = PROBE_TIMEOUT_MS,
): Engine {
  return postgresEngine({
    dataDirectory: member.dataDirectory,
    binDirectory,
    socketDirectory: member.socketDirectory,
    listenHost: member.host,
    port: member.port,
    user: "postgres",
    database: "postgres",
    replicationUser: "postgres",
    passwordFile: null,
    applicationName: member.name,
    runAs: account,
    probeTimeoutMs,
    logFile: member.logFile,
    log: pino({ level: "silent" }),
  });
}

/** Starts servers read-only, as an agent would. Until a dataservice is bootstrapped, its agents start no server. */
export async function startReadOnly(
  members: readonly RealMember[],
  software: ServerSoftware & { database?: Pick<Database, "engineOf"> },
): Promise<void> {
  await Promise.all(
    members.map(async (member) => {
      const engine = (software.database?.engineOf ?? createPostgresEngine)(member, software);
      const outcome = await engine.start(START_MS);
      await engine.close();
      if (!outcome.ok)
        throw new Error(`the server of ${member.name} does not start (${outcome.code}): ${outcome.detail}`);
    }),
  );
}

/**
 * Starts a server and waits until it is ready. It is read-only if `standby.signal` is in its data directory, and
 * otherwise writable.
 */
export async function launchServer(member: RealMember, software: ServerSoftware): Promise<void> {
  const { binDirectory, account } = software;
  await untilReaped(member);
  const log = openSync(member.logFile, "a", 0o600);
  const child = spawn(
    join(binDirectory, "postgres"),
    ["-D", member.dataDirectory, "-p", String(member.port), "-k", member.socketDirectory],
    { cwd: member.dataDirectory, detached: true, stdio: ["ignore", log, log], ...account },
  );
  closeSync(log);
  let failure: string | null = null;
  child.once("error", ({ message }) => (failure = message));
  child.once("exit", (code, signal) => (failure = signal ?? `exit status ${code}`));
  child.unref();
  await until(`the server of ${member.name}`, { deadlineMs: START_MS, everyMs: POLL_EVERY_MS }, () => {
    if (failure !== null)
      throw new Error(`the server of ${member.name} does not start (${failure}): ${lastOutput(member.logFile)}`);
    const status = findRunningPostmaster(member.dataDirectory)?.status;
    return status === "ready" || notYet(`its lock file says '${status ?? ""}'`);
  });
}

function lastOutput(path: string): string {
  return readFileSync(path, "utf8").trimEnd().split("\n").slice(-QUOTED_LOG_LINES).join(" | ");
}

/**
 * PostgreSQL treats the previous postmaster as running until that zombie's parent, which may be this process, has
 * reaped it.
 */
function untilReaped({ name, dataDirectory }: RealMember): Promise<true> {
  return until(`the end of the server of ${name}`, { deadlineMs: STOP_MS, everyMs: POLL_EVERY_MS }, () => {
    const lock = readLockFile(dataDirectory);
    return lock === null || processState(lock.pid) !== "Z" || notYet(`${lock.pid} is not reaped`);
  });
}

/** Stops a server, and waits until all its processes have exited. The server may be stopped already. */
export async function stopServer({ name, dataDirectory }: RealMember, mode: StopMode): Promise<void> {
  const postmaster = findRunningPostmaster(dataDirectory);
  if (postmaster) process.kill(postmaster.pid, STOP_SIGNALS[mode]);
  await until(`the end of the server of ${name}`, { deadlineMs: STOP_MS, everyMs: POLL_EVERY_MS }, () => {
    const pids = serverProcesses(dataDirectory);
    return pids.length === 0 || notYet(`processes ${pids.join(", ")} are still there`);
  });
}
