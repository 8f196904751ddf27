/** The summary and the warnings about backup verifications, for people and for monitoring. Spec: VERIFY-2 */
import type { VerificationSummary } from "../../../domain/backup.ts";
import type { JobRecord } from "../../../domain/jobs.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { BACKUP_WARNINGS } from "../../../domain/problems/disasters.ts";
import { lastGoodJob, getJobRecords, runningJob, wasCancelled } from "../jobs/records.ts";
import { provesBackupBad } from "../jobs/verifications.ts";
import type { ClusterState } from "../state/state.ts";

/** How late a verification may be before that is a problem. It may have to wait for a backup or a failover. */
const GRACE_MS = 3_600_000;

export function verificationSummary(state: ClusterState): VerificationSummary {
  const last = lastGoodJob(state, "verify");
  const endedWallMs = last?.endedWallMs ?? 0;
  const ageMs = Math.max(0, state.live.wallMs - endedWallMs);
  return {
    proved: last
      ? { label: last.label, member: last.member, ageMs, tookMs: Math.max(0, endedWallMs - last.startedWallMs) }
      : null,
    runningOn: runningJob(state, "verify")?.member ?? null,
    hasFailed: lastFailure(state) !== undefined,
  };
}

/**
 * Returns a verification that has failed since the last successful one. A failure that proves a backup bad is preferred
 * to a later, inconclusive one.
 */
function lastFailure(state: ClusterState): JobRecord | undefined {
  const passedId = getJobRecords(state, "verify").find((record) => record.state === "done")?.id ?? 0;
  const failed = getJobRecords(state, "verify").filter(
    (record) => record.id > passedId && record.state === "failed" && !wasCancelled(record),
  );
  return failed.find(provesBackupBad) ?? failed[0];
}

export function verificationWarnings(state: ClusterState): Problem[] {
  const failed = lastFailure(state);
  if (failed) {
    const facts = { member: failed.member, said: failed.detail, backup: provesBackupBad(failed) ? failed.label : null };
    return [buildProblem(BACKUP_WARNINGS, "verification-failed", facts)];
  }
  const everyMs = state.durable.settings.verifyBackupEveryMs;
  const first = getJobRecords(state, "backup").findLast((backup) => backup.state === "done");
  if (everyMs === 0 || !first || runningJob(state, "verify")) return [];
  const proved = lastGoodJob(state, "verify");
  const dueWallMs = proved ? proved.startedWallMs + everyMs : (first.endedWallMs ?? 0);
  if (state.live.wallMs - dueWallMs <= GRACE_MS) return [];
  const ageMs = verificationSummary(state).proved?.ageMs ?? null;
  return [buildProblem(BACKUP_WARNINGS, "verification-overdue", { ageMs, everyMs })];
}
