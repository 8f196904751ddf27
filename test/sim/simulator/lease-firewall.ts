/** The lease firewall of a simulated machine. It outlives its agent, and closes the port by the kernel's clocks. */
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import type { FirewallRule } from "#shared/core/member/state.ts";
import type { HostClock } from "./clock.ts";
import type { World } from "./world.ts";

type Table =
  | { kind: "none" }
  | { kind: "endless" }
  /** Traffic passes until the earlier bound: a timeout on the monotonic clock, or an instant of the wall clock. */
  | { kind: "timed"; untilMonoMs: number; untilWallMs: number };

/** A prepared transaction. Its effect depends on when the kernel carries it out. */
export type Transaction =
  | { kind: "none" }
  | { kind: "endless" }
  | { kind: "timed"; forMs: number; untilWallMs: number };

export class SimulatedFirewall {
  readonly #world: World;
  readonly #clock: HostClock;
  readonly #onShut: () => void;
  #table: Table = { kind: "none" };
  #owner: unknown = null;
  /** What the disk tells the next agent: rules were asked for, and are not known to be gone. */
  mayStand = false;

  constructor(world: World, clock: HostClock, onShut: () => void) {
    this.#world = world;
    this.#clock = clock;
    this.#onShut = onShut;
  }

  get isShut(): boolean {
    const table = this.#table;
    if (table.kind !== "timed") return false;
    const { monoMs, wallMs } = this.#clock.read();
    return monoMs >= table.untilMonoMs || wallMs >= table.untilWallMs;
  }

  /** The wall clock's bound only drops packets. */
  get resetsSessions(): boolean {
    return this.#table.kind === "timed" && this.#clock.read().monoMs >= this.#table.untilMonoMs;
  }

  /** Whether the port closes by itself when the lease ends, whatever happens to the agent. */
  get shutsBySelf(): boolean {
    return this.#table.kind === "timed";
  }

  get shutsInSleep(): boolean {
    const table = this.#table;
    if (table.kind !== "timed") return false;
    const { monoMs, wallMs } = this.#clock.read();
    // After the wall clock was set back, its bound comes later than the other.
    return table.untilWallMs - wallMs <= table.untilMonoMs - monoMs + 100;
  }

  /** Null if the lease has ended. */
  prepare(rule: FirewallRule): Transaction | null {
    if (rule.kind !== "lease") return rule;
    const { lease } = rule;
    const forMs = leaseRemainingMs(lease, this.#clock.bootId, this.#clock.read());
    const untilWallMs = Math.floor((lease.base.wallMs + lease.ttlMs) / 1_000) * 1_000;
    return forMs <= 0 ? null : { kind: "timed", forMs, untilWallMs };
  }

  /** From now on the kernel refuses transactions of earlier agents. */
  claim(owner: unknown): void {
    this.#owner = owner;
  }

  /** Spec: KERNEL-3 */
  commit(transaction: Transaction, owner: unknown): void {
    if (owner !== this.#owner) return;
    const { monoMs } = this.#clock.read();
    this.#table =
      transaction.kind === "timed"
        ? { kind: "timed", untilMonoMs: monoMs + transaction.forMs, untilWallMs: transaction.untilWallMs }
        : transaction;
    this.#onShut();
    this.#watch(this.#table);
  }

  /** The rules are lost with the kernel. */
  lose(): void {
    this.#table = { kind: "none" };
    this.mayStand = false;
  }

  #watch(table: Table): void {
    if (table.kind !== "timed") return;
    const { monoMs, wallMs } = this.#clock.read();
    // A wall clock may run faster than true time, so it is checked again before it can reach the bound.
    const leftMs = Math.min(this.#clock.trueMs(table.untilMonoMs - monoMs), (table.untilWallMs - wallMs) / 1.04);
    this.#world.after(Math.max(1, leftMs), () => {
      if (this.#table !== table) return;
      if (this.isShut) this.#onShut();
      else this.#watch(table);
    });
  }
}
