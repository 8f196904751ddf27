/**
 * Finds damaged archive files while members still have the binary log to replace them. A damaged file is renamed to end
 * in `.damaged`. Spec: BINLOG-3
 */
import { truncate } from "node:fs/promises";
import type { Segment } from "./names.ts";
import { Damaged, type ArchiveStore } from "./store.ts";

/** Each round checks the sizes of this many files, and reads this many bytes on average. */
const FILES_PER_ROUND = 1_000;
const BYTES_PER_ROUND = 2 * 1_048_576;
/** How long to wait before reading a file again, depending on whether it has grown. */
const REREAD_AFTER_MS = { unchanged: 86_400_000, grown: 20_000 };
/** If a killed agent appended data but never renamed the file to include it, that data is truncated after this long. */
const ABANDONED_MS = 600_000;

interface ScrubRecord {
  bytes: number;
  mtimeMs: number;
  read: { atMs: number; bytes: number } | null;
}

export class Scrub {
  readonly #store: ArchiveStore;
  readonly #seen = new Map<string, ScrubRecord>();
  #next = 0;
  #byteBudget = 0;

  constructor(store: ArchiveStore) {
    this.#store = store;
  }

  /** Checks some of the files, and returns a warning for each damaged one. */
  async round(segments: readonly Segment[]): Promise<string[]> {
    const intact = segments.filter(({ isDamaged }) => !isDamaged).toSorted((a, b) => b.last - a.last);
    const ids = new Set(intact.map(({ id }) => id));
    for (const id of this.#seen.keys()) if (!ids.has(id)) this.#seen.delete(id);
    if (this.#next >= intact.length) this.#next = 0;
    const toRead = new Set<Segment>();
    for (const segment of intact.slice(this.#next, (this.#next += FILES_PER_ROUND)))
      if (await this.#isSuspect(segment)) toRead.add(segment);
    this.#byteBudget = Math.min(this.#byteBudget, 0) + BYTES_PER_ROUND;
    for (const segment of intact
      .filter((each) => this.#isDue(each))
      .toSorted((a, b) => this.#lastReadMs(a) - this.#lastReadMs(b))) {
      if (this.#byteBudget <= 0) break;
      this.#byteBudget -= segment.bytes;
      toRead.add(segment);
    }
    const warnings: string[] = [];
    for (const segment of toRead) warnings.push(...(await this.#verify(segment)));
    return warnings;
  }

  async #isSuspect(segment: Segment): Promise<boolean> {
    const stat = await this.#store.stat(segment);
    this.#store.reading.onProgress();
    if (stat === null) return false;
    const seen = this.#seen.get(segment.id);
    this.#seen.set(segment.id, { bytes: segment.bytes, mtimeMs: stat.mtimeMs, read: seen?.read ?? null });
    if (stat.size <= segment.bytes)
      return stat.size < segment.bytes || (seen?.bytes === segment.bytes && seen.mtimeMs !== stat.mtimeMs);
    if (Date.now() - stat.mtimeMs > ABANDONED_MS) await truncate(this.#store.segmentPath(segment), segment.bytes);
    return false;
  }

  #isDue({ id, bytes }: Segment): boolean {
    const read = this.#seen.get(id)?.read;
    if (read === undefined || !this.#store.isReread) return false;
    return (
      read === null || performance.now() - read.atMs > REREAD_AFTER_MS[read.bytes === bytes ? "unchanged" : "grown"]
    );
  }

  #lastReadMs({ id }: Segment): number {
    return this.#seen.get(id)?.read?.atMs ?? 0;
  }

  async #verify(segment: Segment): Promise<string[]> {
    const seen = this.#seen.get(segment.id);
    if (seen) seen.read = { atMs: performance.now(), bytes: segment.bytes };
    try {
      for await (const _ of this.#store.stored(segment));
      return [];
    } catch (error) {
      // Retention may have deleted the file.
      if ((await this.#store.stat(segment)) === null) return [];
      if (!(error instanceof Damaged)) throw error;
      const damaged = await this.#store.rename(segment, { isDamaged: true });
      return [`${this.#store.segmentPath(damaged)} is damaged: ${error.message}`];
    }
  }
}
