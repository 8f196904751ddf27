/**
 * Probes whether the other members' servers are reachable, as the coordinator orders, and keeps the results for the
 * polls. Spec: REACH-1
 */
import type { ReachOrder } from "../../domain/messages.ts";
import type { Reach } from "../../domain/reach.ts";
import type { ShellPorts } from "./ports.ts";

/** A server that was not reached is tried again after this long at the latest. */
const RETRY_MS = 2_000;

interface Watch {
  order: ReachOrder;
  found: Reach | null;
  /** Since when all attempts have had the present result. */
  sinceMs: number;
  cancel: () => void;
}

export class ReachProbes {
  readonly #ports: ShellPorts;
  readonly #onNews: () => void;
  readonly #watches = new Set<Watch>();

  /** `onChange` is called for the first result of an order, and whenever the result changes. */
  constructor(ports: ShellPorts, onNews: () => void) {
    this.#ports = ports;
    this.#onNews = onNews;
  }

  /**
   * The poll's `reach` field. It is omitted on a host that cannot probe, so that the coordinator does not wait for
   * results.
   */
  get report(): { reach?: Reach[] } {
    if (!this.#ports.reach) return {};
    return { reach: [...this.#watches].flatMap(({ found }) => found ?? []) };
  }

  /** Replaces all earlier orders. */
  obey(orders: readonly ReachOrder[]): void {
    for (const watch of this.#watches) {
      if (orders.some((order) => isSame(order, watch.order))) continue;
      watch.cancel();
      this.#watches.delete(watch);
    }
    for (const order of orders) {
      if ([...this.#watches].some((watch) => isSame(order, watch.order))) continue;
      const watch = { order, found: null, sinceMs: 0, cancel: () => {} };
      this.#watches.add(watch);
      this.#probe(watch);
    }
  }

  #probe(watch: Watch): void {
    const { reach, clocks, after } = this.#ports;
    const { server, id, everyMs } = watch.order;
    reach?.(server, (isReached, isUnresolved = false) => {
      if (!this.#watches.has(watch)) return;
      const nowMs = clocks().monoMs;
      const isNews = watch.found?.isReached !== isReached;
      if (isNews) watch.sinceMs = nowMs;
      watch.found = {
        member: server.member,
        id,
        isReached,
        forMs: Math.max(0, Math.floor(nowMs - watch.sinceMs)),
        ...(isUnresolved && { isUnresolved }),
      };
      watch.cancel = after(isReached ? everyMs : Math.min(everyMs, RETRY_MS), () => this.#probe(watch));
      if (isNews) this.#onNews();
    });
  }
}

function isSame(a: ReachOrder, b: ReachOrder): boolean {
  return a.server.member === b.server.member && a.id === b.id;
}
