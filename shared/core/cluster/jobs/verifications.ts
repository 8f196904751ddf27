/**
 * Decides when and where the newest backup is verified by a test restore, and marks that backup with the result.
 * Spec: VERIFY-1, VERIFY-2
 */
import type { JobRecord } from "../../../domain/jobs.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { RecoveryCode } from "../../../domain/recovery.ts";
import type { StepContext } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";
import {
  beginJob,
  pickJobMember,
  lastGoodJob,
  type ListedJobSpec,
  getBackups,
  getJobRecords,
  replaceJobRecord,
  runningJob,
  SCHEDULE,
} from "./records.ts";

/**
 * The pause after a verification that failed without a verdict on the backup. It quadruples with each further such
 * failure. After a verdict, the next verification waits for a new backup, or for the interval. Spec: VERIFY-1
 */
const RETRY_MS = 30_000;
/**
 * The failures that prove a backup unusable. Any other, such as a lack of disk space or memory or an unknown error,
 * says nothing about the backup.
 */
const BAD_BACKUP_CODES: readonly string[] = ["damaged", "ended-early", "not-recoverable"] satisfies RecoveryCode[];

export const VERIFICATIONS: ListedJobSpec = {
  kind: "verify",
  action: "verify a backup",
  findBlocker: findVerifyBlocker,
  // Only the host that took a backup is sure to have its keys and access to its storage.
  preferred: (state) => getJobRecords(state, "backup").find((backup) => backup.state === "done")?.member,
  isHostIndependent: provesBackupBad,
  onEnd: markBackup,
  schedule,
};

function findVerifyBlocker({ live }: ClusterState, name: MemberName): string | null {
  const poll = live.hosts[name]?.poll;
  return poll?.backup?.canRestore ? null : "it cannot restore its backups: set server.backup_restore_command there";
}

/** Whether a verification has shown that its backup cannot be restored. */
export function provesBackupBad({ code, label }: JobRecord): boolean {
  return label !== "" && BAD_BACKUP_CODES.includes(code);
}

function markBackup(ctx: StepContext, verification: JobRecord): void {
  const hasPassed = verification.state === "done";
  if (!hasPassed && !provesBackupBad(verification)) return;
  const [name = ""] = parseBackupNames(verification.label);
  const backup = getJobRecords(ctx, "backup").find(
    ({ label }) => name !== "" && parseBackupNames(label).includes(name),
  );
  if (backup) replaceJobRecord(ctx, "backup", { ...backup, verified: hasPassed ? "passed" : "failed" });
}

/**
 * Extracts the backup names from a label. A label is either a path, whose directory may be mounted elsewhere on another
 * host, or a list of the backups in several repositories.
 */
function parseBackupNames(label: string): string[] {
  const names = label.slice(label.lastIndexOf("/") + 1).split(", ");
  return names.map((name) => name.replace(/ .*/, ""));
}

/**
 * Begins a verification if one is due. It waits while a backup is running, because that new backup is the one to
 * verify.
 */
function schedule(ctx: StepContext, primary: MemberName): void {
  if (ctx.durable.settings.verifyBackupEveryMs === 0 || ctx.durable.plan !== null || runningJob(ctx, "backup")) return;
  const name = isDue(ctx) ? pickJobMember(ctx, VERIFICATIONS, primary) : undefined;
  if (name !== undefined) beginJob(ctx, "verify", name, SCHEDULE);
}

/** Whether backups are verified regularly, but none has been since a major upgrade. */
export function hasUnverifiedUpgrade(state: ClusterState): boolean {
  const [[last], { upgradedWallMs = -Infinity }] = [getJobRecords(state, "verify"), getBackups(state)];
  const isWanted = state.durable.settings.verifyBackupEveryMs > 0 && lastGoodJob(state, "backup") !== undefined;
  return isWanted && (last?.startedWallMs ?? 0) < upgradedWallMs;
}

function isDue(state: ClusterState): boolean {
  const everyMs = state.durable.settings.verifyBackupEveryMs;
  const records = getJobRecords(state, "verify");
  const [last] = records;
  if (!getJobRecords(state, "backup").some((backup) => backup.state === "done")) return false;
  if (!last || hasUnverifiedUpgrade(state)) return true;
  const idleMs = state.live.wallMs - (last.endedWallMs ?? 0);
  if (idleMs >= RETRY_MS && state.live.wallMs - last.startedWallMs >= everyMs) return true;
  if (last.state === "done" || last.code === "cancelled") return false;
  if (provesBackupBad(last)) return (lastGoodJob(state, "backup")?.endedWallMs ?? -Infinity) > last.startedWallMs;
  const lastConclusive = records.findIndex((record) => record.state === "done" || provesBackupBad(record));
  return idleMs >= RETRY_MS * 4 ** ((lastConclusive < 0 ? records.length : lastConclusive) - 1);
}
