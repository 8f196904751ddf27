/** Starts the server, read-only, as a process that outlives the agent. */
import type { TaskContext } from "../../driver.ts";
import { chownSync, fstatSync, mkdirSync, readSync } from "node:fs";
import { extname, join, resolve } from "node:path";
import { Deadline } from "../../../os/deadline.ts";
import { commandAs } from "../../../os/account.ts";
import { DiskProgress } from "../../../os/disks.ts";
import { tryFindServerProcess, serverProcesses } from "../../../os/processes.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import { listListeningSockets } from "../../../os/sockets.ts";
import { isServerError, type ServerConnection } from "../connection/connection.ts";
import { type BinlogOptions, getSocketPath } from "../options.ts";
import { readDefaults } from "./defaults.ts";
import { until } from "../../../os/wait.ts";
import { runForOutput, startProcess } from "../../../os/programs.ts";
import { openFile } from "#shared/io/write-file.ts";

const POLL_EVERY_MS = 10;
const LOG_TAIL_BYTES = 4_000;
const DEFAULTS_MS = 2_000;
const REPORTED_LINES = 3;
const ROW_EVENT_OPTION = "binlog-row-event-max-size";
/**
 * The maximum size of a row event. A synchronous replica syncs its relay log after each event. This size means 4 syncs
 * for each MB that a statement changes, and the engines' default of 8 kB means 130.
 */
const ROW_EVENT_BYTES = 262_144;

/** The server's executable, and the arguments of every start apart from its paths and port. */
export interface Program {
  name: string;
  args: readonly string[];
  /** Arguments that depend on the server's files. */
  moreArgs?: (options: BinlogOptions, deadline: Deadline) => Promise<string[]>;
  /** Corrects anything that would override the arguments. Throws a Refusal. */
  beforeStart?: (dataDirectory: string) => void;
  /** Removes the cause of a failed start, if it can. Returns whether another attempt is worthwhile. */
  repair?: (dataDirectory: string, failure: string) => Promise<boolean>;
}

export function formatArguments(settings: Readonly<Record<string, string>>): string[] {
  return Object.entries(settings).map(([name, value]) => `--${name}=${value}`);
}

export interface StartContext extends TaskContext {
  options: BinlogOptions;
  connection: ServerConnection;
  /** Called when the server's process exits, even long after the start. */
  onExit: () => void;
}

/**
 * Resolves when the server responds. The deadline is extended while crash recovery makes progress. Rejects with a
 * Refusal. Spec: OPEN-7
 */
export async function startServer(context: StartContext, program: Program): Promise<void> {
  const { dataDirectory, log } = context.options;
  try {
    await startOnce(context, program);
  } catch (error) {
    const hasExited = error instanceof Refusal && error.code === "exited";
    // If the repair fails too, the server's own error says more.
    if (!hasExited || !(await program.repair?.(dataDirectory, error.message).catch(() => false))) throw error;
    log.warn({ failure: error.message }, "the cause of a failed start was removed");
    context.deadline.restart();
    await startOnce(context, program);
  }
}

async function startOnce(context: StartContext, program: Program): Promise<void> {
  const { options, deadline, signal } = context;
  const isGone = () => serverProcesses(options.dataDirectory).length === 0;
  const awaitRunning = () => waitUntilResponding(context, () => (isGone() ? "the server's process ended" : null));
  if (!isGone()) return awaitRunning();
  const extraArgs = [
    ...((await program.moreArgs?.(options, deadline)) ?? []),
    ...(await rowEventSize(options, program)),
  ];
  // There must be no `await` between here and the spawn. A fence in that gap would find no process, and the server
  // would then start in spite of it.
  if (!isGone()) return awaitRunning();
  assertNotCancelled({ signal });
  program.beforeStart?.(options.dataDirectory);
  using log = openFile(options.isJournal === true ? "/dev/null" : options.logFile, "a+", 0o600);
  const beforeBytes = fstatSync(log.fd).size;
  const child = spawnServer(options, { ...program, args: [...program.args, ...extraArgs] }, log.fd);
  const childState: { end: string | null } = { end: null };
  const ended = (how: string) => {
    childState.end = how;
    context.onExit();
  };
  child.once("exit", (status, name) => ended(name ?? `exit status ${status}`));
  child.once("error", (error) => ended(error.message));
  child.unref();
  await waitUntilResponding(context, () => childState.end).catch(async (error: unknown) => {
    if (childState.end === null) throw error;
    const output =
      options.isJournal === true ? await readJournalErrors(child.pid) : readLastErrors(log.fd, beforeBytes);
    const detail = output.includes("[ERROR]") ? output : (await readErrorLogFile(options, program)) || output;
    throw new Refusal("exited", `${childState.end}: ${detail}`);
  });
}

/**
 * Makes row events larger, because a synchronous replica syncs its relay log after each event while all commits wait. A
 * value in the option files is kept.
 */
async function rowEventSize(options: BinlogOptions, { name }: Program): Promise<string[]> {
  const defaults = await readDefaults(options, new Deadline(DEFAULTS_MS), name).catch(() => null);
  return defaults === null || defaults.has(ROW_EVENT_OPTION) ? [] : [`--${ROW_EVENT_OPTION}=${ROW_EVENT_BYTES}`];
}

/**
 * The server runs in its own process session, so that whatever ends the agent does not end the database. Spec: FENCE-5
 */
function spawnServer(options: BinlogOptions, program: Program, log: number) {
  const { dataDirectory, binDirectory, socketDirectory, port, configFile, runAs } = options;
  makeSocketDirectory(options);
  const command = commandAs(runAs, {
    path: join(binDirectory, program.name),
    args: [
      // The server requires `--defaults-file` to be the first argument.
      ...(configFile === null ? [] : [`--defaults-file=${configFile}`]),
      `--datadir=${dataDirectory}`,
      `--socket=${getSocketPath(options)}`,
      `--pid-file=${join(socketDirectory, "mysqld.pid")}`,
      `--port=${port}`,
      ...program.args,
    ],
    defaultEnv: {},
    fileEnv: {},
    forcedEnv: {},
  });
  const { env } = command;
  // `systemd-cat` connects the output to the journal and then executes the server, so the process id stays the same.
  const journal = options.isJournal === true ? ["systemd-cat", `--identifier=${program.name}`] : [];
  const [file = "", ...args] = [...journal, command.file, ...command.args];
  // A fence finds the server's process by its working directory, so that must be the data directory from the first
  // moment.
  return startProcess({ file, args, env }, { cwd: dataDirectory, stdio: ["ignore", log, log], rank: "server" });
}

/** `/run` is empty after a reboot, and the package's service, which would create the directory, may not run. */
function makeSocketDirectory({ socketDirectory, runAs }: BinlogOptions): void {
  if (mkdirSync(socketDirectory, { recursive: true }) === undefined || runAs === null) return;
  chownSync(socketDirectory, runAs.uid, runAs.gid);
}

/** Waits until the server responds. Its socket appears only after it has read its own log. */
async function waitUntilResponding(
  { options, connection, deadline, signal }: StartContext,
  ended: () => string | null,
): Promise<void> {
  // A server that listens has finished recovery. If it then does not respond, its disk activity for other clients does
  // not count as progress.
  const recovery = new DiskProgress(() => {
    const pid = tryFindServerProcess(options.dataDirectory);
    return pid === null || listListeningSockets(pid).length > 0 ? [] : [pid];
  });
  await until({ everyMs: POLL_EVERY_MS }, async () => {
    const end = ended();
    if (end !== null) throw new Refusal("exited", end);
    assertNotCancelled({ signal });
    try {
      await connection.query("SELECT 1", deadline.remainingMs);
      return true;
    } catch (error) {
      if (recovery.hasAdvanced()) deadline.restart();
      if (deadline.isExpired) throw new Refusal("not-ready", `the server does not answer: ${(error as Error).message}`);
      // The server has started, but refuses the agent's login.
      if (isServerError(error)) throw error;
      return false;
    }
  });
  deadline.restart();
}

/** Returns the last errors from the server's `log_error` file, or "" if there is no such file. */
async function readErrorLogFile(options: BinlogOptions, program: Program): Promise<string> {
  try {
    const configured = (await readDefaults(options, new Deadline(DEFAULTS_MS), program.name)).get("log-error") ?? "";
    const path = resolve(options.dataDirectory, extname(configured) === "" ? `${configured}.err` : configured);
    using log = openFile(path, "r");
    return `${readLastErrors(log.fd, 0)} (${path})`;
  } catch {
    return "";
  }
}

/** The server's errors before it ended, or its last lines where it logged no error. */
function readLastErrors(log: number, fromByte: number): string {
  const sizeBytes = fstatSync(log).size;
  const startByte = Math.max(fromByte, sizeBytes - LOG_TAIL_BYTES);
  const buffer = Buffer.alloc(sizeBytes - startByte);
  readSync(log, buffer, 0, buffer.length, startByte);
  return selectErrorLines(buffer.toString("utf8"));
}

/** Like `readLastErrors`, but from the journal. Returns "" if the journal cannot be read. */
async function readJournalErrors(pid: number | undefined): Promise<string> {
  const journalctl = (...args: string[]) => runForOutput({ file: "journalctl", args }, { timeoutMs: DEFAULTS_MS });
  try {
    await journalctl("--sync");
    return selectErrorLines(await journalctl("--boot", "--lines=40", "--output=cat", `_PID=${pid}`));
  } catch {
    return "";
  }
}

/** Quotes the newest start's first error too, because the last ones usually only say what has failed as a result. */
function selectErrorLines(text: string): string {
  const all = text.trim().split("\n");
  const startAt = all.findLastIndex((line) => / as process \d/.test(line));
  const lines = all.slice(Math.max(0, startAt));
  const [first, ...later] = lines.filter((line) => line.includes("[ERROR]"));
  return (first === undefined ? lines.slice(-REPORTED_LINES) : [first, ...later.slice(-REPORTED_LINES)]).join(" | ");
}
