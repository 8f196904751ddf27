/**
 * Detects a shutdown checkpoint that is not worth waiting for. Only the shutdown checkpoint writes the pages of
 * unlogged tables, so an earlier `CHECKPOINT` cannot shorten it. In a switch that work is wasted: no replica has these
 * tables' data, and the next start as a standby empties them.
 *
 * So the checkpoint is cut short. The stop still counts as clean, but the target then needs the WAL to its last record,
 * and the old primary follows only after a crash recovery. Spec: SWITCH-4
 */
import { existsSync, readdirSync, readlinkSync, statSync } from "node:fs";
import { join } from "node:path";
import { serverProcesses, readProcessTitle } from "../../../os/processes.ts";
import { isInShutdownCheckpoint } from "../files/control-file.ts";

/**
 * Below this size, finishing the checkpoint is faster than the crash recovery that would follow an immediate shutdown.
 */
const MIN_UNLOGGED_BYTES = 8 * 1_024 * 1_024;

/** Watches the shutdown checkpoint during a switch. Spec: SWITCH-4 */
export class ShutdownCheckpoint {
  readonly #dataDirectory: string;
  #checkpointer: number | undefined;
  #isNeedless = false;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Whether the checkpointer was seen writing large unlogged tables. By then no session is left, and every commit is in
   * the WAL files: a checkpoint writes `pg_xact` before any table, which flushes the WAL of asynchronous commits.
   */
  get isNeedless(): boolean {
    return this.#isNeedless;
  }

  /** Inspects the checkpointer, and returns `isNeedless`. */
  probe(): boolean {
    try {
      if (this.#isNeedless || !isInShutdownCheckpoint(this.#dataDirectory)) return this.#isNeedless;
      this.#checkpointer ??= serverProcesses(this.#dataDirectory).find(isCheckpointer);
      this.#isNeedless = this.#checkpointer !== undefined && unloggedBytes(this.#checkpointer) >= MIN_UNLOGGED_BYTES;
    } catch {
      // A file was just closed, or cannot be inspected. The shutdown continues normally.
    }
    return this.#isNeedless;
  }
}

export function isCheckpointer(pid: number): boolean {
  return /^postgres: (?:.*: )?checkpointer\b/.test(readProcessTitle(pid));
}

/**
 * Returns the total size of the open files that have an initialization fork, which marks an unlogged relation. The
 * checkpointer closes all files after each checkpoint.
 */
function unloggedBytes(pid: number): number {
  const directory = `/proc/${pid}/fd`;
  return readdirSync(directory)
    .map((fd) => readlinkSync(join(directory, fd)))
    .filter((file) => existsSync(`${file}_init`))
    .reduce((bytes, file) => bytes + statSync(file).size, 0);
}
