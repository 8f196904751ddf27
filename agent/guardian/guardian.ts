/**
 * The guardian is a separate process that enforces the lease's deadline if the agent cannot. The agent reports each
 * lease to it. When that lease expires and the agent is gone or silent, the guardian kills every process of the
 * database server.
 *
 * It starts nothing, and writes none of the agent's files. It also does not release the epoch (declare that the server
 * can no longer write in it). An agent does that when it finds the server dead. Spec: PROOF-2, GUARD-3
 */
import { statSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { performance } from "node:perf_hooks";
import { join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { readBootId, readClocks } from "../os/clocks.ts";
import { serverProcesses } from "../os/processes.ts";
import {
  decideGuardianAction,
  mergeLeaseViews,
  type AgentStatus,
  type GuardianDecision,
  type LeaseView,
} from "./lease-view.ts";
import { killAll } from "./kill.ts";
import {
  GUARDIAN_VERSION,
  GuardianMessageReader,
  encodeGuardianMessage,
  type GuardianMessage,
  type AgentReport,
  asLeaseView,
  asLease,
} from "./lines.ts";
import { listenAsGuardian } from "./socket.ts";

/**
 * How often the clocks are read while a lease runs. One long timer would not do, because timers do not advance while
 * the machine is suspended. Spec: GUARD-2
 */
const POLL_EVERY_MS = 250;
/**
 * After its own start the guardian waits this long before it kills, because the agent may know of a lease extension
 * that is not on disk yet. Spec: GUARD-2
 */
const START_TIMEOUT_MS = 500;
const RETRY_KILL_MS = 20;
const HOUSEKEEPING_MS = 5_000;
/**
 * The guardian exits after this long without an agent and without a server. It also exits when the state directory is
 * gone, unless the server may still be writable. Spec: GUARD-4
 */
const IDLE_MS = 60_000;

export interface GuardianOptions {
  stateDirectory: string;
  /** The state to assume until the agent sends its first report. */
  report: AgentReport;
  log: (event: string, data: Record<string, unknown>) => void;
  /** Called when there is nothing left to guard, or when another guardian has taken over. */
  onEnd: () => void;
}

export class Guardian {
  readonly #options: GuardianOptions;
  readonly #bootId = readBootId();
  readonly #startedMs = performance.now();
  readonly #directoryId: string | null;
  #report: AgentReport;
  #agent: Socket | null = null;
  #hasAgentReported = false;
  #timer: NodeJS.Timeout | null = null;
  #hasHandledExpiry = false;
  #isKilling = false;
  #lastError: string | null = null;
  /** The error of the last attempt to kill the server; null if that attempt did not fail. */
  #lastKillError: string | null = null;
  /**
   * The epoch whose server this guardian has killed. It is killed only once, because a server that is started
   * afterwards starts read-only.
   */
  #killedEpoch: number | null = null;
  #idleSinceMs: number | null = null;

  constructor(options: GuardianOptions) {
    this.#options = options;
    this.#report = options.report;
    this.#directoryId = readDirectoryId(options.stateDirectory);
    this.#readFiles();
  }

  /** Listens for the agent and starts watching the deadline. Resolves when an agent can connect. */
  async start(): Promise<void> {
    const server = createServer((socket) => this.#acceptConnection(socket));
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.once("listening", resolve);
      listenAsGuardian(server, this.#options.stateDirectory);
    });
    setInterval(() => this.#exitIfUnneeded(), HOUSEKEEPING_MS);
    this.check();
  }

  /**
   * Reads the clocks and acts on the lease's deadline. Nothing else watches that deadline, so this never throws: after
   * an error it schedules another check.
   */
  check(): void {
    if (this.#timer) clearTimeout(this.#timer);
    try {
      this.#act();
    } catch (error) {
      this.handleError(error);
    }
  }

  /** Logs an error unless it repeats the previous one, and schedules another check. */
  handleError(error: unknown): void {
    if (String(error) !== this.#lastError) this.#options.log("stumbled", { error: String(error) });
    this.#lastError = String(error);
    this.#scheduleCheck(POLL_EVERY_MS);
  }

  /**
   * Does nothing, waits or kills the server, depending on the lease. Without its agent, the server runs only until the
   * lease expires. Spec: FENCE-5, GUARD-1, GUARD-3
   */
  #act(): void {
    if (this.#isKilling) return;
    const decision = this.#decide();
    switch (decision.kind) {
      case "rest":
        this.#hasHandledExpiry = false;
        this.#killedEpoch = null;
        return;
      case "wait":
        if (decision.isOver) this.#handleExpiryOnce();
        else this.#hasHandledExpiry = false;
        this.#killedEpoch = null;
        return this.#scheduleCheck(Math.min(decision.forMs, POLL_EVERY_MS));
      case "kill":
        if (this.#killedEpoch === this.#report.held.attempted) return;
        // The agent's files may hold an extension that was never reported, so read them and decide again before
        // killing.
        if (this.#handleExpiryOnce()) return this.check();
        void this.#kill();
    }
  }

  /**
   * Decides whether to kill the server. It reads the clocks again, because the timer that led here may have fired late.
   * Spec: GUARD-2
   */
  #decide(): GuardianDecision {
    const clocks = readClocks();
    const { held, isFencing, fenceMs } = this.#report;
    const agentStatus: AgentStatus = this.#agent === null ? "gone" : isFencing ? "fencing" : "silent";
    const decision = decideGuardianAction(held, { agentStatus, fenceMs }, { bootId: this.#bootId, clocks });
    const earlyMs = this.#hasAgentReported ? 0 : START_TIMEOUT_MS - (performance.now() - this.#startedMs);
    return decision.kind === "kill" && earlyMs > 0 ? { kind: "wait", forMs: earlyMs, isOver: true } : decision;
  }

  /**
   * Runs once when a lease expires: reads the agent's files in case they hold an extension, and wakes an agent whose
   * timer is late. Returns false if that was done already. Spec: GUARD-2
   */
  #handleExpiryOnce(): boolean {
    if (this.#hasHandledExpiry) return false;
    this.#hasHandledExpiry = true;
    this.#readFiles();
    this.#agent?.write(encodeGuardianMessage({ kind: "look" }));
    return true;
  }

  #scheduleCheck(ms: number): void {
    if (this.#timer) clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.check(), Math.max(1, Math.ceil(ms)));
  }

  /** Kills the server, unless a report that arrives meanwhile makes that unnecessary. Spec: GUARD-1 */
  async #kill(): Promise<void> {
    this.#isKilling = true;
    const { dataDirectory, held } = this.#report;
    const { log } = this.#options;
    const beganMs = performance.now();
    let isDone = false;
    let killError: string | null = null;
    try {
      const killed = await killAll(dataDirectory, () => this.#decide().kind === "kill");
      isDone = killed !== null;
      const data = { epoch: held.attempted, agent: this.#agent === null ? "gone" : "silent", processes: killed };
      log(isDone ? "killed" : "called-off", { ...data, tookMs: Math.round(performance.now() - beganMs) });
    } catch (error) {
      // The kill is retried indefinitely, so the same error is logged only once.
      if (String(error) !== this.#lastKillError) log("cannot-kill", { epoch: held.attempted, error: String(error) });
      killError = String(error);
    }
    this.#lastKillError = killError;
    this.#isKilling = false;
    if (isDone) this.#killedEpoch = held.attempted;
    this.#scheduleCheck(isDone ? 0 : RETRY_KILL_MS);
  }

  #readFiles(): void {
    const stored = readStoredLeaseView(this.#options.stateDirectory);
    if (stored) this.#report = { ...this.#report, held: mergeLeaseViews(this.#report.held, stored, this.#bootId) };
  }

  #acceptConnection(socket: Socket): void {
    const reader = new GuardianMessageReader();
    socket.setEncoding("utf8");
    socket.on("error", () => socket.destroy());
    socket.on("close", () => this.#onDisconnect(socket));
    socket.on("data", (chunk: string) => {
      try {
        for (const message of reader.push(chunk)) this.#receive(socket, message);
      } catch (error) {
        this.#options.log("connection-dropped", { error: String(error) });
        socket.destroy();
      }
    });
    socket.write(encodeGuardianMessage({ kind: "hello", version: GUARDIAN_VERSION, pid: process.pid }));
  }

  #receive(socket: Socket, message: GuardianMessage): void {
    switch (message.kind) {
      case "told": {
        if (this.#agent !== socket) this.#agent?.destroy();
        this.#agent = socket;
        this.#hasAgentReported = true;
        const { kind: _, ...report } = message;
        // An agent that has lost its state file reports no epoch. Its report is merged with the known state, so that
        // the guardian still enforces the lease of a server that may be writable.
        const { held } = this.#report;
        const isReignOver = held.attempted <= held.released || this.#killedEpoch === held.attempted;
        this.#report = isReignOver ? report : { ...report, held: mergeLeaseViews(held, report.held, this.#bootId) };
        return this.check();
      }
      case "yield":
        this.#options.log("yielded", {});
        socket.end(encodeGuardianMessage({ kind: "told", ...this.#report }), () => this.#options.onEnd());
        return;
      case "hello":
      case "look":
        throw new Error(`"${message.kind}" is not said to a guardian`);
    }
  }

  /** Reads the agent's files again, because an agent may have stored a change and exited before it reported it. */
  #onDisconnect(socket: Socket): void {
    if (this.#agent !== socket) return;
    this.#agent = null;
    this.#report = { ...this.#report, isFencing: false };
    this.#readFiles();
    this.check();
  }

  #exitIfUnneeded(): void {
    const { stateDirectory, log, onEnd } = this.#options;
    // While the server may be writable the guardian must not exit, even if the state directory was deleted.
    const isGuarding = this.#decide().kind !== "rest" && this.#killedEpoch !== this.#report.held.attempted;
    if (this.#isKilling || isGuarding) return;
    if (readDirectoryId(stateDirectory) !== this.#directoryId) {
      log("ended", { why: "the state directory is gone" });
      return onEnd();
    }
    if (this.#agent !== null || this.#hasServer()) {
      this.#idleSinceMs = null;
      return;
    }
    this.#idleSinceMs ??= performance.now();
    if (performance.now() - this.#idleSinceMs < IDLE_MS) return;
    log("ended", { why: "no agent and no server" });
    onEnd();
  }

  #hasServer(): boolean {
    const { dataDirectory } = this.#report;
    try {
      return serverProcesses(dataDirectory).length > 0;
    } catch {
      // A process that cannot be inspected may belong to the server.
      return true;
    }
  }
}

function readDirectoryId(directory: string): string | null {
  const stat = statSync(directory, { throwIfNoEntry: false });
  return stat ? `${stat.dev}:${stat.ino}` : null;
}

/**
 * Reads the lease state from the agent's files. Returns null if they are unreadable, and the caller then keeps the last
 * report. Spec: GUARD-2
 */
export function readStoredLeaseView(stateDirectory: string): LeaseView | null {
  const state = readJson(join(stateDirectory, "state.json"));
  if (state === null) return null;
  try {
    return asLeaseView({ ...state, lease: readLease(stateDirectory) });
  } catch {
    return null;
  }
}

/** A missing or partly written lease file counts as no lease. */
function readLease(stateDirectory: string): LeaseView["lease"] {
  try {
    return asLease(readJson(join(stateDirectory, "lease.json"))?.["lease"] ?? null);
  } catch {
    return null;
  }
}

function readJson(path: string): Record<string, unknown> | null {
  const value = readJsonIfReadable(path);
  return typeof value === "object" ? (value as Record<string, unknown> | null) : null;
}
