/** Deletes the backups that no recovery within `backup_retention_ms` needs. */
import type { BackupDirectory, StoredBackup } from "./directory.ts";
import type { Job } from "../os/job.ts";

interface Keeping {
  /** The backup that was just made. Those of other dataservices are left alone. */
  made: string;
  /** The earliest moment that must stay recoverable. */
  fromWallMs: number;
}

/** Returns the backups that are left. One that a restore holds is deleted another time. */
export async function deleteExpired(job: Job, directory: BackupDirectory, keeping: Keeping): Promise<StoredBackup[]> {
  for (const backup of expired(await directory.list(job), keeping)) await directory.remove(job, backup);
  await directory.sweep(job);
  return directory.list(job);
}

function expired(all: readonly StoredBackup[], { made, fromWallMs }: Keeping): StoredBackup[] {
  const own = all.find(({ path }) => path === made);
  if (own === undefined) return [];
  const ours = all.filter(
    ({ manifest, systemId }) =>
      manifest === null || (manifest.engine === own.manifest?.engine && [null, own.systemId].includes(systemId)),
  );
  const old = ours.filter(({ consistentWallMs }) => consistentWallMs <= fromWallMs);
  // A recovery to the earliest moment begins with the last backup before it.
  const kept = new Set([own, ours.at(-1), old.at(-1), ours.findLast(({ isProved }) => isProved)]);
  return old.filter((backup) => !kept.has(backup));
}
