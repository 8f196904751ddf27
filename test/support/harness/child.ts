/** A child process that writes to a log file, and can be stopped reliably. */
import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, openSync, readFileSync } from "node:fs";

export interface ChildOptions {
  /** The name that error messages use. */
  name: string;
  command: string;
  args: string[];
  /** The working directory. Cleanup uses it to recognise what the process leaves behind. */
  cwd: string;
  env?: NodeJS.ProcessEnv;
  /** The file to which stdout and stderr are appended. */
  logFile: string;
}

const LOG_TAIL_LINES = 8;

export class OwnedChild {
  readonly name: string;
  readonly pid: number;
  /** Resolves when the process has ended, with its exit status or signal. */
  readonly ended: Promise<string>;
  readonly #process: ChildProcess;
  readonly #logFile: string;

  private constructor(options: ChildOptions, child: ChildProcess, pid: number) {
    this.name = options.name;
    this.pid = pid;
    this.#process = child;
    this.#logFile = options.logFile;
    this.ended = new Promise((resolve) => {
      child.once("exit", (code, signal) => resolve(signal ?? `exit status ${code}`));
    });
  }

  /**
   * Starts the child in its own process group, so that Ctrl-C at the terminal does not reach it. Throws if it cannot be
   * started.
   */
  static async start(options: ChildOptions): Promise<OwnedChild> {
    const log = openSync(options.logFile, "a", 0o600);
    try {
      const child = spawn(options.command, options.args, {
        cwd: options.cwd,
        // Temporary files of a child that is killed must not outlive its working directory.
        env: { ...(options.env ?? process.env), TMPDIR: options.cwd },
        detached: true,
        stdio: ["ignore", log, log],
      });
      await new Promise<void>((resolve, reject) => {
        child.once("spawn", resolve);
        child.once("error", (error) => reject(new Error(`${options.name} could not be started: ${error.message}`)));
      });
      if (child.pid === undefined) throw new Error(`${options.name} could not be started`);
      return new OwnedChild(options, child, child.pid);
    } finally {
      closeSync(log);
    }
  }

  get isRunning(): boolean {
    return this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** Sends SIGKILL to this process only. Await `ended` to wait for its exit. */
  kill(): void {
    this.#process.kill("SIGKILL");
  }

  /** Sends `signal` and waits for the exit. After `graceMs` the whole process group is killed. */
  async end(graceMs: number, signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    if (!this.isRunning) return;
    this.#process.kill(signal);
    const timer = setTimeout(() => this.killGroup(), graceMs);
    await this.ended;
    clearTimeout(timer);
  }

  /** Sends SIGKILL to the child's whole process group. */
  killGroup(): void {
    try {
      process.kill(-this.pid, "SIGKILL");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
    }
  }

  /** Returns the last lines of the log, for an error message that explains why the child exited. */
  logTail(): string {
    return readFileSync(this.#logFile, "utf8").trimEnd().split("\n").slice(-LOG_TAIL_LINES).join("\n");
  }
}
