/** Chooses the backup for a recovery, and verifies that the archive leads from it to the target. */
import { basename } from "node:path";
import { formatRecoveryTime, type RecoveryTarget } from "#shared/domain/recovery.ts";
import type { StoredBackup } from "../../directory.ts";
import { RecoveryFailure, type RecoveryRequest } from "../../recovery/driver.ts";
import type { Archive } from "../archive/read.ts";
import type { ReplayPlan } from "../archive/recovery.ts";

export interface BackupChoice {
  backup: StoredBackup;
  /**
   * The archived files to replay after the backup. Null if the backup's position is unknown until a server is started
   * on it.
   */
  log: ReplayPlan | null;
}

/**
 * Chooses the newest backup that reaches the target. `all` must be sorted oldest first. Fails with `no-backup` or
 * `not-recoverable`. Spec: BACKUP-6
 */
export async function chooseBackup(
  all: readonly StoredBackup[],
  archive: Pick<Archive, "plan">,
  { target, backup: label, onBackup }: RecoveryRequest,
): Promise<BackupChoice> {
  const systemId = all.at(-1)?.systemId ?? null;
  // The directory may still hold backups of another dataservice that used it earlier.
  const own = all.filter((backup) => (backup.systemId ?? systemId) === systemId);
  const candidates = label === undefined ? own : all.filter(({ path }) => basename(path) === basename(label));
  if (candidates.length === 0) {
    const remedy = `the newest is ${basename(all.at(-1)?.path ?? "")}`;
    throw new RecoveryFailure("no-backup", `there is no backup ${label}`, remedy);
  }
  const plans = new Map<StoredBackup, ReplayPlan | null>();
  const getPlan = async (backup: StoredBackup): Promise<ReplayPlan | null> => {
    const { gtids } = backup;
    if (!plans.has(backup)) plans.set(backup, gtids === null ? null : await archive.plan({ ...backup, gtids }));
    return plans.get(backup) ?? null;
  };
  const earlier = candidates.filter(({ consistentWallMs }) => target === "latest" || consistentWallMs <= target);
  let problem: string | undefined;
  for (const backup of earlier.toReversed()) {
    const log = await getPlan(backup);
    const reason = log && explainUnreachable(log, target);
    if (reason === null) return { backup, log };
    if (problem === undefined) onBackup?.(backup.path);
    problem ??= reason;
  }
  problem ??= `no backup is from before ${target === "latest" ? "now" : formatRecoveryTime(target)}`;
  const spans: Span[] = [];
  for (const backup of candidates)
    spans.push([backup.consistentWallMs, (await getPlan(backup))?.completeToWallMs ?? 0]);
  throw new RecoveryFailure("not-recoverable", problem, describeRecoverable(spans));
}

/**
 * Explains why the replay cannot reach the target, or returns null if it can. If the archive has nothing after the
 * backup, "latest" is the backup itself.
 */
export function explainUnreachable(
  { endsBefore, gap, completeToWallMs: end }: ReplayPlan,
  target: RecoveryTarget,
): string | null {
  if (target === "latest") return endsBefore ? null : gap;
  if (end !== null && end >= target) return null;
  return gap ?? `the archive is complete only up to ${end === null ? "the backup" : formatRecoveryTime(end)}`;
}

type Span = [fromWallMs: number, toWallMs: number];

/** Returns the advice on which times can be recovered. `spans` must be sorted by their start. */
export function describeRecoverable(spans: readonly Span[]): string {
  const merged: Span[] = [];
  for (const [from, to] of spans.filter((span) => span[0] <= span[1])) {
    const last = merged.at(-1);
    if (last && from <= last[1]) last[1] = Math.max(last[1], to);
    else merged.push([from, to]);
  }
  if (merged.length === 0) return "no moment can be recovered, so make a new backup";
  const texts = merged.map(([from, to]) => `from ${formatRecoveryTime(from)} to ${formatRecoveryTime(to)}`);
  return `choose a time ${texts.join(", or ")}`;
}
