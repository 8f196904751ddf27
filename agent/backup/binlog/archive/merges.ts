/**
 * Merges archived files where none can be appended to, as in a bucket. Each round then writes a new file, which takes in
 * the files before it that are not much larger. So few files remain, and each transaction is uploaded only a few times.
 * Spec: BINLOG-1
 */
import { appendRange, type ByteRange } from "./log-file.ts";
import type { Segment } from "./names.ts";

/** Transactions that were read and are not written yet. */
export interface Batch {
  /** The header of a new file, or null if the transactions are appended to the open file. */
  head: Buffer | null;
  /** Where they are in the server's log. */
  ranges: ByteRange[];
  /** The size that the transactions of the archived file have with these. */
  bytes: number;
  next: Omit<Segment, "bytes" | "crc">;
}

/** An archived file whose transactions are in the server's log file that is being read. */
export interface WrittenFile extends Batch {
  segment: Segment;
  /** The file that it continues, if the two may still be merged. */
  before: WrittenFile | null;
  /** When the first of those files was written. */
  sinceMs: number;
}

/** Returns what to write for `batch`, the files that this replaces, and the newest one that stays. */
export function mergeWithSmaller(
  batch: Batch,
  before: WrittenFile | null,
  maxBytes: number,
): { batch: Batch; replaced: Segment[]; before: WrittenFile | null } {
  const bytes = (before?.bytes ?? 0) + batch.bytes;
  if (!before || before.bytes > 2 * batch.bytes || bytes > maxBytes) return { batch, replaced: [], before };
  const ranges: ByteRange[] = [];
  for (const range of [...before.ranges, ...batch.ranges]) appendRange(ranges, range);
  const { after, afterDigest, newestWallMs, currentWallMs } = before.segment;
  const next = {
    ...batch.next,
    after,
    afterDigest,
    newestWallMs: Math.max(newestWallMs, batch.next.newestWallMs),
    currentWallMs: Math.max(currentWallMs, batch.next.currentWallMs),
  };
  const merged = mergeWithSmaller({ head: before.head, ranges, bytes, next }, before.before, maxBytes);
  return { ...merged, replaced: [before.segment, ...merged.replaced] };
}
