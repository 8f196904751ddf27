/** Keeps a backup from filling a disk. */
import { statfs } from "node:fs/promises";
import { Refusal } from "../engine/refusal.ts";
import { lowBytesOf } from "../os/disks.ts";
import type { Job } from "../os/job.ts";

interface Space {
  freeBytes: number;
  sizeBytes: number;
}

const MIB = 1_024 * 1_024;

/** Reads the free space with a child program, because the storage may hang. */
export async function spaceAt(job: Job, path: string): Promise<Space> {
  const told = await job.run(["stat", "-f", "-c", "%a %b %S", path]);
  const [free = 0, all = 0, block = 0] = told.split(" ").map(Number);
  return { freeBytes: free * block, sizeBytes: all * block };
}

/** Describes the shortage if writing `bytes` more would leave the disk low on space. Returns null if they fit. */
export function lackOfRoom(path: string, { freeBytes, sizeBytes }: Space, bytes: number): string | null {
  const needed = bytes + lowBytesOf(sizeBytes);
  // Some file systems report no size at all.
  if (sizeBytes === 0 || freeBytes >= needed) return null;
  return `${path} has ${Math.floor(freeBytes / MIB)} MiB free, and needs ${Math.ceil(needed / MIB)}`;
}

/** Throws the Refusal `no-space` if there is such a shortage. */
export function assertRoom(path: string, space: Space, bytes: number): void {
  const found = lackOfRoom(path, space, bytes);
  if (found !== null) throw new Refusal("no-space", `${found}: delete old backups, or put them on another disk`);
}

/**
 * Returns a guard for the server's own disk, to which any tool may be writing. A disk that is already low may still
 * lose half of its free space, because such a server needs a backup to another disk all the more.
 */
export async function watchDataDisk(dataDirectory: string): Promise<() => Promise<void>> {
  const before = await spaceOf(dataDirectory);
  return async () => {
    const now = await spaceOf(dataDirectory);
    if (now.freeBytes < before.freeBytes / 2) assertRoom(dataDirectory, now, 0);
  };
}

async function spaceOf(path: string): Promise<Space> {
  const { bavail, blocks, bsize } = await statfs(path);
  return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
}
