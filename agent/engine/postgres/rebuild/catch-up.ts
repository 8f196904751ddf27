/**
 * A restored server replays the archive until it can stream. The coordinator knows only the primary's own WAL, and would take a
 * server that is further behind for one that needs another copy.
 */
import { Deadline } from "../../../os/deadline.ts";
import { assertNotCancelled } from "../../refusal.ts";
import type { Row } from "../connection/connection.ts";
import { recoveringProcesses } from "../host/recovery-progress.ts";
import { askOne, type Control } from "../connection/control.ts";
import { pause, until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 500;
const STANDSTILL_TIMEOUT_MS = 60_000;

/** A receiver also says `streaming` for a moment when the segment that it asks for is gone. A delayed replica is where it should be. */
const REPLAY_SQL = `
  SELECT pg_last_wal_replay_lsn()::text AS replayed,
    (SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming') AS receiver,
    EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'RecoveryApplyDelay') AS is_delayed`;

/**
 * Also watches the start, which would take each new attempt of the receiver for progress. Throws if WAL is missing.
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
        ? await askOne(control, REPLAY_SQL)
        : { replayed: segmentOf(control.options.dataDirectory) };
      if (now["is_delayed"] === true || (now["receiver"] && now["receiver"] === before["receiver"])) return true;
      if (!seen.has(now["replayed"])) {
        seen.add(now["replayed"]);
        for (const each of [standstill, control.deadline]) each.beginAgain();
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

/** The one that the startup process reads, or waits for. */
function segmentOf(dataDirectory: string): string | undefined {
  const titles = recoveringProcesses(dataDirectory).map(({ title }) => title);
  return /\b[0-9A-F]{24}\b/.exec(titles.join())?.[0];
}
