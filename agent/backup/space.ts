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

/** Asked by a program, because that storage may hang. */
export async function spaceAt(job: Job, path: string): Promise<Space> {
  const told = await job.run(["stat", "-f", "-c", "%a %b %S", path]);
  const [free = 0, all = 0, block = 0] = told.split(" ").map(Number);
  return { freeBytes: free * block, sizeBytes: all * block };
}

/** Null if `bytes` more fit, without the disk running low. */
export function lackOfRoom(path: string, { freeBytes, sizeBytes }: Space, bytes: number): string | null {
  const needed = bytes + lowBytesOf(sizeBytes);
  // Some file systems report no size at all.
  if (sizeBytes === 0 || freeBytes >= needed) return null;
  return `${path} has ${Math.floor(freeBytes / MIB)} MiB free, and needs ${Math.ceil(needed / MIB)}`;
}

/** Throws a Refusal `no-space` for such a lack. */
export function assertRoom(path: string, space: Space, bytes: number): void {
  const found = lackOfRoom(path, space, bytes);
  if (found !== null) throw new Refusal("no-space", `${found}: delete old backups, or put them on another disk`);
}

/**
 * Returns a check of the server's own disk, to which any tool may be writing. A disk that is low already may lose half of
 * what it has left: such a server needs its backup to another disk all the more.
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
