/**
 * Spreads connections over servers: the server with the fewest gets the next one, and among equals the one whose last
 * turn was longest ago. A server that failed a client lately comes after the others, because a dead server has no
 * connections and would attract every new client. The primary comes after every replica.
 */
import type { MemberName } from "#shared/domain/names.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";

interface Load {
  /** Connections that are being opened or are open. */
  connections: number;
  /** The number of the server's last turn. */
  turn: number;
  /** When the server failed a client, if it has served none since; ms of the connector's clock. */
  failedMs: number;
}

/** A poll at rest needs less than this to bring a list without the dead server. */
const LATELY_MS = 2_000;
const UNUSED: Load = { connections: 0, turn: 0, failedMs: Number.NEGATIVE_INFINITY };

export class Spread {
  /** The members in other sites. They come after those that serve in this one. Spec: SITE-5 */
  remote: ReadonlySet<MemberName> = new Set();
  readonly #loads = new Map<MemberName, Load>();
  #turn = 0;

  /** The destination for the next connection at `nowMs`; null when there is nothing to choose from. Spec: READ-1 */
  take(destinations: Destination[], nowMs: number): Destination | null {
    const chosen = destinations.toSorted((a, b) => this.#order(a, b, nowMs))[0];
    if (!chosen) return null;
    this.#turn += 1;
    this.#change(chosen.target.member, { turn: this.#turn });
    return chosen;
  }

  began(member: MemberName): void {
    this.#change(member, { connections: this.#load(member).connections + 1 });
  }

  ended(member: MemberName): void {
    this.#change(member, { connections: this.#load(member).connections - 1 });
  }

  failed(member: MemberName, nowMs: number): void {
    this.#change(member, { failedMs: nowMs });
  }

  served(member: MemberName): void {
    this.#change(member, { failedMs: UNUSED.failedMs });
  }

  /** Negative when `a` comes first. */
  #order(a: Destination, b: Destination, nowMs: number): number {
    const [left, right] = [this.#load(a.target.member), this.#load(b.target.member)];
    const hasFailed = (load: Load): number => (nowMs - load.failedMs < LATELY_MS ? 1 : 0);
    return (
      Number(a.isFallback ?? false) - Number(b.isFallback ?? false) ||
      hasFailed(left) - hasFailed(right) ||
      Number(this.remote.has(a.target.member)) - Number(this.remote.has(b.target.member)) ||
      left.connections - right.connections ||
      left.turn - right.turn
    );
  }

  #load(member: MemberName): Load {
    return this.#loads.get(member) ?? UNUSED;
  }

  #change(member: MemberName, change: Partial<Load>): void {
    this.#loads.set(member, { ...this.#load(member), ...change });
  }
}

// How many waiting clients are let in after one that its server has answered.
//
// A server that has just opened answers a few clients at once, but a whole crowd only late. A distant server answers everybody late, so
// its number grows: two clients follow each one that was answered about as soon as the fastest. Where more clients only make the answers
// slower, one follows one.

/** Times the fastest answer. */
const AS_SOON = 1.5;

export class LetInPace {
  #fastestMs = Number.POSITIVE_INFINITY;
  #latestMs: number;

  /** The first clients are let in at `nowMs`. */
  constructor(nowMs: number) {
    this.#latestMs = nowMs;
  }

  /** When a client was let in or answered for the last time. */
  get latestMs(): number {
    return this.#latestMs;
  }

  /** A server has answered a client, `tookMs` after that dialled. Returns how many may follow. */
  answered(tookMs: number, nowMs: number): number {
    this.#latestMs = nowMs;
    this.#fastestMs = Math.min(this.#fastestMs, tookMs);
    return tookMs <= AS_SOON * this.#fastestMs ? 2 : 1;
  }
}
