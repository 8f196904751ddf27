/**
 * Waits while a restored server replays the archive, until it can stream. Without this wait, the coordinator would
 * conclude that the server needs another copy, because it knows only the WAL that the primary still has, and not the
 * archive.
 */
import { Deadline } from "../../../os/deadline.ts";
import { MIB } from "../../../os/disks.ts";
import { assertNotCancelled } from "../../refusal.ts";
import type { Row } from "../connection/connection.ts";
import { listRecoveryProcesses, recoveryBytes } from "../host/recovery-progress.ts";
import { queryOne, type Control } from "../connection/control.ts";
import { pause, until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 500;
const STANDSTILL_TIMEOUT_MS = 60_000;
const STREAM_TIMEOUT_MS = 30_000;
/**
 * Limits the time spent on one segment. A server that fetches the same segment repeatedly reads many bytes without
 * making progress.
 */
const SEGMENT_TIMEOUT_MS = 300_000;

/**
 * A WAL receiver also shows `streaming` for a moment when the segment that it requests is gone, so the caller must see
 * the same pid twice. A replica that waits for `recovery_min_apply_delay` counts as caught up.
 */
const REPLAY_SQL = `
  SELECT pg_last_wal_replay_lsn()::text AS replayed,
    (SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming') AS receiver,
    EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryApplyDelay') AS is_delayed`;

/**
 * Waits until the server streams, and throws if replay stalls because WAL is missing. The check for a stall begins
 * while `started` is still pending, because `startServer` mistakes each retry of the WAL receiver for progress.
 * Spec: BACKUP-3
 */
export async function catchUp(control: Control, started: Promise<void>, onReplay: () => void): Promise<void> {
  const standstill = new Deadline(STANDSTILL_TIMEOUT_MS);
  const isStarted = started.then(() => true);
  const seen = new Set<unknown>();
  let before: Row = {};
  const hasCaughtUp = await until(
    { everyMs: POLL_EVERY_MS, deadline: standstill, signal: control.signal },
    async () => {
      const now = (await Promise.race([isStarted, pause(0)]))
        ? await queryOne(control, REPLAY_SQL)
        : { replayed: readCurrentSegment(control.options.dataDirectory) };
      if (now["is_delayed"] === true || (now["receiver"] && now["receiver"] === before["receiver"])) return true;
      if (!seen.has(now["replayed"])) {
        seen.add(now["replayed"]);
        for (const each of [standstill, control.deadline]) each.restart();
        onReplay();
      }
      before = now;
      return false;
    },
  );
  if (hasCaughtUp) return;
  assertNotCancelled(control);
  const found = "neither the archive nor the primary gives it all WAL since the backup";
  throw new Error(`${found}: check restore_command, or make a new backup`);
}

/**
 * Waits for the server to start, but throws if it is waiting for WAL that never arrives. Such a server logs every
 * retry, which `startServer` mistakes for progress. Spec: RECOVER-2
 */
export async function untilStarted(
  { options: { dataDirectory }, needsArchive }: Control & { needsArchive: boolean },
  started: Promise<void>,
): Promise<void> {
  // Restoring a single segment from an archive can take a long time.
  const standstill = new Deadline(needsArchive ? STANDSTILL_TIMEOUT_MS : STREAM_TIMEOUT_MS);
  const segmentDeadline = new Deadline(SEGMENT_TIMEOUT_MS);
  const isStarted = started.then(() => true);
  let before = { segment: readCurrentSegment(dataDirectory), bytes: 0 };
  const hasStarted = await until({ everyMs: 0, deadline: standstill }, async () => {
    if (await Promise.race([isStarted, pause(POLL_EVERY_MS)])) return true;
    const now = { segment: readCurrentSegment(dataDirectory), bytes: recoveryBytes(dataDirectory) };
    const isSameSegment = now.segment !== undefined && now.segment === before.segment;
    if (isSameSegment && (segmentDeadline.isExpired || Math.abs(now.bytes - before.bytes) < MIB)) return false;
    if (!isSameSegment) segmentDeadline.restart();
    before = now;
    standstill.restart();
    return false;
  });
  if (!hasStarted) throw new Error(`it waits for the WAL segment ${before.segment}, and gets it from nowhere`);
}

/** Returns the WAL segment that the startup process is reading or waiting for, according to its process title. */
function readCurrentSegment(dataDirectory: string): string | undefined {
  const titles = listRecoveryProcesses(dataDirectory).map(({ title }) => title);
  return /\b[0-9A-F]{24}\b/.exec(titles.join())?.[0];
}
