/**
 * Whether a server that starts makes progress. How long it reads its log after a crash depends on the log and the disk,
 * so no fixed time fits: the agent waits as long as something moves.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import type { Deadline } from "../../../os/deadline.ts";
import { bytesMovedBy } from "../../../os/disks.ts";
import { serverProcesses, titleOf } from "../../../os/processes.ts";

const POLL_EVERY_MS = 250;

export class RecoveryProgress {
  readonly #dataDirectory: string;
  #seen = "";
  #lookedMs = -Infinity;
  #doing = "";

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /** What the server was doing at the last look, by the titles of its processes. */
  get doing(): string {
    return this.#doing || "no activity reported";
  }

  /** Restarts `deadline` whenever something has moved since the last look. */
  look(deadline: Deadline): void {
    if (performance.now() - this.#lookedMs < POLL_EVERY_MS) return;
    this.#lookedMs = performance.now();
    // A receiver without an upstream starts and ends again and again. That is no progress.
    const moving = recoveringProcesses(this.#dataDirectory).filter(({ title }) => !/ walreceiver *$/.test(title));
    const seen = moving.map(({ pid, title }) => `${title} ${isReceiving(title) ? "" : workOf(pid)}`).join("\n");
    if (seen === this.#seen) return;
    this.#seen = seen;
    this.#doing = moving.map(({ title }) => title).join(", ");
    if (moving.length > 0) deadline.beginAgain();
  }
}

/** A server that only waits reads the same again and again, but from memory. */
export function recoveryBytes(dataDirectory: string): number {
  try {
    return recoveringProcesses(dataDirectory).reduce(
      (sum, { pid }) => sum + bytesMovedBy(pid, { isDiskOnly: true }),
      0,
    );
  } catch {
    // The probe reports processes that cannot be seen.
    return 0;
  }
}

function isReceiving(title: string): boolean {
  return title.includes(" walreceiver ");
}

/** The processes of recovery. Their titles name the segment that they read or receive. */
export function recoveringProcesses(dataDirectory: string): { pid: number; title: string }[] {
  return serverProcesses(dataDirectory)
    .map((pid) => ({ pid, title: titleOf(pid) }))
    .filter(({ title }) => /^postgres: (?:.*: )?(?:startup|walreceiver)\b/.test(title));
}

/**
 * Which files a process has open, and how much it has read from the disk and written to it. This also shows a server
 * that syncs each file of its data directory before it reads the log. One that only waits may read the same again and
 * again, but from memory.
 */
export function workOf(pid: number): string {
  try {
    const used = readFileSync(`/proc/${pid}/io`, "latin1").match(/^(?:read|write)_bytes: \d+$/gm);
    const files = readdirSync(`/proc/${pid}/fd`).map((each) => readlinkSync(`/proc/${pid}/fd/${each}`));
    return [...(used ?? []), ...files].join();
  } catch {
    // A file was closed meanwhile, or the agent may not read this.
    return "";
  }
}
