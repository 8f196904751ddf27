/**
 * Deletes the old data that automatic rebuilds have saved, except that of the newest rebuilds. Only the paths that such
 * a rebuild has recorded in LIST_FILE are deleted. Data that an operator's rebuild or an earlier version saved is never
 * deleted, nor is anything that an operator has renamed. Spec: REBUILD-5
 */
import { existsSync, realpathSync } from "node:fs";
import { rm, statfs } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import type { Logger } from "pino";
import * as z from "zod";
import { readIfExists } from "#shared/io/read-file.ts";
import { makeDirectory } from "#shared/io/write-file.ts";
import { measureDirectory, writeDurably } from "../os/files.ts";
import type { EngineOutcome, RetentionHooks } from "./engine.ts";
import { Refusal } from "./refusal.ts";
import type { AutomaticRebuild, SavedLoss } from "#shared/domain/messages.ts";
import { MAX_REBUILD_REPORT } from "#shared/domain/wire/limits.ts";

const LIST_FILE = "automatic-rebuilds.json";
/**
 * The saved paths, oldest first. `incarnation` identifies the data that the rebuild discarded. All attempts to rebuild
 * the same data count as one rebuild.
 */
const zList = z.array(
  z.object({
    incarnation: z.string().max(64),
    path: z.string().regex(/^\/.*\d{8}T\d{9}Z[^/]*$/),
    /**
     * When the saved data was found to contain writes that a failover lost. It is removed once the coordinator reports
     * that an operator has acknowledged the loss. Until then, the data is not deleted.
     */
    lostWallMs: z.int().min(0).max(MAX_REBUILD_REPORT.wallMs).optional(),
  }),
);
type Entry = z.infer<typeof zList>[number];

/** WAL, binary logs and relay logs. They are left out of the size estimate, because a copy brings few of them. */
const LOGS = /^pg_wal\/|\.\d{6}$/;
/** A copy must leave this share of its disk free, or this many bytes if that is less. */
const RESERVE = { share: 0.05, bytes: 2 ** 30 };

export interface RetentionOptions {
  dataDirectory: string;
  keepDirectory: string;
  /** The number of rebuilds whose saved data is kept; at least 1. */
  count: number;
  /** Lists the directories elsewhere that belong only to the given old data directory. */
  listExternalParts: (old: string) => string[];
  log: Logger;
}

export class Retention {
  readonly #options: RetentionOptions;
  /** The deletion that follows the last rebuild. The member does not wait for it. Never rejects. */
  pruning: Promise<void> = Promise.resolve();
  /**
   * The saved data that contains lost writes, or undefined if there is none. It is cached, because polls must not wait
   * for a disk. Spec: REBUILD-4
   */
  losses: SavedLoss[] | undefined;

  constructor(options: RetentionOptions) {
    this.#options = options;
    this.losses = collectLosses(this.#readExisting());
  }

  async wrapRebuild(
    order: AutomaticRebuild,
    rebuild: (hooks: RetentionHooks) => Promise<EngineOutcome>,
  ): Promise<EngineOutcome> {
    const registered = new Set<string>();
    const outcome = await rebuild({
      register: (path) => this.#register(order, path, registered),
      ensureSpace: (data) => this.#ensureSpace(order, data),
    });
    this.losses = collectLosses(this.#readExisting());
    if (outcome.ok) this.pruning = this.pruning.then(() => this.#prune(order, this.#options.count, []));
    return outcome;
  }

  async #register(order: AutomaticRebuild, path: string, registered: Set<string>): Promise<void> {
    const { keepDirectory } = this.#options;
    const { incarnation } = order;
    makeDirectory(keepDirectory);
    await this.#freeUpSpace(order, keepDirectory, 0);
    const before = this.#read().filter((entry) => registered.has(entry.path) || existsSync(entry.path));
    const entries = [...before, { incarnation, path }].map((entry) => withLossMark(entry, order));
    registered.add(path);
    writeDurably(join(keepDirectory, LIST_FILE), JSON.stringify(entries, null, 2));
    this.losses = collectLosses(entries);
  }

  async #ensureSpace(order: AutomaticRebuild, data: string): Promise<void> {
    const missingBytes = await this.#freeUpSpace(order, dirname(data), await measureDirectory(data, LOGS));
    if (missingBytes <= 0) return;
    throw new Refusal(
      "clone-failed",
      `a second copy of the data would fill the disk of ${dirname(data)}: it needs ${Math.ceil(missingBytes / 1e6)} MB more`,
    );
  }

  /**
   * Returns how many more free bytes `directory` needs for `bytes` to fit; 0 or less if they fit. If they do not fit at
   * first, it deletes the saved data of all but the newest earlier rebuild, and measures again.
   */
  async #freeUpSpace(order: AutomaticRebuild, directory: string, bytes: number): Promise<number> {
    const missingBytes = async () => {
      const { bavail, blocks, bsize } = await statfs(directory);
      return bytes + Math.min(RESERVE.share * blocks * bsize, RESERVE.bytes) - bavail * bsize;
    };
    await this.pruning;
    if ((await missingBytes()) > 0) await this.#prune(order, 1, [order.incarnation]);
    return missingBytes();
  }

  async #prune(order: AutomaticRebuild, count: number, unfinished: readonly string[]): Promise<void> {
    const { log, listExternalParts } = this.#options;
    const entries = this.#readExisting().filter(({ incarnation }) => !unfinished.includes(incarnation));
    const newest = new Set([...new Set(entries.map(({ incarnation }) => incarnation))].slice(-count));
    for (const { incarnation, path, lostWallMs } of entries.map((entry) => withLossMark(entry, order))) {
      if (newest.has(incarnation) || lostWallMs !== undefined) continue;
      try {
        if (!this.#isInExpectedLocation(path)) continue;
        for (const each of [...listExternalParts(path), path]) await rm(each, { recursive: true, force: true });
        log.info({ path }, "deleted what an earlier automatic rebuild had saved");
      } catch (error) {
        log.warn({ path, error: String(error) }, "could not delete what an earlier automatic rebuild had saved");
      }
    }
  }

  /**
   * The agent may run as root while the server's account can write the list, so only paths in the expected locations
   * are deleted.
   */
  #isInExpectedLocation(path: string): boolean {
    const { dataDirectory, keepDirectory } = this.#options;
    const original = path.replace(/\.(?:diverged|replaced)-\d{8}T\d{9}Z$/, "");
    if (original === path) return dirname(path) === resolve(keepDirectory);
    return original === dataDirectory || original === realpathSync(dataDirectory);
  }

  #readExisting(): Entry[] {
    return this.#read().filter(({ path }) => existsSync(path));
  }

  #read(): Entry[] {
    const path = join(this.#options.keepDirectory, LIST_FILE);
    try {
      return zList.parse(JSON.parse(readIfExists(path) ?? "[]"));
    } catch (error) {
      this.#options.log.warn({ path, error: String(error) }, "the list is unreadable: what it named is never deleted");
      return [];
    }
  }
}

function withLossMark({ lostWallMs, ...entry }: Entry, { held, acknowledged }: AutomaticRebuild): Entry {
  const isLost =
    held.includes(entry.incarnation) || (lostWallMs !== undefined && !acknowledged.includes(entry.incarnation));
  return isLost ? { ...entry, lostWallMs: lostWallMs ?? Date.now() } : entry;
}

function collectLosses(entries: readonly Entry[]): SavedLoss[] | undefined {
  const losses = new Map<string, SavedLoss>();
  for (const { incarnation, path, lostWallMs } of entries) {
    if (lostWallMs === undefined) continue;
    const loss = losses.get(incarnation) ?? { incarnation, wallMs: lostWallMs, paths: [] };
    if (loss.paths.length < MAX_REBUILD_REPORT.paths) loss.paths.push(path.slice(0, MAX_REBUILD_REPORT.pathChars));
    losses.set(incarnation, loss);
  }
  return losses.size > 0 ? [...losses.values()].slice(-MAX_REBUILD_REPORT.losses) : undefined;
}
