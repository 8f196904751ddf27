/** Free space on disks, and the progress of a process by what it reads and writes. */
import { statfsSync } from "node:fs";
import { readIfReadable, readOrEmpty } from "#shared/io/read-file.ts";
import { awakeMs } from "./standstill.ts";

/** With less free space, a disk counts as full. A server that dies of a full disk frees what it was about to use. */
export const FULL_BYTES = 32 * 1_024 * 1_024;
export const MIB = 1_024 * 1_024;
/** With less free space than both of these, a disk will soon be full. */
const LOW_BYTES = 2_048 * MIB;
const LOW_SHARE = 0.05;

/** With less free space, a disk of this size is reported. */
export function lowBytesOf(sizeBytes: number): number {
  return Math.max(FULL_BYTES, Math.min(LOW_BYTES, sizeBytes * LOW_SHARE));
}

/** The free space of a directory's disk. It is infinite on a file system that reports no size at all. */
export function freeBytes(directory: string): number {
  const { bavail, blocks, bsize } = statfsSync(directory);
  return blocks === 0 ? Number.POSITIVE_INFINITY : bavail * bsize;
}

// Whether a process makes progress, by how much it reads and writes. How long a crash recovery or a shutdown takes depends on the data and
// the disk, so no fixed time fits.

/** Less than this can be the messages of a process that only waits. */
const MIN_BYTES = 65_536;
const POLL_EVERY_MS = 100;

export class DiskProgress {
  readonly #pids: () => readonly number[];
  #countedBytes: number | null = null;
  #lookedMs = -Infinity;

  /** `pids` is asked ten times a second at most. */
  constructor(pids: () => readonly number[]) {
    this.#pids = pids;
  }

  /** Whether the processes have moved data since this last said so. */
  hasAdvanced(): boolean {
    if (awakeMs() - this.#lookedMs < POLL_EVERY_MS) return false;
    this.#lookedMs = awakeMs();
    const bytes = this.#pids().reduce((sum, pid) => sum + bytesMovedBy(pid), 0);
    // The sum falls when a process ends.
    this.#countedBytes = Math.min(this.#countedBytes ?? bytes, bytes);
    if (bytes - this.#countedBytes < MIN_BYTES) return false;
    this.#countedBytes = bytes;
    return true;
  }
}

/**
 * What goes to or from the disk in any way counts, and reads from the cache unless `isDiskOnly`. 0 if the kernel does not tell.
 */
export function bytesMovedBy(pid: number, { isDiskOnly = false } = {}): number {
  const counts = readOrEmpty(`/proc/${pid}/io`, "latin1").matchAll(/^(rchar|read_bytes|write_bytes): (\d+)$/gm);
  return [...counts].reduce((sum, [, name, bytes]) => sum + (isDiskOnly && name === "rchar" ? 0 : Number(bytes)), 0);
}

const SECTOR_BYTES = 512;

/** How much the block device `dev` has finished writing since the boot. Null for a file system without one, such as NFS. */
export function bytesWrittenTo(dev: number): number | null {
  // The minor number's higher bits are above the major number.
  const [major, minor] = [(dev >>> 8) & 0xfff, (dev & 0xff) | ((dev >>> 12) & 0xfff00)];
  const stat = readIfReadable(`/sys/dev/block/${major}:${minor}/stat`, "latin1");
  return stat === null ? null : Number(stat.trim().split(/\s+/)[6]) * SECTOR_BYTES;
}
