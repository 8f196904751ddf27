/**
 * Finds out whether backups are scheduled, and whether a gap in the archive calls for an extra one.
 * Spec: WINDOW-3, WINDOW-4
 */
import { cannotArchive, isArchiveCurrent } from "./archive.ts";
import { getBackups, lastGoodJob, SCHEDULE } from "./records.ts";
import type { ClusterState } from "../state/state.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/**
 * After something like cron has requested a scheduled backup, backups count as scheduled for this long. That covers a
 * weekly job.
 */
const SCHEDULE_LASTS_MS = 8 * DAY_MS;
/**
 * How long a gap in the archive must last before it triggers a backup, so that agents can first archive the missing
 * log. The same pause follows each backup, so that the primary can notice it.
 */
const GAP_GRACE_MS = 60_000;
/** An archive that keeps losing log must not keep the members busy with backups. */
const MAX_GAP_BACKUPS_PER_DAY = 3;

/**
 * For each member with a backup tool, whether its systemd backup timer runs, according to its last poll. An entry is
 * undefined if the host cannot tell.
 */
function listTimers({ durable, live }: ClusterState): (boolean | undefined)[] {
  return Object.keys(durable.members)
    .flatMap((name) => live.hosts[name]?.poll.backup ?? [])
    .map(({ hasTimer }) => hasTimer);
}

/**
 * Whether backups are scheduled: a member's systemd timer runs, or something else, such as cron, has recently requested
 * a scheduled backup.
 */
function isScheduled(state: ClusterState): boolean {
  if (listTimers(state).includes(true)) return true;
  const { round } = getBackups(state);
  if (!round || round.isByTimer || round.hosts.length === 0) return false;
  return state.live.wallMs - round.wallMs <= Math.max(SCHEDULE_LASTS_MS, state.durable.settings.maxBackupAgeMs);
}

/**
 * Whether to warn that no backups are scheduled: every member's backup timer is known to be off, and there is no sign
 * of another schedule.
 */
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

/** The times, within the last day, at which a backup was started because of a gap in the archive. */
export function recentGapBackups(state: ClusterState): number[] {
  return (getBackups(state).forGapsWallMs ?? []).filter((wallMs) => state.live.wallMs - wallMs < DAY_MS);
}

/** Whether the current gap in the archive has not triggered its automatic backup yet, and will do so. */
export function willGapTriggerBackup(state: ClusterState): boolean {
  if (getBackups(state).gap?.isAnswered !== false) return false;
  return isScheduled(state) && recentGapBackups(state).length < MAX_GAP_BACKUPS_PER_DAY;
}

/**
 * Whether to start a backup now because of a gap in the archive. The backup is put off while the primary cannot
 * archive, because the log after the new backup would be missing too.
 */
export function isGapBackupDue(state: ClusterState, primary: string): boolean {
  const { gap } = getBackups(state);
  if (!gap || !willGapTriggerBackup(state) || !isArchiveCurrent(state) || cannotArchive(state, primary)) return false;
  const { at, wallMs, archive } = state.live;
  if (!archive.seen?.gap || wallMs - gap.sinceWallMs < GAP_GRACE_MS) return false;
  const sinceBackupMs = wallMs - (lastGoodJob(state, "backup")?.endedWallMs ?? -Infinity);
  return sinceBackupMs >= GAP_GRACE_MS && at - archive.seen.observedAt < sinceBackupMs;
}
