/** What the tests see of an application, and one that is a process. */
import { type ChildProcess, spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { notYet, until } from "../../support/harness/until.ts";

export const WORKERS = 4;
/** Between two orders of a worker. */
export const THINK_MS = 50;
export const WAIT = { deadlineMs: 120_000, everyMs: 20 };

export interface Application {
  readonly name: string;
  /** The items of the orders that were acknowledged. */
  readonly orders: string[];
  readonly errors: string[];
  /** Waits until each of its workers has placed another order. Resolves with the longest wait of one since the last call, in ms. */
  progress: () => Promise<number>;
  /** Lets the orders that are under way finish. */
  stop: () => Promise<void>;
}

export interface ProgramOptions {
  name: string;
  /** Inside a stage, whose end kills what still runs there. */
  directory: string;
  command: [string, ...string[]];
  environment: Record<string, string>;
  /** For a program that does not look for the file `stop`. */
  stopSignal?: NodeJS.Signals;
}

/** It prints `WORKER:NUMBER` for each order. Whatever it writes to stderr is an error. */
export class Program implements Application {
  readonly name: string;
  readonly orders: string[] = [];
  readonly errors: string[] = [];
  readonly #options: ProgramOptions;
  readonly #child: ChildProcess;
  readonly #remarks: string[] = [];
  /** By worker: when it printed its last order. */
  readonly #latestMs = new Map<string, number>();
  #longestMs = 0;
  #exit: number | string | null = null;

  constructor(options: ProgramOptions) {
    const { name, directory, environment } = options;
    const [command, ...words] = options.command;
    const workers = Array.from({ length: WORKERS }, (_, index) => `${name}-${index}`).join(" ");
    const env = { PATH: process.env["PATH"], LANG: "C.UTF-8", WORKERS: workers, THINK_MS: String(THINK_MS) };
    const child = spawn(command, words, { cwd: directory, env: { ...env, ...environment } });
    createInterface(child.stdout).on("line", (line) => this.#printed(line));
    createInterface(child.stderr).on("line", (line) => this.errors.push(line));
    child.on("error", ({ message }) => this.errors.push(message));
    child.on("close", (code, signal) => (this.#exit = signal ?? code));
    this.name = name;
    this.#options = options;
    this.#child = child;
  }

  async progress(): Promise<number> {
    const sinceMs = performance.now();
    await until(`orders of ${this.name}`, WAIT, () => {
      if (this.#exit !== null) throw new Error(this.#state());
      const working = [...this.#latestMs.values()].filter((ms) => ms > sinceMs);
      return working.length === WORKERS || notYet(this.#state());
    });
    const longestMs = this.#longestMs;
    this.#longestMs = 0;
    return longestMs;
  }

  async stop(): Promise<void> {
    const { directory, stopSignal } = this.#options;
    if (stopSignal) this.#child.kill(stopSignal);
    else writeFileSync(join(directory, "stop"), "");
    await until(`the end of ${this.name}`, WAIT, () => this.#exit !== null || notYet(this.#state()));
    if (this.#exit !== 0) throw new Error(this.#state());
  }

  #printed(line: string): void {
    const [, worker] = /^([\w-]+):\d+$/.exec(line) ?? [];
    if (worker === undefined) return void this.#remarks.push(line);
    const nowMs = performance.now();
    this.#longestMs = Math.max(this.#longestMs, nowMs - (this.#latestMs.get(worker) ?? nowMs) - THINK_MS);
    this.#latestMs.set(worker, nowMs);
    this.orders.push(line);
  }

  #state(): string {
    const state = this.#exit === null ? "runs" : `has ended with ${this.#exit}`;
    return [`${this.name} ${state}`, ...this.#remarks, ...this.errors].join("\n");
  }
}
