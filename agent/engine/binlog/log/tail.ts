/**
 * The end of a dead server's binary log, in the form of a relay log: a file's beginning, then all transactions behind a
 * sequence number.
 */
import { open } from "node:fs/promises";
import type { Place, Numbered } from "./newest-file.ts";

/**
 * Walks a file of the log, or its part from a place on. Returns where its description ends and, for the whole file, the
 * last sequence number before it.
 */
export type Walk = (
  file: string,
  onTransaction: (one: Numbered) => void,
  from: Place | null,
) => Promise<{ before: number; beginsAt: number }>;

/** A part of a file. */
interface Part {
  file: string;
  from: number;
  to: number;
}

export class LogTail {
  readonly #parts: readonly Part[];

  private constructor(parts: readonly Part[]) {
    this.#parts = parts;
  }

  /**
   * Finds the transactions behind `after`, in as many of the log's files as hold some. None of them is before `known`.
   * Throws when the log cannot be read.
   */
  static async find(files: readonly string[], after: number, walk: Walk, known: Place | null): Promise<LogTail> {
    const parts: Part[] = [];
    let headTo = 0;
    for (const file of files.toReversed()) {
      const found: Part[] = [];
      const start = known?.file === file ? known : null;
      const note = ({ sequence, from, to }: Numbered) => {
        if (sequence <= after) return;
        const last = found.at(-1);
        if (last?.to === from) last.to = to;
        else found.push({ file, from, to });
      };
      const { before, beginsAt } = await walk(file, note, start);
      parts.unshift(...found);
      headTo ||= beginsAt;
      if (start !== null || before <= after) break;
    }
    const [first] = parts;
    return new LogTail(first ? [{ file: first.file, from: 0, to: headTo }, ...parts] : []);
  }

  /** `bytes` of the tail from `offset` on; fewer where it ends. */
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
  const file = await open(path, "r");
  try {
    const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(length), position });
    return buffer.subarray(0, bytesRead);
  } finally {
    await file.close();
  }
}
