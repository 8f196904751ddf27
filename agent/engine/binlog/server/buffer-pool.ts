/**
 * Prepares the InnoDB buffer pool for a stop while clients are still writing, so that the next start has little to
 * recover and a warm cache.
 */
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Task } from "../../driver.ts";
import { readMetadata, updateMetadata } from "./metadata.ts";
import type { Ask } from "../connection/connection.ts";

/** Crash recovery of this few dirty pages is faster than waiting for the page cleaner. */
const FEW_PAGES = 1_000;
const POLL_EVERY_MS = 100;
/**
 * The page cleaner wakes once a second. If the dirty pages reach no new low within this time, clients are writing as
 * fast as it flushes.
 */
const PROGRESS_MS = 2_500;
/** The low water mark must never exceed the first limit, so the order of changes matters. */
const LIMITS = ["innodb_max_dirty_pages_pct", "innodb_max_dirty_pages_pct_lwm"];

export class BufferPool {
  readonly #dataDirectory: string;
  #flushes = 0;

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory;
  }

  /**
   * Dumps the list of cached pages, then flushes until few pages are dirty, or the task's deadline has passed.
   * Spec: SWITCH-11
   */
  async flush(ask: Ask, { deadline, signal }: Task): Promise<void> {
    await ask("SET GLOBAL innodb_buffer_pool_dump_now = ON");
    let fewest = await dirtyPages(ask);
    if (fewest <= FEW_PAGES) return;
    this.#flushes += 1;
    try {
      const dirtyLimits = readMetadata(this.#dataDirectory).dirtyLimits ?? (await readLimits(ask));
      updateMetadata(this.#dataDirectory, { dirtyLimits });
      for (const name of LIMITS.toReversed()) await ask(`SET GLOBAL ${name} = 0`);
      const progress = new Deadline(PROGRESS_MS);
      await until({ everyMs: POLL_EVERY_MS, deadline, signal }, async () => {
        const pages = await dirtyPages(ask);
        if (pages < fewest) progress.beginAgain();
        fewest = Math.min(fewest, pages);
        return pages <= FEW_PAGES || progress.isOver;
      });
    } finally {
      this.#flushes -= 1;
      await this.restoreLimits(ask);
    }
  }

  /**
   * Restores the limits that `flush` lowered, even if the agent exited during the flush. A value that somebody has set
   * since is kept.
   */
  async restoreLimits(ask: Ask): Promise<void> {
    const { dirtyLimits } = readMetadata(this.#dataDirectory);
    if (!dirtyLimits || this.#flushes > 0) return;
    const present = await readLimits(ask);
    for (const name of LIMITS)
      if (Number(present[name]) === 0) await ask(`SET GLOBAL ${name} = ${Number(dirtyLimits[name])}`);
    if (this.#flushes === 0) updateMetadata(this.#dataDirectory, { dirtyLimits: undefined });
  }
}

/** Returns the limits in the format of `SHOW VARIABLES`. */
async function readLimits(ask: Ask): Promise<Record<string, string>> {
  const [row = {}] = await ask(`SELECT ${LIMITS.map((name) => `@@global.${name} AS ${name}`).join()}`);
  return Object.fromEntries(LIMITS.map((name) => [name, Number(row[name]).toFixed(6)]));
}

async function dirtyPages(ask: Ask): Promise<number> {
  const [row] = await ask(
    "SELECT SUM(modified_database_pages) AS pages FROM information_schema.innodb_buffer_pool_stats",
  );
  return Number(row?.["pages"] ?? 0);
}
