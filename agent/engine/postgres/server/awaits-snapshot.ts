/**
 * Recognises a standby that has read its whole log and still admits nobody.
 *
 * Before a standby answers queries it must know which transactions were under way on its primary. The log says so with
 * each checkpoint, and every 15 seconds, but it names no more than 64 subtransactions of each. After a longer list the
 * standby waits for a newer one, which only a running primary writes. So a primary that has crashed during a bulk load
 * with savepoints admits nobody until it is promoted, or streams from its successor. It can do both.
 */
import type { LogPoint } from "#shared/domain/messages.ts";
import { lsnBytes } from "#shared/domain/position.ts";
import { readControlFile } from "../files/control-file.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import { recoveringProcesses } from "../host/recovery-progress.ts";
import { processState, serverProcesses, titleOf } from "../../../os/processes.ts";
import { DeadLog } from "../wal/dead-log.ts";
import { segmentBytesOf } from "../wal/extent.ts";
import { parseSegment, segmentAt, startOf } from "../wal/segments.ts";

const POLL_EVERY_MS = 100;
/** For this long a server that has just started may find its upstream, whose log lets it open. */
const TIMEOUT_MS = 500;

/** For a start: whether it is over, although the server admits nobody. */
export class SnapshotWait {
  readonly #dataDirectory: string;
  readonly #log: DeadLog;
  #lookedMs = -Infinity;
  #sinceMs: number | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
    this.#log = new DeadLog(dataDirectory);
  }

  /** To be called again and again. */
  hasLasted(): boolean {
    const nowMs = performance.now();
    if (nowMs - this.#lookedMs < POLL_EVERY_MS) return false;
    this.#lookedMs = nowMs;
    if (endAwaitingSnapshot(this.#dataDirectory, this.#log) === null) this.#sinceMs = null;
    else this.#sinceMs ??= nowMs;
    return this.#sinceMs !== null && nowMs - this.#sinceMs >= TIMEOUT_MS;
  }
}

/** The same for a single look. */
export function awaitsSnapshot(dataDirectory: string): boolean {
  return endAwaitingSnapshot(dataDirectory, new DeadLog(dataDirectory)) !== null;
}

/**
 * Where the log of such a standby ends; null for every other server. One that streams is none: its upstream's next list
 * opens it. Spec: OPEN-12
 */
export function endAwaitingSnapshot(dataDirectory: string, log: DeadLog): LogPoint | null {
  return postmasterSeen(dataDirectory)?.status === "starting" ? endAtRest(dataDirectory, log, null) : null;
}

/**
 * The same for a standby whose sessions wait for a lock of its primary's. If that dies during a `VACUUM FULL` of a catalog, its
 * standbys keep the lock, and answer no login until they are promoted, or stream again. `known`: its last position, because
 * the control file may still name an earlier timeline.
 * Spec: OPEN-12
 */
export function endBehindLock(dataDirectory: string, log: DeadLog, known: LogPoint | null): LogPoint | null {
  const end = postmasterSeen(dataDirectory)?.status === "ready" ? endAtRest(dataDirectory, log, known) : null;
  return end && serverProcesses(dataDirectory).some((pid) => titleOf(pid).trimEnd().endsWith(" waiting")) ? end : null;
}

/** Where the log ends of a standby that has replayed it, and receives nothing. */
function endAtRest(dataDirectory: string, log: DeadLog, known: LogPoint | null): LogPoint | null {
  const file = readControlFile(dataDirectory);
  // A crashed primary counts as a standby once it has read its log. Any other standby must reach `minRecovery` first.
  if (file?.runsAs !== "standby" || file.minRecovery === null || file.isBackup) return null;
  const segment = segmentAtRest(dataDirectory);
  const end = segment === null ? null : log.end(known ?? file.minRecovery);
  if (segment === null || end === null || lsnBytes(end.lsn) < lsnBytes(file.minRecovery.lsn)) return null;
  return isEndOf(segment, end, segmentBytesOf(dataDirectory, end.timeline)) ? end : null;
}

/** The segment at which a startup process rests that receives nothing. */
function segmentAtRest(dataDirectory: string): string | null {
  try {
    const processes = recoveringProcesses(dataDirectory);
    if (processes.some(({ title }) => / walreceiver +streaming /.test(title))) return null;
    const startup = processes.find(({ title }) => / startup /.test(title));
    if (!startup || processState(startup.pid) !== "S") return null;
    return / recovering ([0-9A-F]{24})$/.exec(startup.title)?.[1] ?? null;
  } catch {
    // An agent that may not see the server's processes cannot tell what they do.
    return null;
  }
}

/** Whether the log ends in `segment`, or with it. What an archive has delivered is behind the end of the own log. */
function isEndOf(segment: string, { lsn }: LogPoint, segmentBytes: number | null): boolean {
  const read = segmentBytes === null ? null : parseSegment(segment, segmentBytes);
  if (segmentBytes === null || read === null) return false;
  return (
    segmentAt(lsn, segmentBytes) === read.number || lsn === startOf({ ...read, number: read.number + 1n }, segmentBytes)
  );
}
