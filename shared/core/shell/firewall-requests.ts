/** Tracks the requests for the lease firewall, so that an opening can wait until its firewall is installed. */
import type { MemberEffect } from "../member/state.ts";
import type { Member, Outcome, ShellPorts } from "./ports.ts";

interface Waiting {
  /** The newest request when the wait began. The success of this request or any later one ends the wait. */
  fromId: number;
  goOn: (outcome: Outcome) => void;
}

export class FirewallRequests {
  readonly #ports: ShellPorts;
  readonly #member: Member;
  #newestId = 0;
  /** The outcome of the newest request; null while the kernel carries it out. */
  #outcome: Outcome | null = { ok: true };
  #waiting: Waiting[] = [];

  constructor(ports: ShellPorts, member: Member) {
    this.#ports = ports;
    this.#member = member;
  }

  add({ id, rule }: Extract<MemberEffect, { kind: "firewall" }>): void {
    this.#newestId = id;
    this.#outcome = null;
    this.#ports.setFirewall(rule, (outcome) => {
      this.#member.handle({ kind: "firewall-set", clocks: this.#ports.clocks(), id, outcome });
      this.#end(id, outcome);
    });
  }

  /**
   * Calls `then` when the requested rule is installed, or the newest request has failed. If that is known already, it
   * calls `then` at once.
   */
  whenSet(then: (outcome: Outcome) => void): void {
    if (this.#outcome) then(this.#outcome);
    else this.#waiting.push({ fromId: this.#newestId, goOn: then });
  }

  /**
   * A request fails when a newer one replaces it, which any lease extension may cause. Waiters then wait for the newer
   * request.
   */
  #end(id: number, outcome: Outcome): void {
    const isNewest = id === this.#newestId;
    if (isNewest) this.#outcome = outcome;
    const isOver = ({ fromId }: Waiting): boolean => isNewest || (outcome.ok && id >= fromId);
    const over = this.#waiting.filter(isOver);
    this.#waiting = this.#waiting.filter((waiting) => !isOver(waiting));
    for (const { goOn } of over) goOn(outcome);
  }
}
