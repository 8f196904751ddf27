/** Reads a file that an operator names, in any encoding that common editors and shells write. */
import { createReadStream } from "node:fs";

/**
 * Reads a file, or standard input for `-`. Returns null if it is larger than `maxBytes`. Throws the system's error if
 * it cannot be read.
 */
export async function readUpTo(path: string, maxBytes: number): Promise<Buffer | null> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of (path === "-" ? process.stdin : createReadStream(path)) as AsyncIterable<Buffer>) {
    size += chunk.length;
    if (size > maxBytes) return null;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/**
 * Detects UTF-16, which PowerShell's `>` writes. Without a byte order mark, the zero byte of the first character
 * reveals it.
 */
export function detectEncoding([first, second]: Buffer): "utf-8" | "utf-16le" | "utf-16be" {
  if (first === 0xff || second === 0) return "utf-16le";
  return first === 0xfe || first === 0 ? "utf-16be" : "utf-8";
}
