/**
 * Starts all of the agent's child processes. `run` waits for a program to exit or time out; `startProcess` leaves that
 * to the caller.
 */
import {
  type ChildProcess,
  spawn,
  type SpawnOptions,
  spawnSync,
  type SpawnSyncReturns,
  type StdioOptions,
} from "node:child_process";
import { channel } from "node:diagnostics_channel";
import type { Readable, Writable } from "node:stream";
import { withoutRowValues } from "#shared/domain/row-values.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { Deadline } from "./deadline.ts";
import { withOomScore, resetPriority } from "./priority.ts";

export type { ChildProcess };

export interface Command {
  file: string;
  args: readonly string[];
  /** The default is the agent's own environment. */
  env?: NodeJS.ProcessEnv | undefined;
}

export interface RunProgramOptions {
  /** Called once. If it throws, the program counts as not started. */
  command: () => Command;
  workingDirectory: string | undefined;
  /**
   * Set for a short command that the agent itself is waiting for. The program then keeps the agent's priority and
   * process group, and the processes that it starts are not killed.
   */
  isOwnWork?: boolean;
  /** A descriptor or a stream for the program's stdout, which is captured otherwise. A stream is left open. */
  stdout?: number | Writable;
  stdin?: Readable;
  /** Called with the end of the output whenever there is more. */
  onOutput?: (output: string) => void;
  /** How much of the end of the output is kept, if the default is too little. */
  keptChars?: number;
  /** Aborting this kills the program. */
  signal?: AbortSignal | undefined;
  /** May be restarted while the program runs. */
  deadline: Deadline;
}

export interface ProgramResult {
  /** Whether the program exited by itself with status 0. */
  ok: boolean;
  /** Null if it could not be started, or a signal ended it. */
  status: number | null;
  /** How it ended: `exit status 1`, `SIGKILL`, `timed out`, `could not be started (ENOENT)`. */
  how: string;
  /** The end of the output on stdout and stderr together. */
  output: string;
  /** The two streams separately, so that a warning on stderr does not spoil output that is parsed. */
  stdout: string;
  stderr: string;
}

/**
 * The diagnostics channel on which each exit of a server is published, with its signal or null. All bundles of a
 * process share it.
 */
export const SERVER_EXITS = "interrex.server-exit";
export const PROGRAM_TIMED_OUT = "timed out";
const KEPT_OUTPUT_CHARS = 65_536;
const KEPT_QUICK_OUTPUT_CHARS = 1_048_576;
const MAX_QUOTED_LINES = 5;
const MAX_LINE_CHARS = 4_000;
/** `pg_basebackup --progress` writes such a line every second. */
const PROGRESS = /^\d+\/\d+ kB \(/;
/** The longest delay that Node's timers support. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;
const OUTPUT_GRACE_MS = 1_000;
/** A killed program ends at once, unless its disk hangs or it runs as another account. */
const KILL_GRACE_MS = 5_000;

/** Never rejects. When the program exits or times out, the rest of its process group is killed. */
export function run(program: RunProgramOptions): Promise<ProgramResult> {
  const outputs = { output: "", stdout: "", stderr: "" };
  let child: ChildProcess;
  try {
    child = start(program);
  } catch (error) {
    return Promise.resolve({ ok: false, status: null, how: describeSpawnError(error), ...outputs });
  }
  const append = (from: "stdout" | "stderr", text: string) => {
    for (const kept of ["output", from] as const)
      outputs[kept] = (outputs[kept] + text).slice(-(program.keptChars ?? KEPT_OUTPUT_CHARS));
    program.onOutput?.(outputs.output);
  };
  const stream = typeof program.stdout === "object" ? program.stdout : null;
  const captured = stream ? [child.stderr] : [child.stdout, child.stderr];
  for (const each of captured)
    each?.setEncoding("utf8").on("data", (text: string) => append(each === child.stdout ? "stdout" : "stderr", text));
  if (stream) child.stdout?.pipe(stream, { end: false });
  // Write errors are ignored: a program that stops reading reports the reason in its exit status.
  if (child.stdin) program.stdin?.pipe(child.stdin.on("error", () => {}));
  return new Promise((resolve) => {
    let hasTimedOut = false;
    /** Whether output was dropped before the stream had consumed it. */
    let isTruncated = false;
    let timer: NodeJS.Timeout | undefined;
    let killTimer: NodeJS.Timeout | undefined;
    const watch = () => {
      timer = setTimeout(
        () => {
          hasTimedOut = program.deadline.isExpired;
          if (hasTimedOut) kill();
          else watch();
        },
        Math.min(program.deadline.remainingMs, LONGEST_TIMER_MS),
      );
    };
    const kill = () => {
      if (program.isOwnWork) child.kill("SIGKILL");
      else killGroup(child);
      isTruncated = stream !== null;
      if (isTruncated) child.stdout?.destroy();
      killTimer ??= setTimeout(() => {
        for (const each of captured) each?.destroy();
        child.unref();
        settle({ ok: false, status: null, how: `process ${child.pid} does not end, even by SIGKILL`, ...outputs });
      }, KILL_GRACE_MS);
    };
    const settle = (end: ProgramResult) => {
      clearTimeout(timer);
      clearTimeout(killTimer);
      program.signal?.removeEventListener("abort", kill);
      resolve(end);
    };
    watch();
    program.signal?.addEventListener("abort", kill, { once: true });
    child.once("error", (error) => settle({ ok: false, status: null, how: describeSpawnError(error), ...outputs }));
    // The result does not wait for processes that the program left behind. Those in its process group are killed. Any
    // others may still hold its output open, so reading stops after a grace period.
    child.once("exit", () => {
      if (!program.isOwnWork) killGroup(child);
      setTimeout(() => captured.forEach((each) => each?.destroy()), OUTPUT_GRACE_MS).unref();
    });
    child.once("close", (status, signal) => {
      const how = hasTimedOut ? PROGRAM_TIMED_OUT : (signal ?? `exit status ${status}`);
      settle({ ok: status === 0 && !hasTimedOut && !isTruncated, status, how, ...outputs });
    });
  });
}

type QuickRunOptions = { timeoutMs: number; cwd?: string; signal?: AbortSignal };

/** Runs a short command whose result the agent is waiting for. Never rejects. */
export function runQuick(command: Command, { timeoutMs, cwd, signal }: QuickRunOptions): Promise<ProgramResult> {
  const options = { workingDirectory: cwd, signal, isOwnWork: true, keptChars: KEPT_QUICK_OUTPUT_CHARS };
  return run({ ...options, command: () => command, deadline: new Deadline(timeoutMs) });
}

/** Like `runQuick`, but returns the stdout, and rejects with the last lines of output on failure. */
export async function runForOutput(command: Command, options: QuickRunOptions): Promise<string> {
  const end = await runQuick(command, options);
  if (!end.ok) throw new Error(`${command.file}: ${formatLastOutput(end)}`);
  return end.stdout;
}

/** Blocks the agent's event loop. `lent` is a descriptor that the program inherits as descriptor 3. */
export function runSync(
  { file, args, env }: Command,
  { timeoutMs, cwd, lent }: Omit<QuickRunOptions, "signal"> & { lent?: number },
): SpawnSyncReturns<string> {
  const stdio: StdioOptions = ["ignore", "pipe", "pipe", ...(lent === undefined ? [] : [lent])];
  return spawnSync(file, args, { env, cwd, stdio, timeout: timeoutMs, encoding: "utf8" });
}

/**
 * With a `rank`, the process gets its own process group and the normal priority, and only a `server` is protected from
 * the OOM killer. Without one, it inherits the agent's priority and OOM score.
 */
export function startProcess(
  { file, args, env }: Command,
  { rank, ...options }: Omit<SpawnOptions, "env"> & { rank?: "server" | "tool" | undefined },
): ChildProcess {
  if (rank === undefined) return spawn(file, args, { ...options, env });
  const child = withOomScore(rank === "server", () => spawn(file, args, { ...options, env, detached: true }));
  resetPriority(child.pid);
  if (rank === "server") child.once("exit", (_, signal) => channel(SERVER_EXITS).publish(signal));
  return child;
}

/**
 * Formats how a program ended and the last lines of its output, on one line. Passwords are masked, because users with
 * the viewer role may read it.
 */
export function formatLastOutput({ how, output }: Pick<ProgramResult, "how" | "output">): string {
  const lines = output.split(/[\r\n]+/).map((line) => line.trim());
  const relevant = lines.filter((line) => line !== "" && !PROGRESS.test(line));
  // A value can span lines, and polls cut a message only after the words that begin to quote it. Spec: DATA-1
  const opening = relevant.slice(0, -MAX_QUOTED_LINES).findLast((line) => withoutRowValues(line) !== line);
  const quoted = relevant.slice(-MAX_QUOTED_LINES).map((line) => line.slice(0, MAX_LINE_CHARS));
  return [how, ...(opening ? [withoutRowValues(opening).slice(-MAX_LINE_CHARS)] : []), ...quoted]
    .map(redactPasswords)
    .join(" | ");
}

function start({ command, workingDirectory, stdin, stdout, isOwnWork }: RunProgramOptions): ChildProcess {
  const stdio: StdioOptions = [stdin ? "pipe" : "ignore", typeof stdout === "number" ? stdout : "pipe", "pipe"];
  return startProcess(command(), { cwd: workingDirectory, stdio, rank: isOwnWork ? undefined : "tool" });
}

function describeSpawnError(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return `could not be started (${code ?? message})`;
}

/** Processes that run as another account, for example under `sudo`, cannot be killed and are left running. */
function killGroup({ pid }: ChildProcess): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, "SIGKILL");
  } catch (error) {
    const { code = "" } = error as NodeJS.ErrnoException;
    if (!["ESRCH", "EPERM"].includes(code)) throw error;
  }
}
