/** Deletes the backups that no recovery within `backup_retention_ms` needs. */
import type { BackupDirectory, StoredBackup } from "./directory.ts";
import type { Job } from "../os/job.ts";

interface BackupRetention {
  /**
   * The path of the backup that was just made. It identifies the dataservice: backups of other dataservices are never
   * deleted.
   */
  made: string;
  /** The earliest moment that must stay recoverable. */
  fromWallMs: number;
}

/**
 * Deletes the expired backups, and returns the remaining ones. A backup that a restore has locked is skipped, and
 * deleted on a later run.
 */
export async function deleteExpired(
  job: Job,
  directory: BackupDirectory,
  options: BackupRetention,
): Promise<StoredBackup[]> {
  for (const backup of listExpired(await directory.list(job), options)) await directory.remove(job, backup);
  await directory.sweep(job);
  return directory.list(job);
}

function listExpired(all: readonly StoredBackup[], { made, fromWallMs }: BackupRetention): StoredBackup[] {
  const own = all.find(({ path }) => path === made);
  if (own === undefined) return [];
  const ours = all.filter(
    ({ manifest, systemId }) =>
      manifest === null || (manifest.engine === own.manifest?.engine && [null, own.systemId].includes(systemId)),
  );
  const old = ours.filter(({ consistentWallMs }) => consistentWallMs <= fromWallMs);
  // The last backup before the earliest recoverable time is kept, because a recovery to that time starts from it.
  const kept = new Set([own, ours.at(-1), old.at(-1), ours.findLast(({ isProved }) => isProved)]);
  return old.filter((backup) => !kept.has(backup));
}
