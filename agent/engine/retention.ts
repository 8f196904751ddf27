/**
 * Deletes what automatic rebuilds have saved, except for the newest. Only paths that such a rebuild has entered in a list are deleted, so
 * what an operator's rebuild or an earlier version has saved stays. So does what an operator has renamed.
 * Spec: REBUILD-5
 */
import { existsSync, realpathSync } from "node:fs";
import { rm, statfs } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import type { Logger } from "pino";
import * as z from "zod";
import { type AutomaticRebuild, MAX_REPORTED, type SavedLoss } from "#shared/domain/auto-rebuild.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { makeDirectory } from "#shared/io/write-file.ts";
import { sizeOf, writeDurably } from "../os/files.ts";
import type { EngineOutcome, Saving } from "./engine.ts";
import { Refusal } from "./refusal.ts";

const LIST = "automatic-rebuilds.json";
/** Oldest first. All attempts to rebuild one incarnation count as one rebuild. */
const zList = z.array(
  z.object({
    incarnation: z.string().max(64),
    path: z.string().regex(/^\/.*\d{8}T\d{9}Z[^/]*$/),
    /** Set from when it is known to hold lost writes, until the coordinator says that they are acknowledged. */
    lostWallMs: z.int().min(0).max(MAX_REPORTED.wallMs).optional(),
  }),
);
type Entry = z.infer<typeof zList>[number];

/** WAL, binary logs and relay logs, of which a copy brings little. */
const LOGS = /^pg_wal\/|\.\d{6}$/;
/** A copy leaves this share of its disk free, or these bytes if they are fewer. */
const RESERVE = { share: 0.05, bytes: 2 ** 30 };

export interface RetentionOptions {
  dataDirectory: string;
  keepDirectory: string;
  /** For how many rebuilds the saved data stays; at least 1. */
  count: number;
  /** The directories elsewhere that belong to an old data directory alone. */
  partsOf: (old: string) => string[];
  log: Logger;
}

export class Retention {
  readonly #options: RetentionOptions;
  /** The deletion after the last rebuild. The member does not wait for it. Never rejects. */
  pruning: Promise<void> = Promise.resolve();
  /** For the polls, which must not wait for a disk. Undefined if there are none. Spec: REBUILD-4 */
  losses: SavedLoss[] | undefined;

  constructor(options: RetentionOptions) {
    this.#options = options;
    this.losses = lossesIn(this.#present());
  }

  async during(order: AutomaticRebuild, rebuild: (saving: Saving) => Promise<EngineOutcome>): Promise<EngineOutcome> {
    const entered = new Set<string>();
    const outcome = await rebuild({
      enter: (path) => this.#enter(order, path, entered),
      makeRoom: (data) => this.#makeRoom(order, data),
    });
    this.losses = lossesIn(this.#present());
    if (outcome.ok) this.pruning = this.pruning.then(() => this.#prune(order, this.#options.count, []));
    return outcome;
  }

  async #enter(order: AutomaticRebuild, path: string, entered: Set<string>): Promise<void> {
    const { keepDirectory } = this.#options;
    const { incarnation } = order;
    makeDirectory(keepDirectory);
    await this.#lackingBytes(order, keepDirectory, 0);
    const before = this.#read().filter((entry) => entered.has(entry.path) || existsSync(entry.path));
    const entries = [...before, { incarnation, path }].map((entry) => marked(entry, order));
    entered.add(path);
    writeDurably(join(keepDirectory, LIST), JSON.stringify(entries, null, 2));
    this.losses = lossesIn(entries);
  }

  async #makeRoom(order: AutomaticRebuild, data: string): Promise<void> {
    const lacking = await this.#lackingBytes(order, dirname(data), await sizeOf(data, LOGS));
    if (lacking <= 0) return;
    throw new Refusal(
      "clone-failed",
      `a second copy of the data would fill the disk of ${dirname(data)}: free ${Math.ceil(lacking / 1e6)} MB there`,
    );
  }

  /** If `bytes` do not fit into `directory`, all but the newest saved data is deleted first. */
  async #lackingBytes(order: AutomaticRebuild, directory: string, bytes: number): Promise<number> {
    const lacking = async () => {
      const { bavail, blocks, bsize } = await statfs(directory);
      return bytes + Math.min(RESERVE.share * blocks * bsize, RESERVE.bytes) - bavail * bsize;
    };
    await this.pruning;
    if ((await lacking()) > 0) await this.#prune(order, 1, [order.incarnation]);
    return lacking();
  }

  async #prune(order: AutomaticRebuild, count: number, unfinished: readonly string[]): Promise<void> {
    const { log, partsOf } = this.#options;
    const entries = this.#present().filter(({ incarnation }) => !unfinished.includes(incarnation));
    const newest = new Set([...new Set(entries.map(({ incarnation }) => incarnation))].slice(-count));
    for (const { incarnation, path, lostWallMs } of entries.map((entry) => marked(entry, order))) {
      if (newest.has(incarnation) || lostWallMs !== undefined) continue;
      try {
        if (!this.#isInItsPlace(path)) continue;
        for (const each of [...partsOf(path), path]) await rm(each, { recursive: true, force: true });
        log.info({ path }, "deleted what an earlier automatic rebuild had saved");
      } catch (error) {
        log.warn({ path, error: String(error) }, "could not delete what an earlier automatic rebuild had saved");
      }
    }
  }

  /** The agent may be root, and the list writable for the server's account. */
  #isInItsPlace(path: string): boolean {
    const { dataDirectory, keepDirectory } = this.#options;
    const former = path.replace(/\.(?:diverged|replaced)-\d{8}T\d{9}Z$/, "");
    if (former === path) return dirname(path) === resolve(keepDirectory);
    return former === dataDirectory || former === realpathSync(dataDirectory);
  }

  #present(): Entry[] {
    return this.#read().filter(({ path }) => existsSync(path));
  }

  #read(): Entry[] {
    const path = join(this.#options.keepDirectory, LIST);
    try {
      return zList.parse(JSON.parse(readIfExists(path) ?? "[]"));
    } catch (error) {
      this.#options.log.warn({ path, error: String(error) }, "the list is unreadable: what it named is never deleted");
      return [];
    }
  }
}

function marked({ lostWallMs, ...entry }: Entry, { held, acknowledged }: AutomaticRebuild): Entry {
  const isLost =
    held.includes(entry.incarnation) || (lostWallMs !== undefined && !acknowledged.includes(entry.incarnation));
  return isLost ? { ...entry, lostWallMs: lostWallMs ?? Date.now() } : entry;
}

function lossesIn(entries: readonly Entry[]): SavedLoss[] | undefined {
  const losses = new Map<string, SavedLoss>();
  for (const { incarnation, path, lostWallMs } of entries) {
    if (lostWallMs === undefined) continue;
    const loss = losses.get(incarnation) ?? { incarnation, wallMs: lostWallMs, paths: [] };
    if (loss.paths.length < MAX_REPORTED.paths) loss.paths.push(path.slice(0, MAX_REPORTED.pathChars));
    losses.set(incarnation, loss);
  }
  return losses.size > 0 ? [...losses.values()].slice(-MAX_REPORTED.losses) : undefined;
}
