/**
 * Whether a primary still answers new connections. The agent's own session is old, and works without the process or
 * thread that accepts new ones. So the agent connects now and then, and waits for the server's first byte. Any byte will
 * do: a server that is full, or refuses the login, has answered.
 */
import type { Observation } from "../engine.ts";

/** Opens a connection. Calls `onEnd` when the server has answered or the connection has failed. Returns what closes it. */
export type Dial = (onEnd: () => void) => () => void;

export interface AcceptWatchOptions {
  dial: Dial;
  /** The pause between two connections. Each costs the server a process or a thread. */
  everyMs: number;
  /** Whether the process that accepts connections is seen to be stopped. Called at every probe, and must not throw. */
  isStopped?: () => boolean;
}

/** Spec: FENCE-8 */
export class AcceptWatch {
  readonly #options: AcceptWatchOptions;
  /** When the next connection is due; null while the server is no primary. */
  #dueMs: number | null = null;
  #attempt: { isPending: boolean; close: () => void } | null = null;
  /** The first of the probes in a row that found new connections unanswered. A paused agent may be late to see an answer. */
  #sinceMs: number | null = null;

  constructor(options: AcceptWatchOptions) {
    this.#options = options;
  }

  /** Adds `acceptWaitMs` to an observation. */
  after(observation: Observation): Observation {
    const { report, health } = observation;
    // A server that has never answered this agent may be a primary. The silence of a known one counts as a stalled commit.
    const isWatched =
      report.state === "running" ? report.writable : report.state === "unresponsive" && health.commitWaitMs === null;
    if (!isWatched) {
      this.close();
      return observation;
    }
    const nowMs = performance.now();
    const isWaiting = this.#attempt?.isPending === true || this.#options.isStopped?.() === true;
    this.#sinceMs = isWaiting ? (this.#sinceMs ?? nowMs) : null;
    this.#dueMs ??= nowMs + this.#options.everyMs;
    if (!isWaiting && nowMs >= this.#dueMs) this.#dial(nowMs);
    if (this.#sinceMs === null) return observation;
    return { ...observation, health: { ...health, acceptWaitMs: Math.round(nowMs - this.#sinceMs) } };
  }

  close(): void {
    this.#attempt?.close();
    this.#attempt = null;
    this.#dueMs = null;
    this.#sinceMs = null;
  }

  #dial(nowMs: number): void {
    this.#attempt?.close();
    this.#dueMs = nowMs + this.#options.everyMs;
    const attempt = { isPending: true, close: () => {} };
    this.#attempt = attempt;
    attempt.close = this.#options.dial(() => (attempt.isPending = false));
  }
}
