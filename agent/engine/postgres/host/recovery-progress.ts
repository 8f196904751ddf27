/**
 * Detects whether a starting server is making progress. The duration of crash recovery depends on the amount of WAL and
 * on the disk, so no fixed timeout fits: the agent waits as long as there is progress.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import type { Deadline } from "../../../os/deadline.ts";
import { readProcessIoBytes } from "../../../os/disks.ts";
import { serverProcesses, readProcessTitle } from "../../../os/processes.ts";

const POLL_EVERY_MS = 250;

export class RecoveryProgress {
  readonly #dataDirectory: string;
  #fingerprint = "";
  #checkedAtMs = -Infinity;
  #activity = "";

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /** What the server was doing at the last check, according to its process titles. */
  get activity(): string {
    return this.#activity || "no activity reported";
  }

  /** Restarts `deadline` if there has been any progress since the last check. */
  check(deadline: Deadline): void {
    if (performance.now() - this.#checkedAtMs < POLL_EVERY_MS) return;
    this.#checkedAtMs = performance.now();
    // A WAL receiver without an upstream starts and exits repeatedly, which is not progress.
    const active = listRecoveryProcesses(this.#dataDirectory).filter(({ title }) => !/ walreceiver *$/.test(title));
    const fingerprint = active
      .map(({ pid, title }) => `${title} ${isReceiving(title) ? "" : readIoFingerprint(pid)}`)
      .join("\n");
    if (fingerprint === this.#fingerprint) return;
    this.#fingerprint = fingerprint;
    this.#activity = active.map(({ title }) => title).join(", ");
    if (active.length > 0) deadline.restart();
  }
}

/**
 * Returns the bytes that the recovery processes have read from and written to disk. Only disk I/O counts, because a
 * waiting server rereads the same data from the page cache.
 */
export function recoveryBytes(dataDirectory: string): number {
  try {
    return listRecoveryProcesses(dataDirectory).reduce(
      (sum, { pid }) => sum + readProcessIoBytes(pid, { isDiskOnly: true }),
      0,
    );
  } catch {
    // The probe reports it as a problem if the processes cannot be inspected.
    return 0;
  }
}

function isReceiving(title: string): boolean {
  return title.includes(" walreceiver ");
}

/** Lists the startup process and the WAL receiver. Their titles name the segment that they are reading or receiving. */
export function listRecoveryProcesses(dataDirectory: string): { pid: number; title: string }[] {
  return serverProcesses(dataDirectory)
    .map((pid) => ({ pid, title: readProcessTitle(pid) }))
    .filter(({ title }) => /^postgres: (?:.*: )?(?:startup|walreceiver)\b/.test(title));
}

/**
 * Returns a fingerprint of a process's I/O: its open files, and the bytes that it has read from and written to disk.
 * The open files also show progress while a server syncs its data directory before recovery. A waiting process may
 * reread the same data, but from the page cache, which does not count.
 */
export function readIoFingerprint(pid: number): string {
  try {
    const used = readFileSync(`/proc/${pid}/io`, "latin1").match(/^(?:read|write)_bytes: \d+$/gm);
    const files = readdirSync(`/proc/${pid}/fd`).map((each) => readlinkSync(`/proc/${pid}/fd/${each}`));
    return [...(used ?? []), ...files].join();
  } catch {
    // A file was closed in the meantime, or the agent has no permission to read this.
    return "";
  }
}
