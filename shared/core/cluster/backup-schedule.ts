/**
 * Finds out whether backups are scheduled, and whether a gap in the archive calls for an extra one.
 * Spec: WINDOW-3, WINDOW-4
 */
import { cannotArchive, isArchiveCurrent } from "./archive.ts";
import { getBackups, lastGoodJob, SCHEDULE } from "./jobs/records.ts";
import type { ClusterState } from "./state.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** A scheduled request counts as a schedule for this long, which covers a weekly cron job. */
const SCHEDULE_LASTS_MS = 8 * DAY_MS;
/** How long agents get to close a gap, and the primary gets to see a new backup. */
const GAP_GRACE_MS = 60_000;
/** An archive that keeps losing log must not keep the members busy with backups. */
const MAX_GAP_BACKUPS_PER_DAY = 3;

/**
 * Whether each member with a backup tool has a timer, according to its last poll. An entry is undefined if the host
 * cannot tell.
 */
function listTimers({ durable, live }: ClusterState): (boolean | undefined)[] {
  return Object.keys(durable.members)
    .flatMap((name) => live.hosts[name]?.poll.backup ?? [])
    .map(({ hasTimer }) => hasTimer);
}

/** Whether a timer runs, or something else, such as cron, has recently requested a scheduled backup. */
function isScheduled(state: ClusterState): boolean {
  if (listTimers(state).includes(true)) return true;
  const { round } = getBackups(state);
  if (!round || round.isByTimer || round.hosts.length === 0) return false;
  return state.live.wallMs - round.wallMs <= Math.max(SCHEDULE_LASTS_MS, state.durable.settings.maxBackupAgeMs);
}

/** Whether every member's timer is known to be off, and no other schedule is evident. */
export function isUnscheduled(state: ClusterState): boolean {
  const { maxBackupAgeMs, pollMs } = state.durable.settings;
  const timers = listTimers(state);
  if (maxBackupAgeMs === 0 || state.live.at < 2 * pollMs || isScheduled(state)) return false;
  if (timers.length === 0 || timers.includes(undefined)) return false;
  // The operator's own schedule may run the plain `backup` command, so regular backups count as a schedule too.
  const agesMs = getBackups(state)
    .records.filter((record) => record.state === "done" && record.by !== SCHEDULE)
    .map(({ startedWallMs }) => state.live.wallMs - startedWallMs);
  const [newest = Infinity] = agesMs;
  const isRegular = agesMs.some((ageMs) => ageMs - newest >= HOUR_MS && ageMs - newest <= maxBackupAgeMs);
  return newest > maxBackupAgeMs || !isRegular;
}

/** When backups were ordered for gaps within the last day. */
export function recentGapBackups(state: ClusterState): number[] {
  return (getBackups(state).forGapsWallMs ?? []).filter((wallMs) => state.live.wallMs - wallMs < DAY_MS);
}

/** Whether the gap will still trigger an automatic backup. */
export function willGapTriggerBackup(state: ClusterState): boolean {
  if (getBackups(state).gap?.isAnswered !== false) return false;
  return isScheduled(state) && recentGapBackups(state).length < MAX_GAP_BACKUPS_PER_DAY;
}

/**
 * Whether to start the backup for a gap now. It waits while the primary cannot archive, because no log would follow the
 * new backup either.
 */
export function isGapBackupDue(state: ClusterState, primary: string): boolean {
  const { gap } = getBackups(state);
  if (!gap || !willGapTriggerBackup(state) || !isArchiveCurrent(state) || cannotArchive(state, primary)) return false;
  const { at, wallMs, archive } = state.live;
  if (!archive.seen?.gap || wallMs - gap.sinceWallMs < GAP_GRACE_MS) return false;
  const sinceBackupMs = wallMs - (lastGoodJob(state, "backup")?.endedWallMs ?? -Infinity);
  return sinceBackupMs >= GAP_GRACE_MS && at - archive.seen.observedAt < sinceBackupMs;
}
