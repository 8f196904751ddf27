/**
 * Tries new logins on the members' servers, as the coordinator orders, and keeps the results for the polls.
 * Spec: REACH-1, REACH-4
 */
import type { ReachOrder, ReachFinding, ReachResult } from "../../domain/messages.ts";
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

  /**
   * Sets the servers to probe. Probes that are no longer listed are cancelled. A refusal is reported, under its old id,
   * until the new order for that server has a result, so that the problem does not flicker.
   */
  setOrders(orders: readonly ReachOrder[]): void {
    const before = [...this.#probes];
    for (const probe of before) {
      if (orders.some((order) => isSameOrder(order, probe.order))) continue;
      probe.cancel();
      this.#probes.delete(probe);
    }
    for (const order of orders) {
      if ([...this.#probes].some((probe) => isSameOrder(order, probe.order))) continue;
      const refused = before.find(({ found }) => found?.member === order.server.member && found.refusal);
      const probe = { order, found: refused?.found ?? null, sinceMs: refused?.sinceMs ?? 0, cancel: () => {} };
      this.#probes.add(probe);
      this.#probe(probe);
    }
  }

  #probe(probe: ReachProbe): void {
    const { reach, clocks, after } = this.#ports;
    const { server, id, everyMs } = probe.order;
    reach?.(server, (finding) => {
      if (!this.#probes.has(probe)) return;
      const [nowMs, last] = [clocks().monoMs, probe.found];
      const hasChanged = last?.isReached !== finding.isReached || last.refusal?.code !== finding.refusal?.code;
      if (hasChanged) probe.sinceMs = nowMs;
      const forMs = Math.max(0, Math.floor(nowMs - probe.sinceMs));
      probe.found = { member: server.member, id, ...finding, forMs };
      probe.cancel = after(Math.min(everyMs, computePauseMs(finding, forMs)), () => this.#probe(probe));
      if (hasChanged || last.id !== id) this.#onChange();
    });
  }
}

/** A refusal is tried again soon, because it may pass. Later attempts are rare, because the server logs each. */
function computePauseMs({ isReached, refusal }: ReachFinding, forMs: number): number {
  if (!isReached) return RETRY_MS;
  return refusal ? Math.max(RETRY_MS, forMs) : Infinity;
}

function isSameOrder(a: ReachOrder, b: ReachOrder): boolean {
  return a.server.member === b.server.member && a.id === b.id;
}
