/** Reads and copies a segment beside a server that may recycle it. */
import { constants } from "node:fs";
import { copyFile, type FileHandle, open, stat, rename, rm } from "node:fs/promises";
import { basename, dirname } from "node:path";
import { HEAD_BYTES, isWritten, parseHead, parseSegment, type SegmentHead } from "../wal/segments.ts";

/** The server renames a segment before it writes into it again. So the copy is right if the name is still there. */
export async function copyUnrecycled(path: string, copy: string): Promise<void> {
  await copyFile(path, copy, constants.COPYFILE_FICLONE);
  await stat(path);
}

/** The copy is whole or absent, also after a crash. */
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

/** Null unless the file holds the part of the log that its name says. */
export async function headOf(path: string): Promise<SegmentHead | null> {
  const { buffer } = await withFile(path, (file) => file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0));
  const head = parseHead(buffer);
  const segment = head && parseSegment(basename(path), head.segmentBytes);
  return segment && isWritten(segment, head) ? head : null;
}

export async function withFile<T>(path: string, use: (file: FileHandle) => Promise<T>): Promise<T> {
  const file = await open(path, "r");
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}
