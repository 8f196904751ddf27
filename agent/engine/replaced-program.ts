/** Notices that a package has replaced the program of a running server, which then lacks the update until it is restarted. */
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

  /** For a server that runs. What was found is looked at each time, so that it ends with the restart. */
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
