/**
 * Only the shutdown checkpoint writes the pages of unlogged tables, so `CHECKPOINT` cannot shorten it. In a switch they
 * are written in vain: no replica has them, and the next start as a standby empties these tables.
 */
import { existsSync, readdirSync, readlinkSync, statSync } from "node:fs";
import { join } from "node:path";
import { serverProcesses, titleOf } from "../../../os/processes.ts";
import { isInShutdownCheckpoint } from "../files/control-file.ts";

/** Less is written sooner than a crash recovery would end. */
const MIN_UNLOGGED_BYTES = 8 * 1_024 * 1_024;

/** Watches the stop of a switch. Spec: SWITCH-4 */
export class ShutdownCheckpoint {
  readonly #dataDirectory: string;
  #checkpointer: number | undefined;
  #isNeedless = false;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Whether it was seen writing large unlogged tables. No session is left then, and every commit is in the WAL files: a
   * checkpoint writes `pg_xact` before any table, and that flushes the WAL of asynchronous commits.
   */
  get isNeedless(): boolean {
    return this.#isNeedless;
  }

  /** Looks at the checkpointer, and returns `isNeedless`. */
  probe(): boolean {
    try {
      if (this.#isNeedless || !isInShutdownCheckpoint(this.#dataDirectory)) return this.#isNeedless;
      this.#checkpointer ??= serverProcesses(this.#dataDirectory).find(isCheckpointer);
      this.#isNeedless = this.#checkpointer !== undefined && unloggedBytes(this.#checkpointer) >= MIN_UNLOGGED_BYTES;
    } catch {
      // A file was just closed, or cannot be examined. The stop continues as any other.
    }
    return this.#isNeedless;
  }
}

export function isCheckpointer(pid: number): boolean {
  return /^postgres: (?:.*: )?checkpointer\b/.test(titleOf(pid));
}

/** The size of the open files that have an initialization fork. The checkpointer closes all after each checkpoint. */
function unloggedBytes(pid: number): number {
  const directory = `/proc/${pid}/fd`;
  return readdirSync(directory)
    .map((fd) => readlinkSync(join(directory, fd)))
    .filter((file) => existsSync(`${file}_init`))
    .reduce((bytes, file) => bytes + statSync(file).size, 0);
}
