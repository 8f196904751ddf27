/**
 * Observes the server, one observation at a time, so that the state machine never gets an older view after a newer one.
 */
import type { ShellHandle, ShellPorts } from "./ports.ts";

/**
 * A primary whose commits wait for replicas is observed at least this often, however rarely its agent polls. A wait is
 * measured only from the first observation that sees it. This is a little longer than the default poll interval, so that
 * it adds no observation there. Spec: SYNC-13
 */
const SYNC_PRIMARY_EVERY_MS = 1_200;

export class Observations {
  readonly #ports: ShellPorts;
  readonly #member: ShellHandle;
  #isObserving = false;
  /** Callbacks that need an observation which begins after this moment. */
  #waiting: (() => void)[] = [];
  /** Callbacks for which the running observation is recent enough. */
  #joined: (() => void)[] = [];
  #newestMonoMs = Number.NEGATIVE_INFINITY;
  #cancelNext: () => void = () => {};

  constructor(ports: ShellPorts, member: ShellHandle) {
    this.#ports = ports;
    this.#member = member;
  }

  stop(): void {
    this.#cancelNext();
  }

  /** How old the newest observation is. */
  get ageMs(): number {
    return this.#ports.clocks().monoMs - this.#newestMonoMs;
  }

  /** Calls `then` when the state machine has an observation that began after this call; at once without a server. */
  observe(then: () => void = () => {}): void {
    if (!this.#ports.hasServer) return then();
    this.#waiting.push(then);
    if (!this.#isObserving) this.#begin();
  }

  /**
   * Calls `then` at the end of the running observation, or starts one. If other callbacks are already waiting for a new
   * observation, `then` waits with them. The poll that `then` sends can then include what they report.
   */
  next(then: () => void): void {
    if (this.#isObserving && this.#waiting.length === 0) this.#joined.push(then);
    else this.observe(then);
  }

  #begin(): void {
    if (this.#member.isStopped) return;
    this.#isObserving = true;
    this.#cancelNext();
    const waiting = this.#waiting;
    this.#waiting = [];
    const after = this.#member.state.live.nonce;
    this.#ports.observe((view) => {
      const clocks = this.#ports.clocks();
      this.#isObserving = false;
      this.#newestMonoMs = clocks.monoMs;
      this.#member.handle({ kind: "observed", clocks, view, after });
      for (const then of [...waiting, ...this.#joined.splice(0)]) then();
      if (this.#waiting.length > 0 && !this.#isObserving) this.#begin();
      if (!this.#isObserving) this.#scheduleNext();
    });
  }

  #scheduleNext(): void {
    const { state, isStopped } = this.#member;
    if (!isStopped && state.phase.kind === "open" && state.durable.syncSet.k > 0)
      this.#cancelNext = this.#ports.after(SYNC_PRIMARY_EVERY_MS, () => this.observe());
  }
}
