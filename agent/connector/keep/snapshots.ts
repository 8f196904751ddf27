/**
 * Takes snapshots of the writers' sessions in the background, because a dead server cannot be asked for their state.
 * Most pooled sessions change their state only after the login, and so need just one. Spec: KEEP-8
 */
import { Deadline } from "../../os/deadline.ts";
import { pause, until } from "../../os/wait.ts";
import { reportFault } from "../../process/faults.ts";
import type { CatalogOutcome } from "./keeper.ts";

const SWEEP_EVERY_MS = 500;
/** Snapshots are taken one at a time, for at most this share of the time. Spec: KEEP-8 */
const TIME_SHARE = 0.05;
/** A large pool is covered sooner. Each of its sessions needs that only once. */
const FIRST = { share: 0.5, afterMs: 10_000 };
/** This much work may be done without a pause, so that a new pool is covered at once. */
const BURST_MS = 2_000;
const SLICE_MS = 2;
/** How long a busy session is watched for a gap between its transactions. */
const GAP = { everyMs: 2, withinMs: 100 };
/** A catalog is read again after this many times as long as it took, and at most once a minute. */
const CATALOG_PAUSE = { factor: 1_000, minMs: 60_000, maxMs: 3_600_000, limitedMs: 300_000 };
const MAX_REFUSALS = 64;
/** The pause before a session's next snapshot doubles each time, because some sessions change their state all the time. */
const SESSION_PAUSE = { firstMs: 1_000, maxMs: 120_000 };
/** A session that has been idle for this long need not wait for the end of that pause. */
const LONG_IDLE_MS = 10_000;
/**
 * After this many failures in a row, an idle session is left alone, and a busy one is tried rarely. Each attempt restarts
 * the server's idle timeout, and may log an error. Spec: KEEP-9
 */
const GIVE_UP = { failures: 3, maxPauseMs: 3_600_000 };

/** When one session's next snapshot may be taken. */
export class SnapshotSchedule {
  #takenMs: number;
  #pauseMs = SESSION_PAUSE.firstMs;
  #failures = 0;

  constructor(nowMs: number) {
    this.#takenMs = nowMs;
  }

  /** `mayRepeat` says that another snapshot may succeed even if the client has sent nothing since the last. */
  isDue(nowMs: number, { lastTrafficMs, mayRepeat }: { lastTrafficMs: number; mayRepeat: boolean }): boolean {
    const [hasPauseEnded, hasGivenUp] = [nowMs - this.#takenMs >= this.#pauseMs, this.#failures >= GIVE_UP.failures];
    if (lastTrafficMs <= this.#takenMs) return hasPauseEnded && mayRepeat && !hasGivenUp;
    return hasPauseEnded || (nowMs - lastTrafficMs >= LONG_IDLE_MS && !hasGivenUp);
  }

  get isFirst(): boolean {
    return this.#pauseMs === SESSION_PAUSE.firstMs;
  }

  recordAttempt(nowMs: number, hasFailed: boolean): void {
    this.#takenMs = nowMs;
    this.#failures = hasFailed ? this.#failures + 1 : 0;
    const maxMs = this.#failures >= GIVE_UP.failures ? GIVE_UP.maxPauseMs : SESSION_PAUSE.maxMs;
    this.#pauseMs = Math.min(maxMs, 2 * this.#pauseMs);
  }
}

/** A client's connection. Its methods never reject. */
export interface WatchedSession {
  readonly catalogKey: string | null;
  readonly user: string;
  readonly acceptedMs: number;
  readonly isSnapshotDue: boolean;
  readonly isFirstSnapshot: boolean;
  /** Whether a snapshot could be taken right now without the client noticing. */
  readonly isReadyForSnapshot: boolean;
  readonly idleMs: number;
  readCatalog: (signal: AbortSignal, purpose: "failover") => Promise<CatalogOutcome>;
  takeSnapshot: () => Promise<void>;
}

interface CatalogRead {
  outcome: CatalogOutcome;
  endedMs: number;
  tookMs: number;
  /** The accounts whose logins were refused since the last success, in that order. */
  refused: string[];
}

const NEVER_READ: CatalogRead = { outcome: "read", endedMs: -Infinity, tookMs: 0, refused: [] };

/** Returns how long after the last attempt a catalog is read again, with the login of this session. */
function computeCatalogPauseMs({ outcome, endedMs, tookMs, refused }: CatalogRead, session: WatchedSession): number {
  const { factor, minMs, maxMs, limitedMs } = CATALOG_PAUSE;
  const refusals = refused.filter((user) => user === session.user).length;
  if (refusals === 0)
    return refused.length > 0 && outcome !== "interrupted" ? 0 : Math.min(maxMs, Math.max(minMs, factor * tookMs));
  // A server may lock an account after a few wrong passwords, so a refused one is not tried again soon.
  if (outcome === "refused" && session.acceptedMs < endedMs) return maxMs;
  return Math.min(outcome === "limited" ? limitedMs : maxMs, minMs * 2 ** (refusals - 1));
}

export class Snapshots {
  readonly #listSessions: () => WatchedSession[];
  readonly #now: () => number;
  readonly #timer: NodeJS.Timeout;
  readonly #closed = new AbortController();
  #reign = new AbortController();
  /** By key, the latest attempt to read each catalog. */
  #catalogReads = new Map<string | null, CatalogRead>();
  /** When the work done so far will have been paid for by pauses. */
  #paidUntilMs = -Infinity;
  #sweep: Promise<void> | null = null;

  /** `listMovable` returns the sessions that could move at all. */
  constructor(listMovable: () => WatchedSession[], now: () => number) {
    // Nothing is spent on the sessions that last for only one request.
    this.#listSessions = () => listMovable().filter(({ acceptedMs }) => now() - acceptedMs >= SESSION_PAUSE.firstMs);
    this.#now = now;
    this.#timer = setInterval(() => void this.sweep(), SWEEP_EVERY_MS).unref();
  }

  /** Takes the snapshots that are due, as far as the budget allows. Joins a sweep that is under way. */
  sweep(): Promise<void> {
    return (this.#sweep ??= this.#visitSessions()
      .catch((error: unknown) => reportFault("the snapshots of sessions", error))
      .finally(() => (this.#sweep = null)));
  }

  /** Gives up reading a catalog from the old primary, which may never answer. Restores would wait for that read. */
  leaveOldPrimary(): void {
    this.#reign.abort();
    this.#reign = new AbortController();
  }

  close(): void {
    clearInterval(this.#timer);
    this.#closed.abort();
    this.#reign.abort();
  }

  async #visitSessions(): Promise<void> {
    if (!this.#hasBudget) return;
    const sessions = this.#listSessions();
    await this.#refreshCatalogs(sessions);
    let sliceMs = 0;
    // The idlest sessions go first, because they are the most likely to be idle in a failover too.
    for (const session of sessions.toSorted((a, b) => b.idleMs - a.idleMs)) {
      if (!this.#hasBudget) return;
      const sinceMs = this.#now();
      const { isSnapshotDue } = session;
      // With a large catalog, judging thousands of sessions in one go would hold up the traffic.
      sliceMs += this.#charge(sinceMs);
      if (sliceMs >= SLICE_MS) await pause(0);
      sliceMs %= SLICE_MS;
      if (!isSnapshotDue || !(await this.#findGap(session))) continue;
      const beganMs = this.#now();
      const share = session.isFirstSnapshot && beganMs - session.acceptedMs >= FIRST.afterMs ? FIRST.share : TIME_SHARE;
      await session.takeSnapshot();
      this.#charge(beganMs, share);
    }
  }

  /**
   * Each catalog is read with the login of its newest session, whose password is the most likely to be valid still. An
   * account that was refused gives way to the others.
   */
  async #refreshCatalogs(sessions: WatchedSession[]): Promise<void> {
    const rank = ({ catalogKey, user }: WatchedSession): number =>
      this.#catalogReads.get(catalogKey)?.refused.lastIndexOf(user) ?? -1;
    const bestLast = sessions.toSorted((a, b) => rank(b) - rank(a) || a.acceptedMs - b.acceptedMs);
    const chosen = new Map(bestLast.map((session) => [session.catalogKey, session]));
    this.#catalogReads = new Map([...this.#catalogReads].filter(([key]) => chosen.has(key)));
    for (const [key, session] of chosen) {
      const last = this.#catalogReads.get(key) ?? NEVER_READ;
      if (!this.#hasBudget || this.#now() < last.endedMs + computeCatalogPauseMs(last, session)) continue;
      const sinceMs = this.#now();
      const outcome = await session.readCatalog(this.#reign.signal, "failover");
      const [tookMs, isRead] = [this.#charge(sinceMs), outcome === "read"];
      const refused = isRead
        ? []
        : [...last.refused, ...(outcome === "interrupted" ? [] : [session.user])].slice(-MAX_REFUSALS);
      this.#catalogReads.set(key, { outcome, endedMs: this.#now(), tookMs: isRead ? tookMs : 0, refused });
    }
  }

  async #findGap(session: WatchedSession): Promise<boolean> {
    // A session that is in a long statement or an idle transaction would only delay the others.
    const deadline = new Deadline(session.idleMs < GAP.withinMs ? GAP.withinMs : 0);
    await until({ everyMs: GAP.everyMs, deadline, signal: this.#closed.signal }, () => session.isReadyForSnapshot);
    return session.isReadyForSnapshot;
  }

  get #hasBudget(): boolean {
    return !this.#closed.signal.aborted && this.#paidUntilMs - this.#now() < BURST_MS / TIME_SHARE;
  }

  /** Returns how long the work has taken. Only `BURST_MS` of it count, because the server may have been paused. */
  #charge(sinceMs: number, share = TIME_SHARE): number {
    const tookMs = this.#now() - sinceMs;
    this.#paidUntilMs = Math.max(this.#paidUntilMs, sinceMs) + Math.min(tookMs, BURST_MS) / share;
    return tookMs;
  }
}
