/** The summary and the warnings about backups, for people and for monitoring. */
import type { BackupSummary } from "../../../domain/backup.ts";
import type { JobRecord } from "../../../domain/jobs.ts";
import { BACKUP_WARNINGS } from "../../../domain/problems/disasters.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { getBackups, lastGoodJob, runningJob } from "../jobs/records.ts";
import { archiveFailure, archiveGap, archiveSummary, findMissingBackup } from "../jobs/archive.ts";
import { willGapTriggerBackup, isUnscheduled } from "../jobs/backup-schedule.ts";
import type { ClusterState } from "../state/state.ts";
import { verificationSummary, verificationWarnings } from "./verifications.ts";

/**
 * Builds the `backups` field of the status. Returns undefined if no host has a backup tool and no backup was ever made.
 */
export function backupSummary(state: ClusterState): { backups: BackupSummary } | undefined {
  const { records } = getBackups(state);
  if (records.length === 0 && !Object.values(state.live.hosts).some(({ poll }) => poll.backup)) return undefined;
  const good = areBackupsLost(state) ? undefined : lastGoodJob(state, "backup");
  return {
    backups: {
      ageMs: good ? Math.max(0, state.live.wallMs - good.startedWallMs) : null,
      maxAgeMs: state.durable.settings.maxBackupAgeMs,
      runningOn: runningJob(state, "backup")?.member ?? null,
      hasFailed: lastFailure(state) !== null,
      verification: verificationSummary(state),
      ...archiveSummary(state),
    },
  };
}

/** A backup that no storage has any more does not count as good, whatever its record says. */
function areBackupsLost(state: ClusterState): boolean {
  const { lacking, having } = findMissingBackup(state);
  return lacking.length > 0 && having.length === 0;
}

function lastFailure(state: ClusterState): JobRecord | null {
  const last = getBackups(state).records.find((record) => record.state !== "running" && record.code !== "cancelled");
  return last?.state === "failed" ? last : null;
}

/**
 * Lists the members that have no backup tool, if all configured tools can back up only the primary. With such a member
 * as the primary, no backup could be made.
 */
function listMembersWithoutTool({ durable, live }: ClusterState): string[] {
  const polls = Object.keys(durable.members).flatMap((name) => live.hosts[name]?.poll ?? []);
  const tools = polls.flatMap(({ backup }) => backup ?? []);
  if (tools.length === 0 || tools.some(({ needsPrimary }) => !needsPrimary)) return [];
  return polls.filter(({ host, backup }) => !backup && !durable.members[host]?.neverPrimary).map(({ host }) => host);
}

function archiveWarnings(state: ClusterState): Problem[] {
  const failures = Object.keys(state.durable.members).flatMap((member) => {
    const said = archiveFailure(state, member);
    return said === null ? [] : buildProblem(BACKUP_WARNINGS, "archive-unavailable", { member, said });
  });
  const missing = findMissingBackup(state);
  // A gap is then only a consequence, and another backup would not close it.
  if (missing.lacking.length > 0) return [...failures, buildProblem(BACKUP_WARNINGS, "backup-missing", missing)];
  const said = archiveGap(state);
  if (said === null) return failures;
  const isAutomatic = willGapTriggerBackup(state) || runningJob(state, "backup") !== undefined;
  return [...failures, buildProblem(BACKUP_WARNINGS, "archive-gap", { said, isAutomatic })];
}

/**
 * Lists the problems with backups and the log archive. They would not hurt a failover, so `validate` only warns about
 * them.
 */
export function backupWarnings(state: ClusterState): Problem[] {
  const { ageMs = null, maxAgeMs = 0 } = backupSummary(state)?.backups ?? {};
  const members = listMembersWithoutTool(state);
  const failed = lastFailure(state);
  return [
    ...archiveWarnings(state),
    ...(isUnscheduled(state) ? [buildProblem(BACKUP_WARNINGS, "backup-unscheduled", {})] : []),
    ...(members.length > 0 ? [buildProblem(BACKUP_WARNINGS, "backup-tool-missing", { members })] : []),
    ...(failed ? [buildProblem(BACKUP_WARNINGS, "backup-failed", { member: failed.member, said: failed.detail })] : []),
    ...(maxAgeMs > 0 && (ageMs ?? Infinity) > maxAgeMs && !areBackupsLost(state)
      ? [buildProblem(BACKUP_WARNINGS, "backup-old", { ageMs, maxAgeMs })]
      : []),
    ...verificationWarnings(state),
  ];
}
