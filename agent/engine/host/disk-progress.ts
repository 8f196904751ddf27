/**
 * Whether a process makes progress, by how much it reads and writes. How long a crash recovery or a shutdown takes depends on the data and
 * the disk, so no fixed time fits.
 */
import { readFileSync } from "node:fs";

/** Less than this can be the messages of a process that only waits. */
const MIN_BYTES = 65_536;
const LOOK_EVERY_MS = 100;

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
    if (performance.now() - this.#lookedMs < LOOK_EVERY_MS) return false;
    this.#lookedMs = performance.now();
    const bytes = this.#pids().reduce((sum, pid) => sum + bytesMovedBy(pid), 0);
    // The sum falls when a process ends.
    this.#countedBytes = Math.min(this.#countedBytes ?? bytes, bytes);
    if (bytes - this.#countedBytes < MIN_BYTES) return false;
    this.#countedBytes = bytes;
    return true;
  }
}

/** Reads from the cache count, and so does what goes to or from the disk in any way. 0 if the kernel does not tell. */
export function bytesMovedBy(pid: number): number {
  try {
    const counts = readFileSync(`/proc/${pid}/io`, "latin1").matchAll(/^(?:rchar|read_bytes|write_bytes): (\d+)$/gm);
    return [...counts].reduce((sum, [, bytes]) => sum + Number(bytes), 0);
  } catch {
    return 0;
  }
}
