/** Computes a run's measurements from the records of the clients and the probe. Times are monotonic milliseconds. */

/** A write that a server acknowledged. */
export interface Ack {
  n: number;
  /** The port of the server that acknowledged it. */
  server: number;
  /** The timeline that the write went to. Each promotion begins a new one. */
  timeline: number;
  sentAtMs: number;
  ackedAtMs: number;
}

/** A connection that ended in an error instead of an acknowledgement. */
export interface ClientError {
  n: number;
  openedAtMs: number;
  /** When the error came. */
  atMs: number;
  message: string;
}

/** One acknowledged write, with the reign that it went to. */
export interface ReignAck {
  /** The server that acknowledged it: a member's name or the server's port. */
  member: string | number;
  timeline: number;
  sentAtMs: number;
  ackedAtMs: number;
}

/**
 * Returns how long the writing client got no acknowledgement: from the last one before the outage to the first from a
 * server other than `oldServer`. Returns null if no other server has acknowledged anything yet.
 *
 * `faultAtMs` is when the old server was killed or frozen. A response that the client reads after that was sent before
 * it, and does not shorten the outage.
 */
export function outageMs(acks: readonly Ack[], oldServer: number, faultAtMs = Infinity): number | null {
  const first = acks.filter(({ server }) => server !== oldServer).reduce(earliest, null);
  if (!first) return null;
  const last = acks.filter(({ ackedAtMs }) => ackedAtMs < Math.min(first.ackedAtMs, faultAtMs)).reduce(latest, null);
  return last ? first.ackedAtMs - last.ackedAtMs : null;
}

/** The longest time without an acknowledgement from `sinceMs` to `untilMs`, for a client that continues writing. */
export function longestGapMs(acks: readonly Ack[], { sinceMs, untilMs }: { sinceMs: number; untilMs: number }): number {
  const times = acks.map(({ ackedAtMs }) => ackedAtMs).filter((time) => time >= sinceMs && time <= untilMs);
  const moments = [...times, untilMs].toSorted((a, b) => a - b);
  return Math.max(0, ...moments.slice(1).map((moment, index) => moment - (moments[index] ?? moment)));
}

/** The acknowledged numbers that the table does not hold. */
export function lostNumbers(acks: readonly Ack[], present: ReadonlySet<number>): number[] {
  return acks.map(({ n }) => n).filter((n) => !present.has(n));
}

/** The errors of connections that were opened at or after `sinceMs`, and no later than `untilMs`. */
export function errorsOpened(
  errors: readonly ClientError[],
  { sinceMs, untilMs = Number.POSITIVE_INFINITY }: { sinceMs: number; untilMs?: number },
): ClientError[] {
  return errors.filter(({ openedAtMs }) => openedAtMs >= sinceMs && openedAtMs <= untilMs);
}

/** Counts the client's errors at or after `sinceMs`, no matter when their connections were opened. */
export function countErrorsSince(errors: readonly ClientError[], sinceMs: number): number {
  return errors.filter(({ atMs }) => atMs >= sinceMs).length;
}

/** Converts the writes for `dualWrites`, with the servers' ports as members. */
export function byServer(acks: readonly Ack[]): ReignAck[] {
  return acks.map(({ server, timeline, sentAtMs, ackedAtMs }) => ({ member: server, timeline, sentAtMs, ackedAtMs }));
}

/**
 * Finds split brain: writes that one server acknowledged after another server had already acknowledged some in a later
 * reign.
 *
 * A reign is one member on one timeline. It is identified from the servers' own responses, not from the coordinator. Of
 * two reigns, the later one is the one whose first acknowledgement came later. A write counts only if it was sent after
 * that acknowledgement had arrived, because a write that was in flight at that moment may have been executed earlier.
 */
export function dualWrites(acks: readonly ReignAck[]): ReignAck[] {
  const firsts = new Map<string, ReignAck>();
  for (const ack of acks) {
    const known = firsts.get(reignKey(ack));
    if (!known || ack.ackedAtMs < known.ackedAtMs) firsts.set(reignKey(ack), ack);
  }
  return acks.filter((ack) => {
    const own = firsts.get(reignKey(ack)) ?? ack;
    return [...firsts.values()].some(
      (other) => other.member !== ack.member && other.ackedAtMs > own.ackedAtMs && ack.sentAtMs > other.ackedAtMs,
    );
  });
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  const upper = sorted[middle] ?? Number.NaN;
  return sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] ?? Number.NaN) + upper) / 2;
}

/** Rounds milliseconds to one decimal place. */
export function roundToTenths(ms: number): number {
  return Math.round(ms * 10) / 10;
}

function reignKey(ack: ReignAck): string {
  return `${ack.member} ${ack.timeline}`;
}

function earliest(found: Ack | null, ack: Ack): Ack {
  return found && found.ackedAtMs <= ack.ackedAtMs ? found : ack;
}

function latest(found: Ack | null, ack: Ack): Ack {
  return found && found.ackedAtMs >= ack.ackedAtMs ? found : ack;
}
