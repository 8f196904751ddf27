/**
 * Prepares the InnoDB buffer pool for a stop while clients are still writing, so that the next start has little to
 * recover and a warm cache.
 */
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { TaskContext } from "../../driver.ts";
import { readMetadata, updateMetadata } from "./metadata.ts";
import type { QueryFn } from "../connection/connection.ts";

/**
 * Flushing ends at this number of dirty pages. Crash recovery of so few pages is faster than waiting for the page
 * cleaner.
 */
const FEW_PAGES = 1_000;
const POLL_EVERY_MS = 100;
/**
 * The page cleaner wakes once a second. If the dirty pages reach no new low within this time, clients are writing as
 * fast as it flushes.
 */
const PROGRESS_MS = 2_500;
/**
 * The variables that limit dirty pages. The second must never exceed the first, so the order in which they are changed
 * matters.
 */
const LIMITS = ["innodb_max_dirty_pages_pct", "innodb_max_dirty_pages_pct_lwm"];

export class BufferPool {
  readonly #dataDirectory: string;
  #flushes = 0;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Dumps the list of cached pages, then flushes until few pages are dirty, their number stops falling, or the task's
   * deadline has passed. The server flushes no faster than its `innodb_io_capacity` allows. Pages that are still dirty
   * at the stop are left to the crash recovery of the next start. Spec: SWITCH-11
   */
  async flush(query: QueryFn, { deadline, signal }: TaskContext): Promise<void> {
    await query("SET GLOBAL innodb_buffer_pool_dump_now = ON");
    let fewest = await countDirtyPages(query);
    if (fewest <= FEW_PAGES) return;
    this.#flushes += 1;
    try {
      const dirtyLimits = readMetadata(this.#dataDirectory).dirtyLimits ?? (await readLimits(query));
      updateMetadata(this.#dataDirectory, { dirtyLimits });
      for (const name of LIMITS.toReversed()) await query(`SET GLOBAL ${name} = 0`);
      const progress = new Deadline(PROGRESS_MS);
      await until({ everyMs: POLL_EVERY_MS, deadline, signal }, async () => {
        const pages = await countDirtyPages(query);
        if (pages < fewest) progress.restart();
        fewest = Math.min(fewest, pages);
        return pages <= FEW_PAGES || progress.isExpired;
      });
    } finally {
      this.#flushes -= 1;
      await this.restoreLimits(query);
    }
  }

  /**
   * Restores the limits that `flush` lowered, even if the agent exited during the flush. A value that somebody has set
   * since is kept. Spec: SWITCH-11
   */
  async restoreLimits(query: QueryFn): Promise<void> {
    const { dirtyLimits } = readMetadata(this.#dataDirectory);
    if (!dirtyLimits || this.#flushes > 0) return;
    const current = await readLimits(query);
    for (const name of LIMITS)
      if (Number(current[name]) === 0) await query(`SET GLOBAL ${name} = ${Number(dirtyLimits[name])}`);
    if (this.#flushes === 0) updateMetadata(this.#dataDirectory, { dirtyLimits: undefined });
  }
}

/** Returns the limits in the format of `SHOW VARIABLES`. */
async function readLimits(query: QueryFn): Promise<Record<string, string>> {
  const [row = {}] = await query(`SELECT ${LIMITS.map((name) => `@@global.${name} AS ${name}`).join()}`);
  return Object.fromEntries(LIMITS.map((name) => [name, Number(row[name]).toFixed(6)]));
}

async function countDirtyPages(query: QueryFn): Promise<number> {
  const [row] = await query(
    "SELECT SUM(modified_database_pages) AS pages FROM information_schema.innodb_buffer_pool_stats",
  );
  return Number(row?.["pages"] ?? 0);
}
