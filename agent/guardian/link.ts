/**
 * The agent's connection to its guardian. It connects to a running guardian if there is one, and starts one otherwise.
 * If the guardian exits, a new one is started immediately. Every connection begins with a complete report, so lost
 * reports do not matter.
 */
import { closeSync, openSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Logger } from "pino";
import type { MemberState } from "#shared/core/member/state.ts";
import { readIfReadable } from "#shared/io/read-file.ts";
import { getCompileCacheDirectory } from "../process/compile-cache.ts";
import { GUARDIAN_VERSION, GuardianMessageReader, encodeGuardianMessage, type GuardianMessage } from "./lines.ts";
import { connectGuardian } from "./socket.ts";
import { startProcess, type ChildProcess } from "../os/programs.ts";

/** The guardian's entry point is next to this file in the sources, and next to the agent's in a bundle. */
const PROGRAM = fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "main.ts" : "guardian.cjs", import.meta.url));
/** The guardian needs little memory. These limits keep V8 from accumulating garbage. */
const SMALL_HEAP_FLAGS = ["--max-old-space-size=16", "--max-semi-space-size=1"];
/** The delay before the next attempt when no guardian comes up. It doubles each time, up to `MAX_RETRY_MS`. */
const FIRST_RETRY_MS = 50;
const MAX_RETRY_MS = 5_000;
/**
 * A guardian sends `hello` as soon as the agent connects. Without it after this long, the guardian is taken to hang.
 */
const HELLO_TIMEOUT_MS = 2_000;

export interface GuardianLinkOptions {
  stateDirectory: string;
  dataDirectory: string;
  fenceMs: number;
  /** Called when the lease has expired according to the guardian's clocks. The agent must then check its deadlines. */
  onLeaseExpired: () => void;
  log: Logger;
}

export class GuardianLink {
  readonly #options: GuardianLinkOptions;
  #socket: Socket | null = null;
  /** Whether the guardian has sent `hello` on the present connection. */
  #isConnected = false;
  #helloTimer: NodeJS.Timeout | null = null;
  #hasHelloTimedOut = false;
  #reported: { state: Pick<MemberState, "durable" | "phase">; line: string } | null = null;
  #lastSentLine = "";
  #retryMs = FIRST_RETRY_MS;
  #retryTimer: NodeJS.Timeout | null = null;
  #isStarting = false;
  #stopped = false;
  #onConnected: () => void = () => {};

  constructor(options: GuardianLinkOptions) {
    this.#options = options;
    this.#connect();
  }

  /**
   * Resolves to true as soon as a guardian is connected, or to false after `timeoutMs`. An agent that starts beside a
   * writable server does not wait for this, because its lease is running. Spec: GUARD-4
   */
  async waitUntilConnected(timeoutMs: number): Promise<boolean> {
    if (this.#isConnected) return true;
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(false), timeoutMs);
      this.#onConnected = () => {
        clearTimeout(timer);
        resolve(true);
      };
    });
  }

  /**
   * Sends the state to the guardian if it has changed. Call this before any effect that depends on the change, such as
   * making the server writable.
   */
  report(state: Pick<MemberState, "durable" | "phase">): void {
    if (this.#reported?.state.durable === state.durable && this.#reported.state.phase === state.phase) return;
    const { attempted, released, policy, policyVersion, lease } = state.durable;
    const { dataDirectory, fenceMs } = this.#options;
    const held = { attempted, released, policy, policyVersion, lease };
    const isFencing = state.phase.kind === "fencing";
    this.#reported = { state, line: encodeGuardianMessage({ kind: "told", dataDirectory, fenceMs, held, isFencing }) };
    this.#sendReport();
  }

  /** Disconnects from the guardian, which keeps running. */
  stop(): void {
    this.#stopped = true;
    if (this.#retryTimer) clearTimeout(this.#retryTimer);
    this.#socket?.destroy();
  }

  #sendReport(): void {
    const line = this.#reported?.line;
    const socket = this.#socket;
    // Reports are not queued for a guardian that does not read. It gets the newest one when the socket drains.
    if (!socket || !this.#isConnected || line === undefined || line === this.#lastSentLine || socket.writableNeedDrain)
      return;
    this.#lastSentLine = line;
    socket.write(line);
  }

  #connect(): void {
    try {
      this.#attachSocket(connectGuardian(this.#options.stateDirectory));
    } catch (error) {
      this.#retry(String(error));
    }
  }

  #attachSocket(socket: Socket): void {
    const reader = new GuardianMessageReader();
    this.#socket = socket;
    this.#helloTimer = setTimeout(() => {
      this.#hasHelloTimedOut = true;
      socket.destroy();
    }, HELLO_TIMEOUT_MS);
    socket.setEncoding("utf8");
    socket.on("error", () => socket.destroy());
    socket.on("drain", () => this.#sendReport());
    socket.on("close", () => this.#onDisconnect());
    socket.on("data", (chunk: string) => {
      try {
        for (const message of reader.push(chunk)) this.#receive(message);
      } catch (error) {
        this.#options.log.error({ error: String(error) }, "the guardian's message is not understood");
        socket.destroy();
      }
    });
  }

  #receive(message: GuardianMessage): void {
    switch (message.kind) {
      case "hello":
        this.#clearHelloTimer();
        this.#isConnected = true;
        this.#lastSentLine = "";
        this.#retryMs = FIRST_RETRY_MS;
        this.#options.log.info({ pid: message.pid, version: message.version }, "guardian stands");
        this.#sendReport();
        this.#onConnected();
        // The old guardian keeps watching the deadline until the new one has taken over.
        if (message.version < GUARDIAN_VERSION) this.#start();
        return;
      case "look":
        return this.#options.onLeaseExpired();
      case "told":
      case "yield":
        throw new Error(`"${message.kind}" is not said to an agent`);
    }
  }

  #clearHelloTimer(): void {
    if (this.#helloTimer) clearTimeout(this.#helloTimer);
    this.#helloTimer = null;
  }

  #onDisconnect(): void {
    const wasConnected = this.#isConnected;
    const hasHelloTimedOut = this.#hasHelloTimedOut;
    this.#clearHelloTimer();
    this.#socket = null;
    this.#isConnected = false;
    this.#hasHelloTimedOut = false;
    if (this.#stopped) return;
    // A guardian that hangs still holds the directory's lock, so starting another one would not help.
    if (hasHelloTimedOut)
      return this.#retry(`process ${this.#readPidFile()} does not answer: kill it, and another one is started`);
    if (wasConnected) this.#options.log.warn("guardian lost");
    // Try to reconnect before starting a guardian. If a newer guardian has replaced this one, it is listening already
    // or will be in a moment.
    if (wasConnected) this.#connect();
    else this.#start();
  }

  #readPidFile(): string {
    return readIfReadable(join(this.#options.stateDirectory, "guardian.pid"))?.trim() ?? "of the guardian";
  }

  /**
   * Starts a guardian, and connects when it prints "ready". Any other output, or its exit, leads to a retry.
   * Spec: GUARD-4
   */
  #start(): void {
    if (this.#isStarting || this.#stopped) return;
    let child: ChildProcess;
    try {
      child = this.#spawn();
    } catch (error) {
      return this.#retry(String(error));
    }
    this.#isStarting = true;
    const onStartResult = (output: string) => {
      if (!this.#isStarting) return;
      this.#isStarting = false;
      child.stdout?.destroy();
      if (this.#stopped || this.#socket !== null) return;
      if (output === "ready") this.#connect();
      else this.#retry(output);
    };
    child.stdout?.setEncoding("utf8").once("data", (output: string) => onStartResult(output.trim()));
    child.once("exit", (code, signal) => onStartResult(`ended with ${signal ?? code}`));
    child.once("error", (error) => onStartResult(error.message));
  }

  #retry(why: string): void {
    this.#options.log.error(
      { why, retryMs: this.#retryMs },
      "no guardian: an agent that hangs would hold the server open",
    );
    this.#retryTimer = setTimeout(() => this.#connect(), this.#retryMs);
    this.#retryMs = Math.min(this.#retryMs * 2, MAX_RETRY_MS);
  }

  #spawn(): ChildProcess {
    const { stateDirectory, dataDirectory, fenceMs } = this.#options;
    const log = openLog(join(stateDirectory, "guardian.log"));
    try {
      const cache = getCompileCacheDirectory();
      const args = [...SMALL_HEAP_FLAGS, PROGRAM, stateDirectory, dataDirectory, String(fenceMs)];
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

/** Returns null if the log cannot be opened, as on a full disk. The guardian also works without a log. */
function openLog(path: string): number | null {
  try {
    return openSync(path, "a", 0o600);
  } catch {
    return null;
  }
}
