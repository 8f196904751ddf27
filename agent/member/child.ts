/** The agent's connection to its connector or its backup process. The agent never waits for either. Spec: PROC-2 */
import type { Socket } from "node:net";
import type { Logger } from "pino";
import * as z from "zod";
import { PROCESS_NOUNS, type ProcessName, type ProcessProblem } from "#shared/domain/processes.ts";
import { Deadline } from "../os/deadline.ts";
import { signal } from "../os/processes.ts";
import { formatLastOutput, startProcess } from "../os/programs.ts";
import { setAwakeTimeout, awakeMs } from "../os/awake-clock.ts";
import { LOG_LEVELS } from "../process/child-side.ts";
import { getCompileCacheDirectory } from "../process/compile-cache.ts";
import { type Message, MessageSocket } from "../process/message-socket.ts";
import type { Vitals } from "../process/vitals.ts";

/** A child that sends no message for `SILENT_MS` is reported, and after `HUNG_MS` it is killed. */
const SILENT_MS = 5_000;
export const HUNG_MS = 30_000;
/** A killed process exits at once, unless it is blocked on disk I/O. */
const EXIT_TIMEOUT_MS = 5_000;
/** How long each kind of problem stays in the report after the event. */
const PROBLEM_SHOWN_MS = { restarted: 60_000, fault: 600_000 };
const RESTART_DELAY_MS = { first: 100, longest: 5_000 };
const KEPT_STDERR_CHARS = 4_000;

/** A connector parses untrusted network input, so its messages are validated. */
const zVitals = z.object({ loopDelayMs: z.number(), faults: z.int().min(0), residentBytes: z.number() });
const zLogLine = z.object({ level: z.enum(LOG_LEVELS), fields: z.record(z.string(), z.unknown()), text: z.string() });

/** The health of one kind of child process, tracked across restarts. */
export class ProcessHealth {
  readonly name: ProcessName;
  readonly running = new Set<{ isSilent: boolean; silentMs: number; vitals: Vitals | null }>();
  faults = 0;
  restarts = 0;
  isMissingPort = false;
  #restarted = new Deadline(0);
  #faulted = new Deadline(0);
  #delayMs = 0;

  constructor(name: ProcessName) {
    this.name = name;
  }

  get trouble(): ProcessProblem | null {
    if ([...this.running].some(({ isSilent }) => isSilent)) return "silent";
    if (this.isMissingPort) return "not-listening";
    if (!this.#restarted.isExpired) return "restarted";
    return this.#faulted.isExpired ? null : "fault";
  }

  addFaults(count: number): void {
    if (count <= 0) return;
    this.faults += count;
    this.#faulted = new Deadline(PROBLEM_SHOWN_MS.fault);
  }

  /** Counts an unexpected exit, and returns how long to wait before the next start. */
  recordExit(): number {
    const { first, longest } = RESTART_DELAY_MS;
    this.#delayMs = this.#restarted.isExpired ? 0 : Math.min(longest, 2 * this.#delayMs || first);
    this.#restarted = new Deadline(PROBLEM_SHOWN_MS.restarted);
    this.restarts += 1;
    return this.#delayMs;
  }
}

export interface ChildHandle {
  pid: number;
  socket: Socket;
}

interface ChildSpawnOptions {
  program: string;
  env: NodeJS.ProcessEnv;
  cwd: string;
  /** These become the child's descriptors 4 and up. */
  inherited?: (Socket | number | "ignore")[];
  rank?: "tool";
}

/**
 * Starts a child process, and throws if that fails. The child gets a pipe as its stderr. If it shared the agent's
 * stderr, Node would switch that to blocking writes.
 */
export function spawnChild({ program, env, inherited = [], ...options }: ChildSpawnOptions, log: Logger): ChildHandle {
  const child = startProcess(
    { file: process.execPath, args: [program], env: { ...env, NODE_COMPILE_CACHE: getCompileCacheDirectory() } },
    { ...options, detached: true, stdio: ["ignore", "ignore", "pipe", "pipe", ...inherited] },
  );
  const { pid } = child;
  child.on("error", ({ message }) => log.error(message));
  if (pid === undefined) throw new Error(`${program} cannot be started`);
  let output = "";
  child.stderr?.setEncoding("utf8").on("data", (text: string) => (output = (output + text).slice(-KEPT_STDERR_CHARS)));
  child.once("close", (status, killer) => {
    if (status !== 0)
      log.warn(
        { pid },
        `${program} has exited: ${formatLastOutput({ how: killer ?? `exit status ${status}`, output })}`,
      );
  });
  return { pid, socket: child.stdio[3] as Socket };
}

interface ChildOptions<In> {
  health: ProcessHealth;
  log: Logger;
  onMessage: (message: In) => void;
  onClose: () => void;
}

export class Child<In extends Message, Out extends Message> {
  readonly pid: number;
  vitals: Vitals | null = null;
  readonly #options: ChildOptions<In>;
  readonly #messages: MessageSocket<Message, Out>;
  #lastMessageMs = awakeMs();
  #isKilled = false;

  constructor({ pid, socket }: ChildHandle, options: ChildOptions<In>) {
    this.pid = pid;
    this.#options = options;
    this.#messages = new MessageSocket(socket);
    this.#messages.onMessage = (message) => this.#receive(message);
    options.health.running.add(this);
    socket.once("close", () => {
      options.health.running.delete(this);
      options.onClose();
    });
  }

  /** The time since the child's last message. Time during which the agent itself was stalled does not count. */
  get silentMs(): number {
    return awakeMs() - this.#lastMessageMs;
  }

  get isSilent(): boolean {
    return this.silentMs >= SILENT_MS;
  }

  send(message: Out): void {
    this.#messages.send(message);
  }

  /**
   * Kills the child. Does nothing once the connection has closed, because the pid may then belong to another process.
   */
  kill(why: string): void {
    const { health, log } = this.#options;
    if (this.#isKilled || this.#messages.socket.destroyed) return;
    this.#isKilled = true;
    log.error({ pid: this.pid }, `${PROCESS_NOUNS[health.name]} ${why}, and is killed`);
    setAwakeTimeout(EXIT_TIMEOUT_MS, () => this.disconnect());
    signal(this.pid, "SIGKILL");
  }

  disconnect(): void {
    this.#messages.socket.destroy();
  }

  #receive(message: Message & { vitals?: unknown }): void {
    const { health, log, onMessage } = this.#options;
    this.#lastMessageMs = awakeMs();
    if (message.kind === "log") {
      const { level, fields, text } = zLogLine.parse(message);
      log[level](fields, text);
    } else if (message.kind === "heartbeat") {
      const vitals = zVitals.parse(message.vitals);
      health.addFaults(vitals.faults - (this.vitals?.faults ?? 0));
      this.vitals = vitals;
    } else onMessage(message as In);
  }
}
