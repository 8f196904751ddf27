/**
 * Where a server's log ends, as the server itself reports it.
 *
 * No SQL function returns a standby's timeline: the control file's lags until the next restart point, and the
 * receiver's row disappears when the stream ends. `IDENTIFY_SYSTEM` returns it, together with the end of the log at the
 * same moment. On a primary that is the flushed log. On a standby it is the timeline of the replay, and the received
 * log if that is of the same timeline, else the replayed log. It reports too little in one case: a standby that
 * receives a new timeline before its replay has reached the fork.
 */
import { lsnBytes, type Lsn } from "#shared/domain/position.ts";

export interface LogPoint {
  timeline: number;
  lsn: Lsn;
}

/** What one probe reads. */
export interface LogFacts {
  inRecovery: boolean;
  /** From `IDENTIFY_SYSTEM`; null where the server grants no replication connection, and where `current` is enough. */
  identified: LogPoint | null;
  /** A primary's flushed log. */
  current: LogPoint | null;
  /**
   * Of a standby: what it has received since its start, what it has replayed, and the newest timeline in its control
   * file.
   */
  received: Lsn | null;
  replayed: Lsn | null;
  controlTimeline: number;
  /** From the receiver's row, while there is one. */
  stream: LogPoint | null;
  /** The wait event of a standby's startup process; null while it is working. */
  startupWaitsFor: string | null;
}

/**
 * Whether a server has read its own log to the end since it started. A standby accepts connections long before that,
 * above all after a crash. Until then its replay position says nothing about how much log it has. Where the replay is
 * paused, the end may never be reached: then the replay position is all that can be known.
 * Spec: FREEZE-2
 */
export function hasReadItsLog({ inRecovery, received, startupWaitsFor }: LogFacts): boolean {
  if (!inRecovery || received !== null) return true;
  return startupWaitsFor === "RecoveryPause" || waitsAtTheEnd(startupWaitsFor);
}

/**
 * Whether `end` is certainly the end of a server's log, and no earlier place in it. False for a standby whose replay
 * was paused before the end of its own log, even if it has continued since; for one whose receiver has brought log of a
 * later timeline than it replays; and for one that grants no replication connection. `hasReachedTheEnd`: whether the
 * standby was seen waiting for more log since the agent connected to it.
 */
export function isLogWhole(facts: LogFacts, end: LogPoint | null, hasReachedTheEnd = false): boolean {
  const { inRecovery, received, startupWaitsFor, identified } = facts;
  if (end === null || !inRecovery) return end !== null;
  if (identified === null) return false;
  return received === null ? hasReachedTheEnd || waitsAtTheEnd(startupWaitsFor) : !isPast(received, end.lsn);
}

/** Whether a startup process has read all log that there is, and waits for more. */
export function waitsAtTheEnd(startupWaitsFor: string | null): boolean {
  return startupWaitsFor === "RecoveryRetrieveRetryInterval" || startupWaitsFor === "RecoveryWalStream";
}

/** What decides whether a standby may still receive log. */
export interface Reception {
  /** Whether the receiver streams. */
  streams: boolean;
  hasArchive: boolean;
  /** Whether the archive is shut only until the agent sees that it is safe: then it will still be asked. */
  isArchiveHeld?: boolean;
  startupWaitsFor: string | null;
  /** How long the standby pauses at most before it tries its sources again. */
  retryMs: number;
  /** For how long it has replayed all that it has, while its archive answers; null otherwise. */
  restMs: number | null;
}

/** An archive that has answered for this long, and delivered nothing, has no more. */
const ARCHIVE_EMPTY_MS = 10_000;
/** On a busy host a pause ends late, and an observation is older than its arrival. */
const LATENESS_MS = 1_000;

/**
 * Whether a standby may still receive log. If it has an archive, it asks that when its stream has ended, after a pause
 * if the archive has failed a moment ago. So it counts as receiving until it is seen pausing more than `retryMs` after
 * the end of its stream: by then it has tried all its sources. With a slow archive it never pauses, and its rest counts.
 */
export class ArchiveWatch {
  #state: "idle" | "streaming" | { endedMs: number } = "idle";

  receives(reception: Reception, nowMs = performance.now()): boolean {
    const { streams, hasArchive, startupWaitsFor, retryMs, restMs } = reception;
    if (streams || (reception.isArchiveHeld === true && this.#state !== "idle")) this.#state = "streaming";
    else if (!hasArchive || (restMs ?? 0) >= ARCHIVE_EMPTY_MS) this.#state = "idle";
    else if (this.#state === "streaming") this.#state = { endedMs: nowMs };
    else if (this.#state !== "idle" && startupWaitsFor === "RecoveryRetrieveRetryInterval") {
      if (nowMs - this.#state.endedMs > retryMs + LATENESS_MS) this.#state = "idle";
    }
    return this.#state !== "idle";
  }

  /** To be called when the server has ended, or is told of another upstream. */
  forget(): void {
    this.#state = "idle";
  }
}

/** The end of the log; null when the server cannot say. */
export function endOfLog(facts: LogFacts): LogPoint | null {
  if (!facts.inRecovery) return facts.current ?? facts.identified;
  const known = facts.identified ?? withoutIdentification(facts);
  const { stream } = facts;
  // The stream's log joins the local log without a gap. So its end is the end of this log, even before the replay has
  // changed timelines.
  if (stream && (!known || (stream.timeline > known.timeline && isPast(stream.lsn, known.lsn)))) return stream;
  return known;
}

function withoutIdentification({ received, replayed, controlTimeline, stream }: LogFacts): LogPoint | null {
  const lsn = received && replayed && isPast(received, replayed) ? received : (replayed ?? received);
  return lsn ? { timeline: Math.max(controlTimeline, stream?.timeline ?? 0), lsn } : null;
}

function isPast(a: Lsn, b: Lsn): boolean {
  return lsnBytes(a) > lsnBytes(b);
}
