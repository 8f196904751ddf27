/** Observes the server, one observation at a time, so that the state machine gets them in their order. */
import type { Member, ShellPorts } from "./ports.ts";

export class Observations {
  readonly #ports: ShellPorts;
  readonly #member: Member;
  #isObserving = false;
  /** Callbacks that need an observation which begins after this moment. */
  #waiting: (() => void)[] = [];
  /** Callbacks for the end of the observation under way. */
  #joined: (() => void)[] = [];
  #newestMonoMs = Number.NEGATIVE_INFINITY;

  constructor(ports: ShellPorts, member: Member) {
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
   * Calls `then` at the end of the observation that is under way, or of a new one. If somebody waits for a new one, `then` goes along: it
   * can report what they are waiting to tell.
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
