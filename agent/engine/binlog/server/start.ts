/** Starts the server, read-only, as a process that outlives the agent. */
import type { Task } from "../../driver.ts";
import { chownSync, closeSync, fstatSync, mkdirSync, openSync, readSync } from "node:fs";
import { extname, join, resolve } from "node:path";
import { Deadline } from "../../../os/deadline.ts";
import { commandAs } from "../../../os/account.ts";
import { DiskProgress } from "../../../os/disks.ts";
import { processSeen, serverProcesses } from "../../../os/processes.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import { listeningSocketsOf } from "../../../os/sockets.ts";
import { isServerRefusal, type ServerConnection } from "../connection/connection.ts";
import { type BinlogOptions, socketPathOf } from "../options.ts";
import { readDefaults } from "./defaults.ts";
import { until } from "../../../os/wait.ts";
import { outputOf, startProcess } from "../../../os/programs.ts";

const POLL_EVERY_MS = 10;
const LOG_TAIL_BYTES = 4_000;
const DEFAULTS_MS = 2_000;
const TOLD_LINES = 3;
const ROW_EVENT_OPTION = "binlog-row-event-max-size";
/** The default of both engines is 8 kB. */
const ROW_EVENT_BYTES = 262_144;

/** The server's executable, and the arguments of every start apart from its paths and port. */
export interface Program {
  name: string;
  args: readonly string[];
  /** Arguments that depend on the server's files. */
  moreArgs?: (options: BinlogOptions, deadline: Deadline) => Promise<string[]>;
  /** Corrects anything that would override the arguments. Throws a Refusal. */
  beforeStart?: (dataDirectory: string) => void;
}

export function argumentsOf(settings: Readonly<Record<string, string>>): string[] {
  return Object.entries(settings).map(([name, value]) => `--${name}=${value}`);
}

export interface StartContext extends Task {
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
  const { options, deadline, signal } = context;
  const isGone = () => serverProcesses(options.dataDirectory).length === 0;
  const awaitRunning = () => untilAnswering(context, () => (isGone() ? "the server's process ended" : null));
  if (!isGone()) return awaitRunning();
  const named = [...((await program.moreArgs?.(options, deadline)) ?? []), ...(await rowEventSize(options, program))];
  // There must be no `await` between here and the spawn. A fence in that gap would find no process, and the server
  // would then start in spite of it.
  if (!isGone()) return awaitRunning();
  assertNotCancelled({ signal });
  program.beforeStart?.(options.dataDirectory);
  const log = openSync(options.isJournal === true ? "/dev/null" : options.logFile, "a+", 0o600);
  try {
    const beforeBytes = fstatSync(log).size;
    const child = spawnServer(options, { ...program, args: [...program.args, ...named] }, log);
    const life: { end: string | null } = { end: null };
    const ended = (how: string) => {
      life.end = how;
      context.onExit();
    };
    child.once("exit", (status, name) => ended(name ?? `exit status ${status}`));
    child.once("error", (error) => ended(error.message));
    child.unref();
    await untilAnswering(context, () => life.end).catch(async (error: unknown) => {
      if (life.end === null) throw error;
      const said = options.isJournal === true ? await lastLinesOf(child.pid) : lastLines(log, beforeBytes);
      const why = said.includes("[ERROR]") ? said : (await lastLinesElsewhere(options, program)) || said;
      throw new Refusal("exited", `${life.end}: ${why}`);
    });
  } finally {
    closeSync(log);
  }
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
      `--socket=${socketPathOf(options)}`,
      `--pid-file=${join(socketDirectory, "mysqld.pid")}`,
      `--port=${port}`,
      ...program.args,
    ],
    usual: {},
    given: {},
    own: {},
  });
  const { env } = command;
  // `systemd-cat` connects the output to the journal and then executes the server, so the process id stays the same.
  const journal = options.isJournal === true ? ["systemd-cat", `--identifier=${program.name}`] : [];
  const [file = "", ...args] = [...journal, command.file, ...command.args];
  // The working directory lets a fence find the process from its first moment.
  return startProcess({ file, args, env }, { cwd: dataDirectory, stdio: ["ignore", log, log], rank: "server" });
}

/** `/run` is empty after a reboot, and the package's service, which would create the directory, may not run. */
function makeSocketDirectory({ socketDirectory, runAs }: BinlogOptions): void {
  if (mkdirSync(socketDirectory, { recursive: true }) === undefined || runAs === null) return;
  chownSync(socketDirectory, runAs.uid, runAs.gid);
}

/** Waits until the server responds. Its socket appears only after it has read its own log. */
async function untilAnswering(
  { options, connection, deadline, signal }: StartContext,
  ended: () => string | null,
): Promise<void> {
  // A server that listens has finished recovery. If it then does not respond, its disk activity for other clients does
  // not count as progress.
  const recovery = new DiskProgress(() => {
    const pid = processSeen(options.dataDirectory);
    return pid === null || listeningSocketsOf(pid).length > 0 ? [] : [pid];
  });
  await until({ everyMs: POLL_EVERY_MS }, async () => {
    const end = ended();
    if (end !== null) throw new Refusal("exited", end);
    assertNotCancelled({ signal });
    try {
      await connection.ask("SELECT 1", deadline.remainingMs);
      return true;
    } catch (error) {
      if (recovery.hasAdvanced()) deadline.beginAgain();
      if (deadline.isOver) throw new Refusal("not-ready", `the server does not answer: ${(error as Error).message}`);
      // The server has started, but refuses the agent's login.
      if (isServerRefusal(error)) throw error;
      return false;
    }
  });
  deadline.beginAgain();
}

/** Returns the last errors from the server's `log_error` file, or "" if there is no such file. */
async function lastLinesElsewhere(options: BinlogOptions, program: Program): Promise<string> {
  try {
    const named = (await readDefaults(options, new Deadline(DEFAULTS_MS), program.name)).get("log-error") ?? "";
    const path = resolve(options.dataDirectory, extname(named) === "" ? `${named}.err` : named);
    const log = openSync(path, "r");
    try {
      return `${lastLines(log, 0)} (${path})`;
    } finally {
      closeSync(log);
    }
  } catch {
    return "";
  }
}

/** The server's last errors before it ended, or its last lines where it logged no error. */
function lastLines(log: number, fromByte: number): string {
  const sizeBytes = fstatSync(log).size;
  const startByte = Math.max(fromByte, sizeBytes - LOG_TAIL_BYTES);
  const buffer = Buffer.alloc(sizeBytes - startByte);
  readSync(log, buffer, 0, buffer.length, startByte);
  return complaintsIn(buffer.toString("utf8"));
}

/** Like `readLastErrors`, but from the journal. Returns "" if the journal cannot be read. */
async function lastLinesOf(pid: number | undefined): Promise<string> {
  const journalctl = (...args: string[]) => outputOf({ file: "journalctl", args }, { timeoutMs: DEFAULTS_MS });
  try {
    await journalctl("--sync");
    return complaintsIn(await journalctl("--boot", "--lines=40", "--output=cat", `_PID=${pid}`));
  } catch {
    return "";
  }
}

function complaintsIn(text: string): string {
  const lines = text.trim().split("\n");
  const complaints = lines.filter((line) => line.includes("[ERROR]"));
  return (complaints.length > 0 ? complaints : lines).slice(-TOLD_LINES).join(" | ");
}
