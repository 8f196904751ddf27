/** Measures free disk space, and the progress of a process by its I/O. */
import { statfsSync } from "node:fs";
import { readIfReadable, readOrEmpty } from "#shared/io/read-file.ts";
import { awakeMs } from "./awake-clock.ts";

/**
 * A disk with less free space counts as full. The limit is not zero, because a server that dies of a full disk frees
 * the space that it was about to use.
 */
export const FULL_BYTES = 32 * 1_024 * 1_024;
export const MIB = 1_024 * 1_024;
/** A disk is low on space if its free space is below both of these limits. */
const LOW_BYTES = 2_048 * MIB;
const LOW_SHARE = 0.05;

/** Returns the free space below which a disk of this size is reported as low. */
export function computeLowSpaceLimit(sizeBytes: number): number {
  return Math.max(FULL_BYTES, Math.min(LOW_BYTES, sizeBytes * LOW_SHARE));
}

/** Returns the free space on a directory's disk, or Infinity if the file system reports no size. */
export function freeBytes(directory: string): number {
  const { bavail, blocks, bsize } = statfsSync(directory);
  return blocks === 0 ? Number.POSITIVE_INFINITY : bavail * bsize;
}

// `DiskProgress` detects whether processes make progress, by how much they read and write. The duration of crash
// recovery or a shutdown depends on the data and the disk, so no fixed timeout fits.

/** Less than this could be the log messages of a process that is only waiting. */
const MIN_BYTES = 65_536;
const POLL_EVERY_MS = 100;

export class DiskProgress {
  readonly #pids: () => readonly number[];
  #countedBytes: number | null = null;
  #checkedMs = -Infinity;

  /** `pids` is called at most ten times a second. */
  constructor(pids: () => readonly number[]) {
    this.#pids = pids;
  }

  /** Whether the processes have read or written data since this last returned true. */
  hasAdvanced(): boolean {
    if (awakeMs() - this.#checkedMs < POLL_EVERY_MS) return false;
    this.#checkedMs = awakeMs();
    const bytes = this.#pids().reduce((sum, pid) => sum + readProcessIoBytes(pid), 0);
    // The sum drops when a process exits.
    this.#countedBytes = Math.min(this.#countedBytes ?? bytes, bytes);
    if (bytes - this.#countedBytes < MIN_BYTES) return false;
    this.#countedBytes = bytes;
    return true;
  }
}

/**
 * Returns the bytes that a process has read from or written to disk, plus its reads from the cache unless `isDiskOnly`.
 * Returns 0 if the kernel does not report them.
 */
export function readProcessIoBytes(pid: number, { isDiskOnly = false } = {}): number {
  const counts = readOrEmpty(`/proc/${pid}/io`, "latin1").matchAll(/^(rchar|read_bytes|write_bytes): (\d+)$/gm);
  return [...counts].reduce((sum, [, name, bytes]) => sum + (isDiskOnly && name === "rchar" ? 0 : Number(bytes)), 0);
}

const SECTOR_BYTES = 512;

/**
 * Returns the bytes that the block device `dev` has finished writing since boot, or null for a file system without one,
 * such as NFS.
 */
export function readDeviceWrittenBytes(dev: number): number | null {
  // In a device number, the high bits of the minor number lie above the major number.
  const [major, minor] = [(dev >>> 8) & 0xfff, (dev & 0xff) | ((dev >>> 12) & 0xfff00)];
  const stat = readIfReadable(`/sys/dev/block/${major}:${minor}/stat`, "latin1");
  return stat === null ? null : Number(stat.trim().split(/\s+/)[6]) * SECTOR_BYTES;
}
