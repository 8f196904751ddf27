/**
 * Extracts the tail of a dead server's binary log: all transactions after a given sequence number, which a replica has
 * not received. They are preceded by a log file's header, so that the replica can use the result as a relay log file.
 */
import { open } from "node:fs/promises";
import type { LogBookmark, NumberedTransaction } from "./newest-file.ts";

/**
 * Scans a log file, from its start or from a bookmark. Returns where its header ends (`beginsAt`) and, if the whole
 * file was scanned, the last sequence number before the file (`before`).
 */
export type LogWalker = (
  file: string,
  onTransaction: (transaction: NumberedTransaction) => void,
  from: LogBookmark | null,
) => Promise<{ before: number; beginsAt: number }>;

/** A byte range of a file. */
interface FileRange {
  file: string;
  from: number;
  to: number;
}

export class LogTail {
  readonly #parts: readonly FileRange[];

  private constructor(parts: readonly FileRange[]) {
    this.#parts = parts;
  }

  /**
   * Finds the transactions after the sequence number `after`, which may span several files. `known` is a file offset
   * before all of them, if one is known, and the search starts there. Throws if the log cannot be read.
   */
  static async find(
    files: readonly string[],
    after: number,
    walk: LogWalker,
    known: LogBookmark | null,
  ): Promise<LogTail> {
    const parts: FileRange[] = [];
    let headerEnd = 0;
    for (const file of files.toReversed()) {
      const found: FileRange[] = [];
      const start = known?.file === file ? known : null;
      const collect = ({ sequence, from, to }: NumberedTransaction) => {
        if (sequence <= after) return;
        const last = found.at(-1);
        if (last?.to === from) last.to = to;
        else found.push({ file, from, to });
      };
      const { before, beginsAt } = await walk(file, collect, start);
      parts.unshift(...found);
      headerEnd ||= beginsAt;
      if (start !== null || before <= after) break;
    }
    const [first] = parts;
    return new LogTail(first ? [{ file: first.file, from: 0, to: headerEnd }, ...parts] : []);
  }

  /** Reads `bytes` bytes of the tail from `offset`, or fewer at its end. */
  async read(offset: number, bytes: number): Promise<Buffer> {
    const pieces: Buffer[] = [];
    let [skip, left] = [offset, bytes];
    for (const { file, from, to } of this.#parts) {
      const length = to - from;
      if (skip >= length) skip -= length;
      else if (left > 0) {
        const piece = await readPart(file, from + skip, Math.min(left, length - skip));
        pieces.push(piece);
        left -= piece.length;
        skip = 0;
      }
    }
    return Buffer.concat(pieces);
  }
}

async function readPart(path: string, position: number, length: number): Promise<Buffer> {
  await using file = await open(path, "r");
  const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(length), position });
  return buffer.subarray(0, bytesRead);
}
