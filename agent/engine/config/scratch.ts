/**
 * The temporary directory and the processes for testing a configuration on a scratch server. None of the processes
 * listens on a port or outlives the agent.
 *
 * A server must really be started, because neither `ALTER SYSTEM` nor `postgres -C` notices a missing library or
 * certificate.
 */
import { createHash } from "node:crypto";
import { chmodSync, chownSync, lstatSync, mkdirSync, mkdtempSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { totalmem } from "node:os";
import { dirname, join, resolve } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { RunAs } from "../../os/account.ts";
import { Deadline } from "../../os/deadline.ts";
import { type Command, type ProgramResult, run } from "../../os/programs.ts";
import { tethered } from "../../os/tether.ts";
import { until } from "../../os/wait.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";

const TRIAL_TIMEOUT_MS = 150_000;
const POLL_EVERY_MS = 50;
const MAX_QUOTED_LINES = 3;

export interface ScratchOptions {
  dataDirectory: string;
  runAs: RunAs | null;
  /** Builds the command that runs a program as the server's account. */
  buildCommand: (path: string, args: string[]) => Command;
}

export class Scratch {
  /** Owned by the agent, so that the server's account cannot plant a symlink where the agent writes. */
  readonly directory: string;
  /** Owned by the server's account, and closed to everybody else. */
  readonly home: string;
  readonly deadline = new Deadline(TRIAL_TIMEOUT_MS);
  readonly #options: ScratchOptions;
  readonly #signal: AbortSignal;
  readonly #end = new AbortController();
  readonly #programs: Promise<unknown>[] = [];

  /**
   * Runs `use` with a new directory, and removes it afterwards. Also removes the directories that killed agents left
   * behind.
   */
  static async with<T>(
    options: ScratchOptions,
    signal: AbortSignal,
    use: (scratch: Scratch) => Promise<T>,
  ): Promise<T> {
    const parent = chooseParentDirectory(options);
    const prefix = `interrex-trial-${createHash("sha256").update(options.dataDirectory).digest("hex").slice(0, 8)}-`;
    const remove = (path: string) => rm(path, { recursive: true, force: true, maxRetries: 5 }).catch(() => {});
    // Only directories that this account owns are removed. Anybody can create one with this prefix, and could swap part
    // of it for a symlink while root removes it.
    const isOwn = (path: string) => lstatSync(path, { throwIfNoEntry: false })?.uid === process.geteuid?.();
    for (const name of readdirSync(parent))
      if (name.startsWith(prefix) && isOwn(join(parent, name))) await remove(join(parent, name));
    const scratch = new Scratch(options, signal, mkdtempSync(join(parent, prefix)));
    try {
      return await use(scratch);
    } finally {
      scratch.#end.abort();
      await Promise.all(scratch.#programs);
      await remove(scratch.directory);
    }
  }

  private constructor(options: ScratchOptions, signal: AbortSignal, directory: string) {
    this.#options = options;
    this.#signal = signal;
    this.directory = directory;
    this.home = join(directory, "home");
    chmodSync(directory, 0o711);
    mkdirSync(this.home, { mode: 0o700 });
    this.#chownToServer(this.home);
  }

  /** Writes a file that only the server's account can read, and returns its path. */
  write(name: string, text: string | Buffer): string {
    const path = join(this.directory, name);
    writeFileSync(path, text, { mode: 0o600 });
    this.#chownToServer(path);
    return path;
  }

  /**
   * Runs a program as the server's account, at a low priority. Never rejects. With `outlives`, cancelling the task does
   * not kill the program, because the caller stops it more gracefully.
   */
  run(argv: readonly string[], runOptions: { deathSignal?: "QUIT"; outlives?: boolean } = {}): Promise<ProgramResult> {
    const { path, args, stdin } = tethered(["nice", "-n", "10", ...argv], runOptions.deathSignal);
    const signal = runOptions.outlives === true ? this.#end.signal : AbortSignal.any([this.#signal, this.#end.signal]);
    const command = () => this.#options.buildCommand(path, args);
    const { home: workingDirectory, deadline } = this;
    const end = run({ command, workingDirectory, stdin, deadline, signal, keptChars: 1_000_000 });
    this.#programs.push(end);
    return end;
  }

  /** Waits until the scratch server accepts a login. Throws the Refusal `does-not-start` if it exits first. */
  async waitUntilReady(exit: Promise<ProgramResult>, isReady: () => Promise<boolean> | boolean): Promise<void> {
    let ended: ProgramResult | null = null;
    void exit.then((end) => (ended = end));
    await until({ everyMs: POLL_EVERY_MS }, () => {
      assertNotCancelled({ signal: this.#signal });
      if (ended !== null) throw this.failure("does-not-start", "a server does not start with it", ended);
      return isReady();
    });
  }

  /** Builds a Refusal that quotes the errors in the program's output. */
  failure(code: TaskCode, what: string, { how, stderr, output }: ProgramResult): Refusal {
    const lines = (stderr || output).replaceAll(`${this.directory}/`, "").trim().split("\n");
    const errors = lines.flatMap((line) => {
      const [, message] =
        /(?:\b(?:FATAL|PANIC|DETAIL|HINT):|\[ERROR](?: \[[^\]]*])*|\bLOG:(?=.*(?:invalid|unrecognized|range|requires)))\s+(.*)/.exec(
          line,
        ) ?? [];
      return message === undefined || /^Aborting|contains errors$/.test(message)
        ? []
        : [message.replace(/ in file "postgresql\.conf" line \d+$/, "")];
    });
    const quotedLines = errors.length > 0 ? [...new Set(errors)].slice(0, MAX_QUOTED_LINES) : [how, ...lines.slice(-2)];
    return new Refusal(code, `${what}: ${quotedLines.join(" | ")}`);
  }

  #chownToServer(path: string): void {
    const { runAs } = this.#options;
    if (runAs !== null) chownSync(path, runAs.uid, runAs.gid);
  }
}

/**
 * The default is /var/tmp, because /tmp is often in memory. TMPDIR is only used if the server's account can enter it.
 */
function chooseParentDirectory({ runAs }: ScratchOptions): string {
  const wanted = process.env["TMPDIR"];
  return wanted && (runAs === null || isOpenToAll(resolve(wanted))) ? wanted : "/var/tmp";
}

function isOpenToAll(directory: string): boolean {
  const mode = statSync(directory, { throwIfNoEntry: false })?.mode ?? 0;
  return (mode & 0o001) !== 0 && (directory === "/" || isOpenToAll(dirname(directory)));
}

/**
 * Throws a Refusal if a buffer of this size exceeds the host's memory. A scratch server runs with small buffers, so
 * this is the only check of the real sizes.
 */
export function assertFitsMemory(name: string, bytes: number): void {
  if (bytes < totalmem()) return;
  const found = `${name} would be ${megabytes(bytes)} MB, and this host has ${megabytes(totalmem())} MB of memory`;
  throw new Refusal("harmful-value", found);
}

function megabytes(bytes: number): number {
  return Math.round(bytes / 2 ** 20);
}
