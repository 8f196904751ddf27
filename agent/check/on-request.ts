/**
 * Runs `rex agent --check` when the coordinator asks for it. A process of its own does that: the agent keeps its memory and its
 * event loop, and can cancel the check at any moment.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { fileURLToPath } from "node:url";
import type { Logger } from "pino";
import { compileCache } from "../process/compile-cache.ts";
import type { AgentConfig } from "../config.ts";
import { signal } from "../os/processes.ts";
import { inOrderOfMemory, stepBack } from "../os/priority.ts";

const PROGRAM = fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "main.ts" : "check.cjs", import.meta.url));
const MAX_LOGGED = 1_000;

/** What the process reads from its standard input, as one line of JSON. It exits when that input closes. */
export interface CheckOrder {
  id: string;
  /** What the agent runs with, and the file that it has read that from. */
  config: AgentConfig;
  configPath: string;
  /** Whether the agent has its high priority, which the check does not inherit. */
  isAhead: boolean;
}

export class CheckRunner {
  readonly #about: Omit<CheckOrder, "id">;
  readonly #log: Logger;
  #id: string | undefined;
  #child: ChildProcess | null = null;

  constructor(about: Omit<CheckOrder, "id">, log: Logger) {
    this.#about = about;
    this.#log = log;
  }

  /** `id`: the check that the newest reply asks for. Each runs once, and only while it is asked for. Spec: VALIDATE-1 */
  obey(id: string | undefined): void {
    if (id === this.#id) return;
    this.#id = id;
    const pid = this.#child?.pid;
    this.#child = null;
    if (pid !== undefined) this.#try(() => signal(-pid, "SIGKILL"));
    // The rest of the reply comes first.
    if (id !== undefined) setImmediate(() => this.#id === id && this.#try(() => this.#start(id)));
  }

  #try(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.#log.warn({ why: String(error) }, FAILED);
    }
  }

  #start(id: string): void {
    const cache = compileCache();
    const env = { ...process.env, ...(cache !== undefined && { NODE_COMPILE_CACHE: cache }) };
    const child = inOrderOfMemory(false, () =>
      spawn(process.execPath, [PROGRAM], { cwd: "/", detached: true, env, stdio: ["pipe", "ignore", "pipe"] }),
    );
    this.#child = child;
    let said = "";
    const onEnd = (failure: string | null): void => {
      if (this.#child !== child) return;
      this.#child = null;
      if (failure !== null) this.#log.warn({ why: failure, said }, FAILED);
    };
    child.once("error", (error) => onEnd(error.message));
    child.once("exit", (code, name) => onEnd(code === 0 ? null : `exited with ${name ?? code}`));
    stepBack(child.pid);
    child.stderr.setEncoding("utf8").on("data", (text: string) => (said = (said + text).slice(-MAX_LOGGED)));
    // Its exit says why it did not read.
    child.stdin.on("error", () => {});
    child.stdin.write(`${JSON.stringify({ ...this.#about, id } satisfies CheckOrder)}\n`);
  }
}

const FAILED = "the check of this host failed: `rex agent --check` runs it by hand";
