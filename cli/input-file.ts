/** Reads a file that an operator names. */
import { isUtf8 } from "node:buffer";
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

/** Returns null unless the bytes are UTF-8. A byte order mark is dropped. UTF-16 without one shows by its zero bytes. */
export function decodeUtf8(bytes: Buffer): string | null {
  return isUtf8(bytes) && !bytes.includes(0) ? new TextDecoder().decode(bytes) : null;
}
