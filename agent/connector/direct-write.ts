/** Writes to a socket past its stream, which makes an object for each write: that takes as long as the kernel needs for a small one. */
import { writeSync } from "node:fs";
import type { Socket } from "node:net";

/**
 * Gives the kernel as much of `chunk` as it takes at once, and returns how many bytes that was. The rest is for the socket's own `write`,
 * which also reports what is wrong with the connection. Where a later Node keeps the descriptor elsewhere, that is all of the chunk.
 */
export function writeAtOnce(socket: Socket, chunk: Buffer): number {
  // Never kept: after the socket's end the number may belong to another file.
  const descriptor = (socket as unknown as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
  if (descriptor < 0 || !socket.writable || socket.writableLength > 0) return 0;
  try {
    return writeSync(descriptor, chunk);
  } catch {
    return 0;
  }
}
