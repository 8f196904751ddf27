/**
 * The agent's connection to its guardian. A guardian that runs is used, none is started twice, and one that ends is
 * replaced at once. Every connection begins with a complete report, so earlier reports do not matter.
 */
import { closeSync, openSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Logger } from "pino";
import type { MemberState } from "#shared/core/member/state.ts";
import { readIfReadable } from "#shared/io/read-file.ts";
import { compileCache } from "../process/compile-cache.ts";
import { GUARDIAN_VERSION, LineReader, lineOf, type Line } from "./lines.ts";
import { connectGuardian } from "./socket.ts";
import { startProcess, type ChildProcess } from "../os/programs.ts";

/** The program is beside this file among the sources, and beside the agent's in a bundle. */
const PROGRAM = fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "main.ts" : "guardian.cjs", import.meta.url));
/** The guardian needs little memory; these limits keep its garbage small. */
const SMALL = ["--max-old-space-size=16", "--max-semi-space-size=1"];
/** Only the sources cause that warning, and a Node before 20.11 does not start with this flag. */
const NODE_FLAGS = PROGRAM.endsWith(".ts") ? [...SMALL, "--disable-warning=ExperimentalWarning"] : SMALL;
/** The pause before a guardian that does not come up is started again. It doubles each time, up to the longest. */
const FIRST_RETRY_MS = 50;
const LONGEST_RETRY_MS = 5_000;
/** A guardian speaks first, and at once. One that hangs says nothing. */
const HELLO_MS = 2_000;

export interface GuardianLinkOptions {
  stateDirectory: string;
  dataDirectory: string;
  fenceMs: number;
  /** The lease has ended by the guardian's clocks: the agent must check the time. */
  onLook: () => void;
  log: Logger;
}

export class GuardianLink {
  readonly #options: GuardianLinkOptions;
  #socket: Socket | null = null;
  /** Whether the guardian has said hello on the connection. */
  #isMet = false;
  #helloTimer: NodeJS.Timeout | null = null;
  #isSilent = false;
  #reported: { state: Pick<MemberState, "durable" | "phase">; line: string } | null = null;
  #said = "";
  #retryMs = FIRST_RETRY_MS;
  #retryTimer: NodeJS.Timeout | null = null;
  #isStarting = false;
  #stopped = false;
  #onMet: () => void = () => {};

  constructor(options: GuardianLinkOptions) {
    this.#options = options;
    this.#connect();
  }

  /** True as soon as a guardian is connected; false if none is within `patienceMs`. */
  async met(patienceMs: number): Promise<boolean> {
    if (this.#isMet) return true;
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(false), patienceMs);
      this.#onMet = () => {
        clearTimeout(timer);
        resolve(true);
      };
    });
  }

  /** Reports what has been stored, if it has changed. Must be called before anything depends on it. */
  tell(state: Pick<MemberState, "durable" | "phase">): void {
    if (this.#reported?.state.durable === state.durable && this.#reported.state.phase === state.phase) return;
    const { attempted, released, policy, policyVersion, lease } = state.durable;
    const { dataDirectory, fenceMs } = this.#options;
    const held = { attempted, released, policy, policyVersion, lease };
    const isFencing = state.phase.kind === "fencing";
    this.#reported = { state, line: lineOf({ kind: "told", dataDirectory, fenceMs, held, isFencing }) };
    this.#say();
  }

  /** Disconnects from the guardian, which continues. */
  stop(): void {
    this.#stopped = true;
    if (this.#retryTimer) clearTimeout(this.#retryTimer);
    this.#socket?.destroy();
  }

  #say(): void {
    const line = this.#reported?.line;
    const socket = this.#socket;
    // A guardian that does not read gets only the newest report once it reads again.
    if (!socket || !this.#isMet || line === undefined || line === this.#said || socket.writableNeedDrain) return;
    this.#said = line;
    socket.write(line);
  }

  #connect(): void {
    try {
      this.#converse(connectGuardian(this.#options.stateDirectory));
    } catch (error) {
      this.#retry(String(error));
    }
  }

  #converse(socket: Socket): void {
    const reader = new LineReader();
    this.#socket = socket;
    this.#helloTimer = setTimeout(() => {
      this.#isSilent = true;
      socket.destroy();
    }, HELLO_MS);
    socket.setEncoding("utf8");
    socket.on("error", () => socket.destroy());
    socket.on("drain", () => this.#say());
    socket.on("close", () => this.#lose());
    socket.on("data", (chunk: string) => {
      try {
        for (const line of reader.push(chunk)) this.#receive(line);
      } catch (error) {
        this.#options.log.error({ error: String(error) }, "the guardian's message is not understood");
        socket.destroy();
      }
    });
  }

  #receive(line: Line): void {
    switch (line.kind) {
      case "hello":
        this.#stopWaiting();
        this.#isMet = true;
        this.#said = "";
        this.#retryMs = FIRST_RETRY_MS;
        this.#options.log.info({ pid: line.pid, version: line.version }, "guardian stands");
        this.#say();
        this.#onMet();
        // The old guardian watches the deadline until the new one has taken over.
        if (line.version < GUARDIAN_VERSION) this.#start();
        return;
      case "look":
        return this.#options.onLook();
      case "told":
      case "yield":
        throw new Error(`"${line.kind}" is not said to an agent`);
    }
  }

  #stopWaiting(): void {
    if (this.#helloTimer) clearTimeout(this.#helloTimer);
    this.#helloTimer = null;
  }

  #lose(): void {
    const wasMet = this.#isMet;
    const isSilent = this.#isSilent;
    this.#stopWaiting();
    this.#socket = null;
    this.#isMet = false;
    this.#isSilent = false;
    if (this.#stopped) return;
    // It still holds the directory's lock, so no other one could take its place.
    if (isSilent)
      return this.#retry(`process ${this.#pidOnDisk()} does not answer: kill it, and another one is started`);
    if (wasMet) this.#options.log.warn("guardian lost");
    // A guardian that has yielded has a successor, which listens already or will in a moment.
    if (wasMet) this.#connect();
    else this.#start();
  }

  #pidOnDisk(): string {
    return readIfReadable(join(this.#options.stateDirectory, "guardian.pid"))?.trim() ?? "of the guardian";
  }

  /** Starts a guardian. Its first output, or its end, decides what follows. Spec: GUARD-4 */
  #start(): void {
    if (this.#isStarting || this.#stopped) return;
    let child: ChildProcess;
    try {
      child = this.#spawn();
    } catch (error) {
      return this.#retry(String(error));
    }
    this.#isStarting = true;
    const goOn = (word: string) => {
      if (!this.#isStarting) return;
      this.#isStarting = false;
      child.stdout?.destroy();
      if (this.#stopped || this.#socket !== null) return;
      if (word === "ready") this.#connect();
      else this.#retry(word);
    };
    child.stdout?.setEncoding("utf8").once("data", (word: string) => goOn(word.trim()));
    child.once("exit", (code, signal) => goOn(`ended with ${signal ?? code}`));
    child.once("error", (error) => goOn(error.message));
  }

  #retry(why: string): void {
    this.#options.log.error(
      { why, retryMs: this.#retryMs },
      "no guardian: an agent that hangs would hold the server open",
    );
    this.#retryTimer = setTimeout(() => this.#connect(), this.#retryMs);
    this.#retryMs = Math.min(this.#retryMs * 2, LONGEST_RETRY_MS);
  }

  #spawn(): ChildProcess {
    const { stateDirectory, dataDirectory, fenceMs } = this.#options;
    const log = openLog(join(stateDirectory, "guardian.log"));
    try {
      const cache = compileCache();
      const args = [...NODE_FLAGS, PROGRAM, stateDirectory, dataDirectory, String(fenceMs)];
      const child = startProcess(
        { file: process.execPath, args, env: cache === undefined ? {} : { NODE_COMPILE_CACHE: cache } },
        { cwd: stateDirectory, detached: true, stdio: ["ignore", "pipe", log ?? "ignore"] },
      );
      child.unref();
      return child;
    } finally {
      if (log !== null) closeSync(log);
    }
  }
}

/** Null if the log cannot be opened, as on a full disk: the guardian works without it. */
function openLog(path: string): number | null {
  try {
    return openSync(path, "a", 0o600);
  } catch {
    return null;
  }
}
