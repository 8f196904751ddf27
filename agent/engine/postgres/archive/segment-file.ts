/** Reads and copies a WAL segment while the server may recycle it. */
import { constants } from "node:fs";
import { copyFile, type FileHandle, open, stat, rename, rm } from "node:fs/promises";
import { basename, dirname } from "node:path";
import {
  SEGMENT_HEADER_BYTES,
  isWritten,
  parseSegmentHeader,
  parseSegment,
  type SegmentHeader,
} from "../wal/segments.ts";

/**
 * Copies a segment, and rejects if the server has recycled it meanwhile. The server renames a segment before it reuses
 * it, so the copy is valid if the original name still exists afterward.
 */
export async function copyUnrecycled(path: string, copy: string): Promise<void> {
  await copyFile(path, copy, constants.COPYFILE_FICLONE);
  await stat(path);
}

/** Copies atomically: even after a crash, the copy is either complete or absent. */
export async function copyDurably(path: string, copy: string): Promise<void> {
  const partial = `${copy}.${crypto.randomUUID()}`;
  try {
    await copyUnrecycled(path, partial);
    await withFile(partial, (file) => file.sync());
    await rename(partial, copy);
    await withFile(dirname(copy), (directory) => directory.sync());
  } finally {
    await rm(partial, { force: true });
  }
}

/** Reads the segment's header. Returns null unless the file contains the WAL that its name indicates. */
export async function readValidSegmentHeader(path: string): Promise<SegmentHeader | null> {
  const { buffer } = await withFile(path, (file) =>
    file.read(Buffer.alloc(SEGMENT_HEADER_BYTES), 0, SEGMENT_HEADER_BYTES, 0),
  );
  const head = parseSegmentHeader(buffer);
  const segment = head && parseSegment(basename(path), head.segmentBytes);
  return segment && isWritten(segment, head) ? head : null;
}

export async function withFile<T>(path: string, use: (file: FileHandle) => Promise<T>): Promise<T> {
  await using file = await open(path, "r");
  return await use(file);
}
