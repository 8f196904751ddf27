/** Chooses the backup for a recovery, and verifies that the archive leads from it to the target. */
import { basename } from "node:path";
import { momentText, type RecoveryTarget } from "#shared/domain/recovery.ts";
import type { StoredBackup } from "../../directory.ts";
import { RecoveryFailure, type RecoveryRequest } from "../../recovery/driver.ts";
import type { Archive } from "../archive/read.ts";
import type { Replay } from "../archive/recovery.ts";

export interface Choice {
  backup: StoredBackup;
  /** Null if the backup's position is unknown until a server is started on it. */
  log: Replay | null;
}

/**
 * Chooses the newest backup that reaches the target. `all` must be sorted oldest first. Fails with `no-backup` or
 * `not-recoverable`. Spec: BACKUP-6
 */
export async function choose(
  all: readonly StoredBackup[],
  archive: Pick<Archive, "plan">,
  { target, backup: label, onBackup }: RecoveryRequest,
): Promise<Choice> {
  const systemId = all.at(-1)?.systemId ?? null;
  // The directory may still hold backups of another dataservice that used it earlier.
  const own = all.filter((backup) => (backup.systemId ?? systemId) === systemId);
  const offered = label === undefined ? own : all.filter(({ path }) => basename(path) === basename(label));
  if (offered.length === 0) {
    const remedy = `the newest is ${basename(all.at(-1)?.path ?? "")}`;
    throw new RecoveryFailure("no-backup", `there is no backup ${label}`, remedy);
  }
  const logs = new Map<StoredBackup, Replay | null>();
  const logOf = async (backup: StoredBackup): Promise<Replay | null> => {
    const { gtids } = backup;
    if (!logs.has(backup)) logs.set(backup, gtids === null ? null : await archive.plan({ ...backup, gtids }));
    return logs.get(backup) ?? null;
  };
  const earlier = offered.filter(({ consistentWallMs }) => target === "latest" || consistentWallMs <= target);
  let found: string | undefined;
  for (const backup of earlier.toReversed()) {
    const log = await logOf(backup);
    const why = log && whyNot(log, target);
    if (why === null) return { backup, log };
    if (found === undefined) onBackup?.(backup.path);
    found ??= why;
  }
  found ??= `no backup is from before ${target === "latest" ? "now" : momentText(target)}`;
  const spans: Span[] = [];
  for (const backup of offered) spans.push([backup.consistentWallMs, (await logOf(backup))?.completeToWallMs ?? 0]);
  throw new RecoveryFailure("not-recoverable", found, recoverable(spans));
}

/**
 * Explains why the replay cannot reach the target, or returns null if it can. If the archive has nothing after the
 * backup, "latest" is the backup itself.
 */
export function whyNot({ endsBefore, gap, completeToWallMs: end }: Replay, target: RecoveryTarget): string | null {
  if (target === "latest") return endsBefore ? null : gap;
  if (end !== null && end >= target) return null;
  return gap ?? `the archive is complete only up to ${end === null ? "the backup" : momentText(end)}`;
}

type Span = [fromWallMs: number, toWallMs: number];

/** Returns the advice on which times can be recovered. `spans` must be sorted by their start. */
export function recoverable(spans: readonly Span[]): string {
  const merged: Span[] = [];
  for (const [from, to] of spans.filter((span) => span[0] <= span[1])) {
    const last = merged.at(-1);
    if (last && from <= last[1]) last[1] = Math.max(last[1], to);
    else merged.push([from, to]);
  }
  if (merged.length === 0) return "no moment can be recovered, so make a new backup";
  const texts = merged.map(([from, to]) => `from ${momentText(from)} to ${momentText(to)}`);
  return `choose a time ${texts.join(", or ")}`;
}
