/**
 * Balances connections over servers. The server with the fewest connections gets the next one, and ties go to the least
 * recently chosen. A server that recently failed a client ranks last, because a dead server has no connections and
 * would attract every new client. The primary ranks after every replica.
 */
import type { MemberName } from "#shared/domain/names.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";

interface Load {
  /** Connections that are being opened or are open. */
  connections: number;
  /** The sequence number of the last time that this server was chosen. */
  turn: number;
  /** When the server last failed a client, on the connector's clock. Reset when it serves one. */
  failedMs: number;
}

/**
 * How long a server ranks last after it has failed a client. By then even an idle agent's next poll has brought a
 * replica list without the dead server.
 */
const FAILURE_PENALTY_MS = 2_000;
const UNUSED: Load = { connections: 0, turn: 0, failedMs: Number.NEGATIVE_INFINITY };

export class Spread {
  /** The members in other sites. They rank after the working members of this site. Spec: SITE-5 */
  remote: ReadonlySet<MemberName> = new Set();
  readonly #loads = new Map<MemberName, Load>();
  #turn = 0;

  /** Chooses the destination for the next connection. Returns null if there is none. Spec: READ-1 */
  take(destinations: Destination[], nowMs: number): Destination | null {
    const chosen = destinations.toSorted((a, b) => this.#compare(a, b, nowMs))[0];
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
  #compare(a: Destination, b: Destination, nowMs: number): number {
    const [left, right] = [this.#load(a.target.member), this.#load(b.target.member)];
    const hasFailed = (load: Load): number => (nowMs - load.failedMs < FAILURE_PENALTY_MS ? 1 : 0);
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

// Decides how many waiting clients are admitted each time that the server responds to one.
//
// A server that has just opened responds quickly to a few clients, but slowly to a crowd. A distant server is slow for
// everybody, so concurrency must be able to grow. After a response that was about as fast as the fastest so far, two
// clients are admitted. After a slower one, only one is.

/** A response counts as fast if it takes at most this multiple of the fastest one. */
const FAST_RESPONSE_FACTOR = 1.5;

export class AdmissionPacer {
  #fastestMs = Number.POSITIVE_INFINITY;
  #latestMs: number;

  /** `nowMs` is when the first clients are admitted. */
  constructor(nowMs: number) {
    this.#latestMs = nowMs;
  }

  /** The last time that a client was admitted or got a response. */
  get latestMs(): number {
    return this.#latestMs;
  }

  /** Records a server response that came `tookMs` after the client dialled. Returns how many clients to admit next. */
  recordResponse(tookMs: number, nowMs: number): number {
    this.#latestMs = nowMs;
    this.#fastestMs = Math.min(this.#fastestMs, tookMs);
    return tookMs <= FAST_RESPONSE_FACTOR * this.#fastestMs ? 2 : 1;
  }
}
