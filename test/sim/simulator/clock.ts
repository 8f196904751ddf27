/**
 * Clocks that are wrong in every way that the guarantees allow: each runs at a rate of its own, wall time can be set at
 * any moment, and monotonic time does not advance while the machine sleeps.
 */
import type { Clocks } from "#shared/domain/clocks.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";

/**
 * How far a clock's rate may differ from true time. Two clocks that err in opposite directions then differ by less than
 * the margin of 500 ms during a lease, its fence and the margin itself (7,000 ms), as the guarantees assume.
 */
export const RATE_ERROR = 0.035;

/**
 * The rates of a machine's three clocks: `any` rate for each, one rate for all (`agree`), or the `slow` or `fast`
 * extreme for all.
 */
export type Clockwork = "any" | "agree" | "slow" | "fast";

const SIGNS = { slow: -1, fast: 1 } as const;

function allAt(one: number): Clocks {
  return { monoMs: one, bootMs: one, wallMs: one };
}

/** The clocks of one machine. */
export class HostClock {
  bootId = "boot-1";
  #world: World;
  #rates: Clocks;
  #boots = 1;
  #bootedAtMs: number;
  #wallOffsetMs: number;
  #sleptMs = 0;
  #asleepSinceMs: number | null = null;

  constructor(world: World, random: Random, clocks: Clockwork = "any", error = RATE_ERROR) {
    this.#world = world;
    const rates = { monoMs: rate(random, error), bootMs: rate(random, error), wallMs: rate(random, error) };
    this.#rates = clocks === "any" ? rates : allAt(clocks === "agree" ? rates.monoMs : 1 + SIGNS[clocks] * error);
    this.#bootedAtMs = -random.between(1_000, 1e9);
    this.#wallOffsetMs = 1.7e12 + random.between(-1e6, 1e6);
  }

  /** The current time of the three clocks. */
  read(): Clocks {
    const { nowMs } = this.#world;
    const asleepMs = this.#asleepSinceMs === null ? 0 : nowMs - this.#asleepSinceMs;
    const upMs = nowMs - this.#bootedAtMs;
    return {
      monoMs: (upMs - this.#sleptMs - asleepMs) * this.#rates.monoMs,
      bootMs: upMs * this.#rates.bootMs,
      wallMs: nowMs * this.#rates.wallMs + this.#wallOffsetMs,
    };
  }

  /** The true time that passes while this machine's monotonic clock advances by `monoMs`. The machine must be awake. */
  trueMs(monoMs: number): number {
    return monoMs / this.#rates.monoMs;
  }

  stepWall(byMs: number): void {
    this.#wallOffsetMs += byMs;
  }

  sleep(): void {
    this.#asleepSinceMs ??= this.#world.nowMs;
  }

  wake(): void {
    if (this.#asleepSinceMs !== null) this.#sleptMs += this.#world.nowMs - this.#asleepSinceMs;
    this.#asleepSinceMs = null;
  }

  /** Continues as the clocks of another machine, under the same boot of its kernel, as a copy of its memory does. */
  goOnAs(other: HostClock): void {
    this.bootId = other.bootId;
    this.#rates = other.#rates;
    this.#bootedAtMs = other.#bootedAtMs;
    this.#wallOffsetMs = other.#wallOffsetMs;
    this.#sleptMs = other.#sleptMs;
    this.#boots = other.#boots;
  }

  /** Boots the kernel again, with a new boot id. Clocks that count from the boot start again. */
  reboot(): void {
    this.#boots += 1;
    this.bootId = `boot-${this.#boots}`;
    this.#bootedAtMs = this.#world.nowMs;
    this.#sleptMs = 0;
    this.#asleepSinceMs = null;
  }
}

/** The coordinator's only clock, a wall clock. */
export class WallClock {
  #world: World;
  #rate: number;
  #offsetMs = 1.7e12;

  constructor(world: World, random: Random, clocks: Clockwork = "any", error = RATE_ERROR) {
    this.#world = world;
    const any = rate(random, error);
    this.#rate = clocks === "slow" || clocks === "fast" ? 1 + SIGNS[clocks] * error : any;
  }

  read(): number {
    return this.#world.nowMs * this.#rate + this.#offsetMs;
  }

  step(byMs: number): void {
    this.#offsetMs += byMs;
  }

  trueMs(wallMs: number): number {
    return wallMs / this.#rate;
  }
}

function rate(random: Random, error: number): number {
  // Half of all clocks run at an extreme rate, because these use up the margins.
  if (random.chance(0.5)) return random.chance(0.5) ? 1 + error : 1 - error;
  return 1 + random.between(-error, error);
}
