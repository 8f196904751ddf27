/**
 * Detects that a package upgrade has replaced the binary of a running server, which then needs a restart to get the
 * update.
 */
import { readlinkSync } from "node:fs";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../os/deadline.ts";
import { isServerOf, processSeen } from "../os/processes.ts";
import { problemReport } from "./engine.ts";

const LOOK_EVERY_MS = 5_000;
const DELETED = " (deleted)";

export class ReplacedProgram {
  readonly #dataDirectory: string;
  #pid: number | null = null;
  #program = "";
  #next = new Deadline(LOOK_EVERY_MS);

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Only for a running server. Once a replacement is found, it is rechecked on every call, so that the problem clears
   * with the restart.
   */
  get trouble(): ProblemReport | null {
    if (this.#next.isOver || this.#program.endsWith(DELETED)) this.#look();
    if (!this.#program.endsWith(DELETED)) return null;
    return { ...problemReport("restart-pending", this.#program.slice(0, -DELETED.length)), names: [] };
  }

  #look(): void {
    this.#next = new Deadline(LOOK_EVERY_MS);
    try {
      if (this.#pid === null || !isServerOf(this.#pid, this.#dataDirectory))
        this.#pid = processSeen(this.#dataDirectory);
      this.#program = this.#pid === null ? "" : readlinkSync(`/proc/${this.#pid}/exe`);
    } catch {
      this.#program = "";
    }
  }
}
