/**
 * Detects a standby that has replayed all its WAL and still accepts no connections.
 *
 * Before a standby can answer queries, it must know which transactions were running on its primary. The primary logs
 * that snapshot at each checkpoint and every 15 seconds, but lists at most 64 subtransactions per transaction. If the
 * list overflowed, the standby waits for a newer snapshot, which only a running primary writes. So a primary that
 * crashed during a bulk load with savepoints, and was restarted as a standby, accepts no connections. It can still be
 * promoted, or stream from its successor, and either ends the wait.
 *
 * Finishing its recovery in single-user mode is no alternative. That works only without `standby.signal`, and writes
 * records that a successor lacks, so the member would need a rebuild. Such a standby cannot fetch the end of another
 * server's log, and is not recognized with `update_process_title = off`. Spec: OPEN-12
 */
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import { readControlFile } from "../files/control-file.ts";
import { tryFindPostmaster } from "../host/postmaster.ts";
import { listRecoveryProcesses } from "../host/recovery-progress.ts";
import { processState, serverProcesses, readProcessTitle } from "../../../os/processes.ts";
import { WalEndScanner } from "../wal/end-scanner.ts";
import { readSegmentBytes } from "../wal/extent.ts";
import { parseSegment, segmentAt, segmentStartLsn } from "../wal/segments.ts";

const POLL_EVERY_MS = 100;
/** A server that has just started gets this long to reach its upstream, whose WAL would let it accept connections. */
const TIMEOUT_MS = 500;

/** Decides during a start whether the start is complete, even though the server accepts no connections. */
export class SnapshotWait {
  readonly #dataDirectory: string;
  readonly #log: WalEndScanner;
  #checkedAtMs = -Infinity;
  #sinceMs: number | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
    this.#log = new WalEndScanner(dataDirectory);
  }

  /** Whether the server has been waiting for a snapshot for `TIMEOUT_MS`. Call this repeatedly. */
  isConfirmed(): boolean {
    const nowMs = performance.now();
    if (nowMs - this.#checkedAtMs < POLL_EVERY_MS) return false;
    this.#checkedAtMs = nowMs;
    if (findEndIfWaitingForSnapshot(this.#dataDirectory, this.#log) === null) this.#sinceMs = null;
    else this.#sinceMs ??= nowMs;
    return this.#sinceMs !== null && nowMs - this.#sinceMs >= TIMEOUT_MS;
  }
}

/** Whether the server is waiting for a snapshot right now. */
export function isWaitingForSnapshot(dataDirectory: string): boolean {
  return findEndIfWaitingForSnapshot(dataDirectory, new WalEndScanner(dataDirectory)) !== null;
}

/**
 * Returns the end of WAL of a standby that waits for a snapshot, or null for any other server. A streaming standby does
 * not count, because it will receive its upstream's next snapshot. Spec: OPEN-12
 */
export function findEndIfWaitingForSnapshot(dataDirectory: string, log: WalEndScanner): LogPoint | null {
  return tryFindPostmaster(dataDirectory)?.status === "starting" ? findEndIfIdle(dataDirectory, log, null) : null;
}

/**
 * Returns the end of WAL of a standby whose sessions wait for a lock that its primary took, or null for any other
 * server. If the primary dies during a `VACUUM FULL` of a catalog, its standbys keep the lock, and logins hang until
 * they are promoted or stream again. `known` is the standby's last known position, because the control file may still
 * name an earlier timeline. Spec: OPEN-12
 */
export function findEndIfBehindLock(
  dataDirectory: string,
  log: WalEndScanner,
  known: LogPoint | null,
): LogPoint | null {
  const end = tryFindPostmaster(dataDirectory)?.status === "ready" ? findEndIfIdle(dataDirectory, log, known) : null;
  return end && serverProcesses(dataDirectory).some((pid) => readProcessTitle(pid).trimEnd().endsWith(" waiting"))
    ? end
    : null;
}

/**
 * Returns the end of WAL of a standby that has replayed all of it and is receiving nothing, or null for any other
 * server.
 */
function findEndIfIdle(dataDirectory: string, log: WalEndScanner, known: LogPoint | null): LogPoint | null {
  const file = readControlFile(dataDirectory);
  // The control file shows a crashed primary as a standby only once it has replayed its WAL. Any other standby must
  // also have reached `minRecovery`, which is checked below.
  if (file?.runsAs !== "standby" || file.minRecovery === null || file.isBackup) return null;
  const segment = findIdleSegment(dataDirectory);
  const end = segment === null ? null : log.findEnd(known ?? file.minRecovery);
  if (segment === null || end === null || parseLsn(end.lsn) < parseLsn(file.minRecovery.lsn)) return null;
  return endsInSegment(segment, end, readSegmentBytes(dataDirectory, end.timeline)) ? end : null;
}

/** Returns the segment at which the startup process is sleeping, or null if it is busy or the server is streaming. */
function findIdleSegment(dataDirectory: string): string | null {
  try {
    const processes = listRecoveryProcesses(dataDirectory);
    if (processes.some(({ title }) => / walreceiver +streaming /.test(title))) return null;
    const startup = processes.find(({ title }) => / startup /.test(title));
    if (!startup || processState(startup.pid) !== "S") return null;
    return / recovering ([0-9A-F]{24})$/.exec(startup.title)?.[1] ?? null;
  } catch {
    // An agent that cannot inspect the server's processes cannot tell what they are doing.
    return null;
  }
}

/**
 * Whether the WAL ends inside `segment`, or exactly at its end. A segment restored from the archive lies beyond the end
 * of the local WAL, and does not match.
 */
function endsInSegment(segment: string, { lsn }: LogPoint, segmentBytes: number | null): boolean {
  const read = segmentBytes === null ? null : parseSegment(segment, segmentBytes);
  if (segmentBytes === null || read === null) return false;
  return (
    segmentAt(lsn, segmentBytes) === read.number ||
    lsn === segmentStartLsn({ ...read, number: read.number + 1n }, segmentBytes)
  );
}
