/** Keeps a backup from filling a disk. */
import { statfs } from "node:fs/promises";
import { Refusal } from "../engine/refusal.ts";
import { computeLowSpaceLimit } from "../os/disks.ts";
import type { Job } from "../os/job.ts";

interface DiskSpace {
  freeBytes: number;
  sizeBytes: number;
}

const MIB = 1_024 * 1_024;

/** Reads the free space with a child program, because the storage may hang. */
export async function readDiskSpace(job: Job, path: string): Promise<DiskSpace> {
  const output = await job.run(["stat", "-f", "-c", "%a %b %S", path]);
  const [free = 0, all = 0, block = 0] = output.split(" ").map(Number);
  return { freeBytes: free * block, sizeBytes: all * block };
}

/** Describes the shortage if writing `bytes` more would leave the disk low on space. Returns null if they fit. */
export function describeSpaceShortage(path: string, { freeBytes, sizeBytes }: DiskSpace, bytes: number): string | null {
  const needed = bytes + computeLowSpaceLimit(sizeBytes);
  // Some file systems report no size at all.
  if (sizeBytes === 0 || freeBytes >= needed) return null;
  return `${path} has ${Math.floor(freeBytes / MIB)} MiB free, and needs ${Math.ceil(needed / MIB)}`;
}

/** Throws the Refusal `no-space` if there is such a shortage. */
export function assertFreeSpace(path: string, space: DiskSpace, bytes: number): void {
  const shortage = describeSpaceShortage(path, space, bytes);
  if (shortage !== null) throw new Refusal("no-space", `${shortage}: delete old backups, or put them on another disk`);
}

/**
 * Returns a guard that aborts a backup if the server's own disk runs low, since any tool may be writing there. It
 * aborts only once half of the initial free space is gone. A server whose disk is already low needs a backup to another
 * disk all the more.
 */
export async function watchDataDisk(dataDirectory: string): Promise<() => Promise<void>> {
  const before = await readLocalSpace(dataDirectory);
  return async () => {
    const now = await readLocalSpace(dataDirectory);
    if (now.freeBytes < before.freeBytes / 2) assertFreeSpace(dataDirectory, now, 0);
  };
}

async function readLocalSpace(path: string): Promise<DiskSpace> {
  const { bavail, blocks, bsize } = await statfs(path);
  return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
}
