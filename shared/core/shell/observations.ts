/**
 * Observes the server, one observation at a time, so that the state machine never gets an older view after a newer one.
 */
import type { ShellHandle, ShellPorts } from "./ports.ts";

export class Observations {
  readonly #ports: ShellPorts;
  readonly #member: ShellHandle;
  #isObserving = false;
  /** Callbacks that need an observation which begins after this moment. */
  #waiting: (() => void)[] = [];
  /** Callbacks for which the running observation is recent enough. */
  #joined: (() => void)[] = [];
  #newestMonoMs = Number.NEGATIVE_INFINITY;

  constructor(ports: ShellPorts, member: ShellHandle) {
    this.#ports = ports;
    this.#member = member;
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
    });
  }
}
