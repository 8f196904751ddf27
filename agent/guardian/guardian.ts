/**
 * The guardian is a separate process that enforces the lease's deadline if the agent cannot. The agent reports each
 * lease to it. When that lease expires and the agent is gone or silent, the guardian kills every process of the
 * database server.
 *
 * It starts nothing, writes none of the agent's files and releases no epoch. An agent releases the epoch when it finds
 * the server dead.
 */
import { statSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { performance } from "node:perf_hooks";
import { join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { readBootId, readClocks } from "../os/clocks.ts";
import { serverProcesses } from "../os/processes.ts";
import { judge, newest, type Attendance, type Verdict, type LeaseView } from "./lease-view.ts";
import { killAll } from "./kill.ts";
import { GUARDIAN_VERSION, LineReader, lineOf, type Line, type AgentReport, asLeaseView, asLease } from "./lines.ts";
import { listenAsGuardian } from "./socket.ts";

/**
 * How often the clocks are read while a lease runs. One long timer would not do, because timers do not advance while
 * the machine is suspended.
 */
const POLL_EVERY_MS = 250;
/**
 * After its own start the guardian waits this long before it kills, because the agent may know of a lease extension
 * that is not on disk yet.
 */
const START_TIMEOUT_MS = 500;
const RETRY_KILL_MS = 20;
const HOUSEKEEPING_MS = 5_000;
/** The guardian exits after this long without an agent and without a server. */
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
  readonly #directory: string | null;
  #report: AgentReport;
  #agent: Socket | null = null;
  #hasMetAgent = false;
  #timer: NodeJS.Timeout | null = null;
  #isAtTheEnd = false;
  #isKilling = false;
  #lastError: string | null = null;
  /** The error of the last attempt to kill the server; null if that attempt did not fail. */
  #trouble: string | null = null;
  /**
   * The epoch whose server this guardian has killed. It is killed only once, because a server that is started
   * afterwards starts read-only.
   */
  #killedEpoch: number | null = null;
  #idleSinceMs: number | null = null;

  constructor(options: GuardianOptions) {
    this.#options = options;
    this.#report = options.report;
    this.#directory = identityOf(options.stateDirectory);
    this.#readFiles();
  }

  /** Listens for the agent and starts watching the deadline. Resolves when an agent can connect. */
  async start(): Promise<void> {
    const server = createServer((socket) => this.#meet(socket));
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.once("listening", resolve);
      listenAsGuardian(server, this.#options.stateDirectory);
    });
    setInterval(() => this.#keepHouse(), HOUSEKEEPING_MS);
    this.look();
  }

  /**
   * Reads the clocks and acts on the deadline. It never throws, and an error schedules another check, because nothing
   * else watches the deadline.
   */
  look(): void {
    if (this.#timer) clearTimeout(this.#timer);
    try {
      this.#act();
    } catch (error) {
      this.stumble(error);
    }
  }

  /** Logs an error unless it repeats the previous one, and schedules another check. */
  stumble(error: unknown): void {
    if (String(error) !== this.#lastError) this.#options.log("stumbled", { error: String(error) });
    this.#lastError = String(error);
    this.#lookIn(POLL_EVERY_MS);
  }

  /**
   * Rests, waits or kills, as the lease demands. The server outlives its agent only for as long as the lease runs.
   * Spec: FENCE-5, GUARD-1, GUARD-3
   */
  #act(): void {
    if (this.#isKilling) return;
    const verdict = this.#verdict();
    switch (verdict.kind) {
      case "rest":
        this.#isAtTheEnd = false;
        this.#killedEpoch = null;
        return;
      case "wait":
        if (verdict.isOver) this.#meetTheEnd();
        else this.#isAtTheEnd = false;
        this.#killedEpoch = null;
        return this.#lookIn(Math.min(verdict.forMs, POLL_EVERY_MS));
      case "kill":
        if (this.#killedEpoch === this.#report.held.attempted) return;
        // The agent's files may hold an extension that was never reported, so read them and decide again before
        // killing.
        if (this.#meetTheEnd()) return this.look();
        void this.#kill();
    }
  }

  /** Decides from the present clocks, not from the timer that fired, which may be late. Spec: GUARD-2 */
  #verdict(): Verdict {
    const clocks = readClocks();
    const { held, isFencing, fenceMs } = this.#report;
    const attendance: Attendance = this.#agent === null ? "gone" : isFencing ? "fencing" : "silent";
    const verdict = judge(held, { attendance, fenceMs }, { bootId: this.#bootId, clocks });
    const earlyMs = this.#hasMetAgent ? 0 : START_TIMEOUT_MS - (performance.now() - this.#startedMs);
    return verdict.kind === "kill" && earlyMs > 0 ? { kind: "wait", forMs: earlyMs, isOver: true } : verdict;
  }

  /**
   * Runs once when a lease expires: reads the agent's files in case they hold an extension, and wakes an agent whose
   * timer is late. Returns false if that was done already. Spec: GUARD-2
   */
  #meetTheEnd(): boolean {
    if (this.#isAtTheEnd) return false;
    this.#isAtTheEnd = true;
    this.#readFiles();
    this.#agent?.write(lineOf({ kind: "look" }));
    return true;
  }

  #lookIn(ms: number): void {
    if (this.#timer) clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.look(), Math.max(1, Math.ceil(ms)));
  }

  /** Kills the server, unless a report that arrives meanwhile makes that unnecessary. Spec: GUARD-1 */
  async #kill(): Promise<void> {
    this.#isKilling = true;
    const { dataDirectory, held } = this.#report;
    const { log } = this.#options;
    const beganMs = performance.now();
    let isDone = false;
    let trouble: string | null = null;
    try {
      const killed = await killAll(dataDirectory, () => this.#verdict().kind === "kill");
      isDone = killed !== null;
      const data = { epoch: held.attempted, agent: this.#agent === null ? "gone" : "silent", processes: killed };
      log(isDone ? "killed" : "called-off", { ...data, tookMs: Math.round(performance.now() - beganMs) });
    } catch (error) {
      // The kill is retried indefinitely, so the same error is logged only once.
      if (String(error) !== this.#trouble) log("cannot-kill", { epoch: held.attempted, error: String(error) });
      trouble = String(error);
    }
    this.#trouble = trouble;
    this.#isKilling = false;
    if (isDone) this.#killedEpoch = held.attempted;
    this.#lookIn(isDone ? 0 : RETRY_KILL_MS);
  }

  #readFiles(): void {
    const kept = readMetadata(this.#options.stateDirectory);
    if (kept) this.#report = { ...this.#report, held: newest(this.#report.held, kept, this.#bootId) };
  }

  #meet(socket: Socket): void {
    const reader = new LineReader();
    socket.setEncoding("utf8");
    socket.on("error", () => socket.destroy());
    socket.on("close", () => this.#part(socket));
    socket.on("data", (chunk: string) => {
      try {
        for (const line of reader.push(chunk)) this.#receive(socket, line);
      } catch (error) {
        this.#options.log("connection-dropped", { error: String(error) });
        socket.destroy();
      }
    });
    socket.write(lineOf({ kind: "hello", version: GUARDIAN_VERSION, pid: process.pid }));
  }

  #receive(socket: Socket, line: Line): void {
    switch (line.kind) {
      case "told": {
        if (this.#agent !== socket) this.#agent?.destroy();
        this.#agent = socket;
        this.#hasMetAgent = true;
        const { kind: _, ...report } = line;
        // An agent that has lost its state file reports no epoch. Its report is merged with the known state, so that
        // the guardian still enforces the lease of a server that may be writable.
        const { held } = this.#report;
        const isOver = held.attempted <= held.released || this.#killedEpoch === held.attempted;
        this.#report = isOver ? report : { ...report, held: newest(held, report.held, this.#bootId) };
        return this.look();
      }
      case "yield":
        this.#options.log("yielded", {});
        socket.end(lineOf({ kind: "told", ...this.#report }), () => this.#options.onEnd());
        return;
      case "hello":
      case "look":
        throw new Error(`"${line.kind}" is not said to a guardian`);
    }
  }

  /** Reads the agent's files again, because an agent may have stored a change and exited before it reported it. */
  #part(socket: Socket): void {
    if (this.#agent !== socket) return;
    this.#agent = null;
    this.#report = { ...this.#report, isFencing: false };
    this.#readFiles();
    this.look();
  }

  #keepHouse(): void {
    const { stateDirectory, log, onEnd } = this.#options;
    // While the server may be writable the guardian must not exit, even if the state directory was deleted.
    const isGuarding = this.#verdict().kind !== "rest" && this.#killedEpoch !== this.#report.held.attempted;
    if (this.#isKilling || isGuarding) return;
    if (identityOf(stateDirectory) !== this.#directory) {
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

function identityOf(directory: string): string | null {
  const stat = statSync(directory, { throwIfNoEntry: false });
  return stat ? `${stat.dev}:${stat.ino}` : null;
}

/**
 * Reads the lease state from the agent's files. Returns null if they are unreadable, and the caller then keeps the last
 * report.
 */
export function readMetadata(stateDirectory: string): LeaseView | null {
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
