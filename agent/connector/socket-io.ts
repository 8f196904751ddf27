/**
 * Sockets that read into one buffer, which they keep. Others allocate 64 KiB for each chunk and leave them to the garbage collector,
 * which takes as long as passing the chunk on.
 */
import { Socket, type SocketConstructorOpts, type Server } from "node:net";
import { writeSync } from "node:fs";

/** A socket gets the larger one when a chunk has filled the first. V8 collects all garbage the more often, the more is allocated. */
const BUFFER_BYTES = { first: 4_096, large: 65_536 };

/** Allows half-open connections. Emits `closing` before it closes its descriptor. */
export class KeptBufferSocket extends Socket {
  /**
   * Gets each chunk instead of the listeners for `data`. The next chunk overwrites it, so whoever still needs it afterwards must pause
   * the socket.
   */
  onChunk: (chunk: Buffer) => void = (chunk) => void this.emit("data", Buffer.from(chunk));

  constructor(options: SocketConstructorOpts = {}) {
    let buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES.first);
    const reader = { read: (_length: number): void => {} };
    const callback = (length: number): boolean => {
      reader.read(length);
      if (length === buffer.length && length < BUFFER_BYTES.large) buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES.large);
      return true;
    };
    super({ ...options, allowHalfOpen: true, onread: { buffer: () => buffer, callback } });
    reader.read = (length) => this.onChunk(buffer.subarray(0, length));
  }

  override _destroy(error: Error | null, callback: (error?: Error | null) => void): void {
    this.emit("closing");
    super._destroy(error, callback);
  }
}

/**
 * Moves an accepted connection to such a socket, which Node offers only for connections that it opens. `accepted` must have been paused
 * by its server. It stays until the connection is closed, because the server counts it. Where a later Node keeps the connection
 * elsewhere, `accepted` itself is returned, and read as usual.
 */
export function withKeptBuffer(accepted: Socket): Socket {
  const inside = accepted as unknown as { _handle?: NonNullable<SocketConstructorOpts["handle"]> | null };
  const handle = inside._handle;
  if (!handle) return accepted.resume();
  inside._handle = null;
  const socket = new KeptBufferSocket({ handle });
  socket.once("close", () => accepted.destroy());
  return socket;
}

/**
 * Passes each chunk of a paused socket to `onChunk`, which must pause the socket if it needs the chunk any longer. Returns what ends
 * that.
 */
export function readChunks(source: Socket, onChunk: (chunk: Buffer) => void): () => void {
  if (!(source instanceof KeptBufferSocket)) {
    source.on("data", onChunk);
    return () => void source.off("data", onChunk);
  }
  const before = source.onChunk;
  source.onChunk = onChunk;
  return () => void (source.onChunk = before);
}

/**
 * Gives the kernel as much of `chunk` as it takes at once, and returns how many bytes that was. The rest is for the socket's own `write`,
 * which also reports what is wrong with the connection. Returns 0 where a later Node keeps the descriptor elsewhere. The socket's
 * `bytesWritten` does not count these bytes.
 */
export function writeAtOnce(socket: Socket, chunk: Buffer): number {
  // Its descriptor is that of the connection below the encryption.
  if ("encrypted" in socket) return 0;
  const descriptor = descriptorOf(socket);
  if (descriptor < 0 || !socket.writable || socket.writableLength > 0) return 0;
  try {
    return writeSync(descriptor, chunk);
  } catch {
    return 0;
  }
}

/** -1 without one. After the socket's end the number may belong to another file. */
export function descriptorOf(socket: Socket | Server): number {
  return (socket as unknown as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
}
