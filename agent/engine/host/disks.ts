import { realpathSync, statfsSync, statSync } from "node:fs";
import type { Trouble } from "#shared/domain/messages.ts";
import { troubleOf } from "../trouble.ts";

/** With less free space, a disk counts as full. A server that dies of a full disk frees what it was about to use. */
const FULL_BYTES = 32 * 1_024 * 1_024;
const MIB = 1_024 * 1_024;
/** With less free space than both of these, a disk will soon be full. */
const LOW_BYTES = 2_048 * MIB;
const LOW_SHARE = 0.05;

/** Reports which of the disks that hold these directories are full, or soon will be, each by the first on it. */
export function diskTroubles(directories: readonly (string | undefined)[]): Trouble[] {
  const seen = new Set<number>();
  const disks = directories.flatMap((path) => {
    if (path === undefined) return [];
    try {
      const { dev } = statSync(path);
      if (seen.has(dev)) return [];
      seen.add(dev);
      const { bavail, blocks, bsize } = statfsSync(path);
      const [free, size] = [bavail * bsize, blocks * bsize];
      if (free >= Math.min(LOW_BYTES, size * LOW_SHARE) && free >= FULL_BYTES) return [];
      const detail = `${realpathSync(path)}: ${Math.floor(free / MIB)} of ${Math.floor(size / MIB)} MiB are free`;
      return [{ isFull: free < FULL_BYTES, detail }];
    } catch {
      return [];
    }
  });
  const told = (isFull: boolean): string =>
    disks
      .filter((disk) => disk.isFull === isFull)
      .map(({ detail }) => detail)
      .join("; ");
  const [full, low] = [told(true), told(false)];
  return [...(full ? [troubleOf("disk-full", full)] : []), ...(low ? [troubleOf("disk-low", low)] : [])];
}
