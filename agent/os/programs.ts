/** Runs a program of the server's, or a command of the operator's, to its end or to a deadline. */
import { spawn, type ChildProcess, type StdioOptions } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import type { Deadline } from "./deadline.ts";
import { inOrderOfMemory, stepBack } from "./priority.ts";
import type { Command } from "./account.ts";

export interface Run {
  /** Called once. If it throws, the program counts as not started. */
  command: () => Command;
  workingDirectory: string;
  /** An open file or a stream for the program's stdout, which is captured otherwise. A stream is left open. */
  stdout?: number | Writable;
  stdin?: Readable;
  /** Called with the end of its output, whenever there is more. */
  onOutput?: (output: string) => void;
  /** How much of that end is kept, where the usual amount is too little. */
  keptChars?: number;
  /** Ends the program when it is aborted. */
  signal?: AbortSignal;
  /** May begin again while the program runs. */
  deadline: Deadline;
}

export interface ProgramEnd {
  /** Whether it ended by itself with status 0. */
  ok: boolean;
  /** How it ended: `exit status 1`, `SIGKILL`, `not ended in time`, `could not be started (ENOENT)`. */
  how: string;
  /** The end of its output on stdout and stderr. */
  output: string;
  /** The same, apart: a warning on stderr must not spoil what is parsed. */
  stdout: string;
  stderr: string;
}

const KEPT_OUTPUT_CHARS = 65_536;
const TOLD_LINES = 5;
const MAX_LINE_CHARS = 4_000;
/** `pg_basebackup --progress` writes such a line every second. */
const PROGRESS = /^\d+\/\d+ kB \(/;
/** Node cannot wait for longer. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;
const OUTPUT_GRACE_MS = 1_000;
/** A killed program ends at once, unless its disk hangs or it runs as another account. */
const KILL_GRACE_MS = 5_000;

/** Never rejects. What is left of the program's process group when it ends, or at the deadline, is killed. */
export function run(program: Run): Promise<ProgramEnd> {
  const said = { output: "", stdout: "", stderr: "" };
  let child: ChildProcess;
  try {
    child = start(program);
  } catch (error) {
    return Promise.resolve({ ok: false, how: howNotStarted(error), ...said });
  }
  const take = (from: "stdout" | "stderr", text: string) => {
    for (const kept of ["output", from] as const)
      said[kept] = (said[kept] + text).slice(-(program.keptChars ?? KEPT_OUTPUT_CHARS));
    program.onOutput?.(said.output);
  };
  const stream = typeof program.stdout === "object" ? program.stdout : null;
  const captured = stream ? [child.stderr] : [child.stdout, child.stderr];
  for (const each of captured)
    each?.setEncoding("utf8").on("data", (text: string) => take(each === child.stdout ? "stdout" : "stderr", text));
  if (stream) child.stdout?.pipe(stream, { end: false });
  // A program that stops reading says why by its exit status.
  if (child.stdin) program.stdin?.pipe(child.stdin.on("error", () => {}));
  return new Promise((resolve) => {
    let isLate = false;
    /** Whether output was dropped that a stream had not taken yet. */
    let isCut = false;
    let timer: NodeJS.Timeout | undefined;
    let killTimer: NodeJS.Timeout | undefined;
    const watch = () => {
      timer = setTimeout(
        () => {
          isLate = program.deadline.isOver;
          if (isLate) kill();
          else watch();
        },
        Math.min(program.deadline.remainingMs, LONGEST_TIMER_MS),
      );
    };
    const kill = () => {
      killGroup(child);
      isCut = stream !== null;
      if (isCut) child.stdout?.destroy();
      killTimer ??= setTimeout(() => {
        for (const each of captured) each?.destroy();
        child.unref();
        settle({ ok: false, how: `process ${child.pid} does not end, even by SIGKILL`, ...said });
      }, KILL_GRACE_MS);
    };
    const settle = (end: ProgramEnd) => {
      clearTimeout(timer);
      clearTimeout(killTimer);
      program.signal?.removeEventListener("abort", kill);
      resolve(end);
    };
    watch();
    program.signal?.addEventListener("abort", kill, { once: true });
    child.once("error", (error) => settle({ ok: false, how: howNotStarted(error), ...said }));
    // The program's own end counts. What it has left behind is killed, or is no longer listened to if it has left the
    // group.
    child.once("exit", () => {
      killGroup(child);
      setTimeout(() => captured.forEach((each) => each?.destroy()), OUTPUT_GRACE_MS).unref();
    });
    child.once("close", (status, signal) => {
      const how = isLate ? "not ended in time" : (signal ?? `exit status ${status}`);
      settle({ ok: status === 0 && !isLate && !isCut, how, ...said });
    });
  });
}

/** How a program ended and the last lines of its output, on one line. Viewers may read it, so passwords are masked. */
export function lastOutput({ how, output }: Pick<ProgramEnd, "how" | "output">): string {
  const lines = output.split(/[\r\n]+/).map((line) => line.trim());
  const told = lines.filter((line) => line !== "" && !PROGRESS.test(line));
  return [how, ...told.slice(-TOLD_LINES).map((line) => withoutPasswords(line.slice(0, MAX_LINE_CHARS)))].join(" | ");
}

function start({ command, workingDirectory, stdin, stdout }: Run): ChildProcess {
  const { file, args, env } = command();
  const stdio: StdioOptions = [stdin ? "pipe" : "ignore", typeof stdout === "number" ? stdout : "pipe", "pipe"];
  // A process group of its own can be killed as a whole.
  const options = { cwd: workingDirectory, env, detached: true, stdio };
  const child = inOrderOfMemory(false, () => spawn(file, args, options));
  stepBack(child.pid);
  return child;
}

function howNotStarted(error: unknown): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return `could not be started (${code ?? message})`;
}

/** Processes that run as another account, as behind `sudo`, are left. */
function killGroup({ pid }: ChildProcess): void {
  if (pid === undefined) return;
  try {
    process.kill(-pid, "SIGKILL");
  } catch (error) {
    const { code = "" } = error as NodeJS.ErrnoException;
    if (!["ESRCH", "EPERM"].includes(code)) throw error;
  }
}
