/** Writes straight to a socket's descriptor. Its stream would make an object for each write, which small chunks pay dearly for. */
import { writeSync } from "node:fs";
import type { Socket } from "node:net";

/**
 * Gives the kernel as much of `chunk` as it takes at once, and returns how many bytes that was. The rest is for the socket's own `write`,
 * which also reports what is wrong with the connection. Returns 0 where a later Node keeps the descriptor elsewhere. The socket's
 * `bytesWritten` does not count these bytes.
 */
export function writeAtOnce(socket: Socket, chunk: Buffer): number {
  const descriptor = descriptorOf(socket);
  if (descriptor < 0 || !socket.writable || socket.writableLength > 0) return 0;
  try {
    return writeSync(descriptor, chunk);
  } catch {
    return 0;
  }
}

/** -1 without one. After the socket's end the number may belong to another file. */
export function descriptorOf(socket: Socket): number {
  return (socket as unknown as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
}
