/**
 * Detects that a package upgrade has replaced the binary of a running server, which then needs a restart to get the
 * update.
 */
import { readlinkSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../os/deadline.ts";
import { isServerPid, tryFindServerProcess } from "../os/processes.ts";
import { problemReport } from "./engine.ts";

const CHECK_EVERY_MS = 5_000;
const DELETED = " (deleted)";

export class ReplacedProgramWatch {
  readonly #dataDirectory: string;
  #pid: number | null = null;
  #program = "";
  #nextCheck = new Deadline(CHECK_EVERY_MS);

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * The problem `restart-pending` if the binary has been replaced, or null. Read it only while the server runs. Once a
   * replacement is found, every call checks again, so that the problem clears right after the restart.
   */
  get problem(): ProblemReport | null {
    if (this.#nextCheck.isExpired || this.#program.endsWith(DELETED)) this.#check();
    if (!this.#program.endsWith(DELETED)) return null;
    return { ...problemReport("restart-pending", this.#program.slice(0, -DELETED.length)), names: [] };
  }

  #check(): void {
    this.#nextCheck = new Deadline(CHECK_EVERY_MS);
    try {
      if (this.#pid === null || !isServerPid(this.#pid, this.#dataDirectory))
        this.#pid = tryFindServerProcess(this.#dataDirectory);
      this.#program = this.#pid === null ? "" : readlinkSync(`/proc/${this.#pid}/exe`);
    } catch {
      this.#program = "";
    }
  }
}
