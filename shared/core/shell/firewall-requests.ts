/** Tracks the requests for the lease firewall, so that a promotion can wait until its firewall is installed. */
import type { MemberEffect } from "../member/state.ts";
import type { ShellHandle, TaskOutcome, ShellPorts } from "./ports.ts";

interface Waiter {
  /** The newest request when the wait began. The success of this request or any later one ends the wait. */
  fromId: number;
  callback: (outcome: TaskOutcome) => void;
}

export class FirewallRequests {
  readonly #ports: ShellPorts;
  readonly #member: ShellHandle;
  #newestId = 0;
  /** The outcome of the newest request; null while the kernel carries it out. */
  #outcome: TaskOutcome | null = { ok: true };
  #waiters: Waiter[] = [];

  constructor(ports: ShellPorts, member: ShellHandle) {
    this.#ports = ports;
    this.#member = member;
  }

  add({ id, rule }: Extract<MemberEffect, { kind: "firewall" }>): void {
    this.#newestId = id;
    this.#outcome = null;
    this.#ports.setFirewall(rule, (outcome) => {
      this.#member.handle({ kind: "firewall-set", clocks: this.#ports.clocks(), id, outcome });
      this.#settle(id, outcome);
    });
  }

  /**
   * Calls `then` when the requested rule is installed, or the newest request has failed. If that is known already, it
   * calls `then` at once.
   */
  whenSet(then: (outcome: TaskOutcome) => void): void {
    if (this.#outcome) then(this.#outcome);
    else this.#waiters.push({ fromId: this.#newestId, callback: then });
  }

  /**
   * Passes a request's outcome to the callbacks that wait for it. The failure of an older request is not passed on, and
   * they wait for the newer one. A request fails when a newer one replaces it, which any lease extension may cause.
   */
  #settle(id: number, outcome: TaskOutcome): void {
    const isNewest = id === this.#newestId;
    if (isNewest) this.#outcome = outcome;
    const isSettled = ({ fromId }: Waiter): boolean => isNewest || (outcome.ok && id >= fromId);
    const settled = this.#waiters.filter(isSettled);
    this.#waiters = this.#waiters.filter((waiter) => !isSettled(waiter));
    for (const { callback } of settled) callback(outcome);
  }
}
