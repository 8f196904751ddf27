/**
 * Finds a `restore_command` that hangs. A standby asks its archive before it starts a stream, and waits for the command
 * without a limit. So it follows no new primary, and its log says nothing.
 */
import { readdirSync } from "node:fs";
import type { Trouble } from "#shared/domain/messages.ts";
import { Deadline } from "../../../deadline.ts";
import { parentOf } from "../../host/processes.ts";
import { troubleOf } from "../../trouble.ts";
import { recoveringProcesses } from "../host/recovery-progress.ts";

const HANGS_MS = 5_000;
const CHECK_EVERY_MS = 1_000;

/** Spec: CHOOSE-8 */
export class RestoreWatch {
  readonly #dataDirectory: string;
  /** Null while the server needs no archive. */
  #nextCheck: Deadline | null = null;
  #command: { pid: number; timeout: Deadline } | null = null;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /** `mayRestore`: whether the server is in recovery, has an archive and does not stream. Never throws. */
  after(mayRestore: boolean): Trouble | null {
    if (!mayRestore) [this.#nextCheck, this.#command] = [null, null];
    // Not at once: a stream that has just ended may be a failover, for which clients wait.
    else this.#nextCheck ??= new Deadline(CHECK_EVERY_MS);
    if (this.#nextCheck?.isOver === true) {
      this.#nextCheck.beginAgain();
      const pid = runningCommand(this.#dataDirectory);
      if (pid !== this.#command?.pid) this.#command = pid === null ? null : { pid, timeout: new Deadline(HANGS_MS) };
    }
    if (this.#command?.timeout.isOver !== true) return null;
    // The command's text may hold a password.
    const detail = `it waits for its WAL archive, and does not stream meanwhile: restore_command (process ${this.#command.pid}) has been running for more than ${HANGS_MS / 1_000} s.`;
    const remedy = "Make the archive answer: the replica then continues by itself. Give the command a timeout.";
    return { ...troubleOf("restore-command-hangs", detail), remedy };
  }
}

/** The child of the startup process. Servers before version 15 have no wait event for it. */
function runningCommand(dataDirectory: string): number | null {
  try {
    const startup = recoveringProcesses(dataDirectory).find(({ title }) => /\bstartup\b/.test(title));
    if (!startup) return null;
    const pids = readdirSync("/proc").map(Number).filter(Number.isInteger);
    return pids.find((pid) => parentOf(pid) === startup.pid) ?? null;
  } catch {
    return null;
  }
}
