/**
 * Determines where a server's WAL ends, from what the server itself reports.
 *
 * No SQL function returns a standby's timeline: the control file lags until the next restartpoint, and the row in
 * `pg_stat_wal_receiver` disappears when the stream ends. `IDENTIFY_SYSTEM` returns the timeline together with the end
 * of WAL at the same moment. On a primary, that is the flush position. On a standby, it is the timeline being replayed,
 * with the receive position if that is on the same timeline, and the replay position otherwise. It reports too little
 * in one case: a standby that receives a new timeline before replay has reached the fork.
 */
import { parseLsn, type Lsn } from "#shared/domain/position.ts";

export interface LogPoint {
  timeline: number;
  lsn: Lsn;
}

/** The WAL state that one probe reads. */
export interface LogFacts {
  inRecovery: boolean;
  /**
   * The result of `IDENTIFY_SYSTEM`. Null if the server refuses a replication connection, and on a primary, where
   * `current` already gives the end of the WAL.
   */
  identified: LogPoint | null;
  /** A primary's WAL flush position. */
  current: LogPoint | null;
  /**
   * This and the next two fields describe a standby: the WAL received since its start, the WAL replayed, and the newest
   * timeline in its control file.
   */
  received: Lsn | null;
  replayed: Lsn | null;
  controlTimeline: number;
  /** The position from `pg_stat_wal_receiver`, while a WAL receiver is running. */
  stream: LogPoint | null;
  /** The wait event of a standby's startup process; null while it is working. */
  startupWaitsFor: string | null;
}

/**
 * Whether a server has replayed its local WAL to the end since it started. A standby accepts connections long before
 * that, especially after a crash, and until then its replay position says nothing about how much WAL it has. If replay
 * is paused, the end may never be reached, so the replay position is all that can be known. Spec: FREEZE-2
 */
export function hasReplayedLocalWal({ inRecovery, received, startupWaitsFor }: LogFacts): boolean {
  if (!inRecovery || received !== null) return true;
  return startupWaitsFor === "RecoveryPause" || isWaitingForWal(startupWaitsFor);
}

/**
 * Whether `end` is certainly the end of a server's WAL, and not an earlier position. On a standby it is uncertain in
 * three cases:
 *
 * - The standby refuses a replication connection.
 * - Its replay was paused before the end of its local WAL, even if it has since resumed.
 * - It has received WAL of a later timeline than it is replaying.
 *
 * `hasReachedTheEnd` is whether the standby was seen waiting for more WAL since the agent connected to it.
 */
export function isWalEndCertain(facts: LogFacts, end: LogPoint | null, hasReachedTheEnd = false): boolean {
  const { inRecovery, received, startupWaitsFor, identified } = facts;
  if (end === null || !inRecovery) return end !== null;
  if (identified === null) return false;
  return received === null ? hasReachedTheEnd || isWaitingForWal(startupWaitsFor) : !isPast(received, end.lsn);
}

/** Whether a startup process has replayed all available WAL, and is waiting for more. */
export function isWaitingForWal(startupWaitsFor: string | null): boolean {
  return startupWaitsFor === "RecoveryRetrieveRetryInterval" || startupWaitsFor === "RecoveryWalStream";
}

/** The inputs that decide whether a standby may still receive WAL. */
export interface WalReception {
  /** Whether the WAL receiver is streaming. */
  streams: boolean;
  hasArchive: boolean;
  /**
   * Whether the archive is blocked only until the agent has verified that it is safe, so that the standby will still
   * use it.
   */
  isArchiveHeld?: boolean;
  startupWaitsFor: string | null;
  /** The longest that the standby sleeps before it retries its WAL sources. */
  retryMs: number;
  /** How long the standby has had nothing left to replay while its archive responds. Null if that is not the case. */
  idleMs: number | null;
}

/** An archive that has responded for this long without delivering anything has no more WAL. */
const ARCHIVE_EMPTY_MS = 10_000;
/** A margin for a busy host, where a sleep ends late and an observation is already old when it arrives. */
const LATENESS_MS = 1_000;

/**
 * Tracks whether a standby may still receive WAL. When its stream ends, a standby tries its archive, but sleeps first
 * if the archive failed a moment ago. So it counts as receiving until it is seen sleeping more than `retryMs` after the
 * end of its stream. By then it has tried all its sources. A standby with a slow archive never sleeps, and counts as
 * receiving until its replay has been idle for `ARCHIVE_EMPTY_MS`.
 */
export class ArchiveReceptionWatch {
  #state: "idle" | "streaming" | { endedMs: number } = "idle";

  mayReceive(reception: WalReception, nowMs = performance.now()): boolean {
    const { streams, hasArchive, startupWaitsFor, retryMs, idleMs } = reception;
    if (streams || (reception.isArchiveHeld === true && this.#state !== "idle")) this.#state = "streaming";
    else if (!hasArchive || (idleMs ?? 0) >= ARCHIVE_EMPTY_MS) this.#state = "idle";
    else if (this.#state === "streaming") this.#state = { endedMs: nowMs };
    else if (this.#state !== "idle" && startupWaitsFor === "RecoveryRetrieveRetryInterval") {
      if (nowMs - this.#state.endedMs > retryMs + LATENESS_MS) this.#state = "idle";
    }
    return this.#state !== "idle";
  }

  /** Call this when the server has stopped, or is given another upstream. */
  forget(): void {
    this.#state = "idle";
  }
}

/** Returns the end of the WAL, or null if the server cannot report it. */
export function computeWalEnd(facts: LogFacts): LogPoint | null {
  if (!facts.inRecovery) return facts.current ?? facts.identified;
  const known = facts.identified ?? estimateWalEnd(facts);
  const { stream } = facts;
  // Streamed WAL continues the local WAL without a gap, so its end is the end of this server's WAL, even before replay
  // has switched timelines.
  if (stream && (!known || (stream.timeline > known.timeline && isPast(stream.lsn, known.lsn)))) return stream;
  return known;
}

function estimateWalEnd({ received, replayed, controlTimeline, stream }: LogFacts): LogPoint | null {
  const lsn = received && replayed && isPast(received, replayed) ? received : (replayed ?? received);
  return lsn ? { timeline: Math.max(controlTimeline, stream?.timeline ?? 0), lsn } : null;
}

function isPast(a: Lsn, b: Lsn): boolean {
  return parseLsn(a) > parseLsn(b);
}
