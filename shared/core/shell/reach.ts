/**
 * Probes whether the other members' servers are reachable, as the coordinator orders, and keeps the results for the
 * polls. Spec: REACH-1
 */
import type { ReachOrder } from "../../domain/messages.ts";
import type { ReachResult } from "../../domain/reach.ts";
import type { ShellPorts } from "./ports.ts";

/** A server that was not reached is tried again after this long at the latest. */
const RETRY_MS = 2_000;

interface ReachProbe {
  order: ReachOrder;
  found: ReachResult | null;
  /** Since when all attempts have had the present result. */
  sinceMs: number;
  cancel: () => void;
}

export class ReachProbes {
  readonly #ports: ShellPorts;
  readonly #onChange: () => void;
  readonly #probes = new Set<ReachProbe>();

  /** `onChange` is called for the first result of each probe, and whenever the result changes. */
  constructor(ports: ShellPorts, onChange: () => void) {
    this.#ports = ports;
    this.#onChange = onChange;
  }

  /**
   * The poll's `reach` field. It is omitted on a host that cannot probe, so that the coordinator does not wait for
   * results.
   */
  get report(): { reach?: ReachResult[] } {
    if (!this.#ports.reach) return {};
    return { reach: [...this.#probes].flatMap(({ found }) => found ?? []) };
  }

  /** Sets the servers to probe. Probes that are no longer listed are cancelled. */
  setOrders(orders: readonly ReachOrder[]): void {
    for (const probe of this.#probes) {
      if (orders.some((order) => isSameOrder(order, probe.order))) continue;
      probe.cancel();
      this.#probes.delete(probe);
    }
    for (const order of orders) {
      if ([...this.#probes].some((probe) => isSameOrder(order, probe.order))) continue;
      const probe = { order, found: null, sinceMs: 0, cancel: () => {} };
      this.#probes.add(probe);
      this.#probe(probe);
    }
  }

  #probe(probe: ReachProbe): void {
    const { reach, clocks, after } = this.#ports;
    const { server, id, everyMs } = probe.order;
    reach?.(server, (isReached, isUnresolved = false) => {
      if (!this.#probes.has(probe)) return;
      const nowMs = clocks().monoMs;
      const hasChanged = probe.found?.isReached !== isReached;
      if (hasChanged) probe.sinceMs = nowMs;
      probe.found = {
        member: server.member,
        id,
        isReached,
        forMs: Math.max(0, Math.floor(nowMs - probe.sinceMs)),
        ...(isUnresolved && { isUnresolved }),
      };
      probe.cancel = after(isReached ? everyMs : Math.min(everyMs, RETRY_MS), () => this.#probe(probe));
      if (hasChanged) this.#onChange();
    });
  }
}

function isSameOrder(a: ReachOrder, b: ReachOrder): boolean {
  return a.server.member === b.server.member && a.id === b.id;
}
