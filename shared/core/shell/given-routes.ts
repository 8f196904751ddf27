/**
 * Remembers to which hosts this agent has given a route to its own server. The coordinator does not see those routes,
 * and must know of them before it lets the server run beside a successor. Spec: READ-5
 */
import { type Clocks, smallestElapsedMs } from "../../domain/clocks.ts";
import type { Poll } from "../../domain/messages.ts";
import type { MemberDurable } from "../member/state.ts";

interface Period {
  base: Clocks;
  forMs: number;
}

export class GivenRoutes {
  readonly #byHost = new Map<string, Period>();
  /** The time in which routes may run that an earlier agent process has given. */
  readonly #unknown: Period | null;

  constructor({ attempted, upstream, promiseBindsMs }: MemberDurable, clocks: Clocks) {
    this.#unknown = attempted > 0 && upstream === null ? { base: clocks, forMs: promiseBindsMs } : null;
  }

  /** `forMs` must be longer than the route is valid, by a margin for the clock of `host`. */
  record(host: string, period: Period): void {
    const known = this.#byHost.get(host);
    const leftMs = known ? countLeftMs(known, period.base) : 0;
    if (period.forMs > leftMs) this.#byHost.set(host, period);
  }

  report(clocks: Clocks): Pick<Poll, "routedHosts"> {
    if (this.#unknown && countLeftMs(this.#unknown, clocks) > 0) return { routedHosts: "unknown" };
    for (const [host, period] of this.#byHost) if (countLeftMs(period, clocks) <= 0) this.#byHost.delete(host);
    return this.#byHost.size > 0 ? { routedHosts: [...this.#byHost.keys()] } : {};
  }
}

function countLeftMs({ base, forMs }: Period, clocks: Clocks): number {
  return forMs - smallestElapsedMs(base, clocks);
}
