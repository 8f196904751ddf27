/**
 * Sockets that reuse one read buffer. An ordinary socket allocates 64 KiB for each chunk, and collecting that garbage
 * costs as much as forwarding the chunk.
 */
import { Socket, type SocketConstructorOpts, type Server } from "node:net";
import { writeSync } from "node:fs";

/**
 * A socket switches to the large buffer once a chunk fills the first. Starting small matters because V8 runs more full
 * collections the more memory is allocated.
 */
const BUFFER_BYTES = { first: 4_096, large: 65_536 };
const TLS_RECORD_BYTES = 16_384;

/** Allows half-open connections. Emits `closing` before it closes its descriptor. */
export class KeptBufferSocket extends Socket {
  /**
   * Receives each chunk instead of the `data` listeners. The next read overwrites the chunk, so a callback that needs
   * it longer must pause the socket.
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
 * Moves an accepted connection to a `KeptBufferSocket`, because Node offers `onread` only for outgoing connections. The
 * server must have paused `accepted`, which stays alive until the connection closes because the server counts it. If a
 * future Node version has no `_handle`, this returns `accepted` itself, which is read as usual.
 */
export function withKeptBuffer(accepted: Socket): Socket {
  const internals = accepted as unknown as { _handle?: NonNullable<SocketConstructorOpts["handle"]> | null };
  const handle = internals._handle;
  if (!handle) return accepted.resume();
  internals._handle = null;
  const socket = new KeptBufferSocket({ handle });
  socket.once("close", () => accepted.destroy());
  return socket;
}

/**
 * Passes each chunk of a paused socket to `onChunk`, which must pause the socket if it needs the chunk after returning.
 * Returns a function that stops this.
 */
export function readChunks(source: Socket, onChunk: (chunk: Buffer) => void): () => void {
  if (!(source instanceof KeptBufferSocket)) {
    source.on("data", onChunk);
    const stopReusing = "encrypted" in source ? reuseTlsBuffer(source, onChunk) : null;
    return () => {
      stopReusing?.();
      source.off("data", onChunk);
    };
  }
  const before = source.onChunk;
  source.onChunk = onChunk;
  return () => void (source.onChunk = before);
}

/**
 * Does what the option `onread` does, which Node ignores for a TLS socket that wraps another. If a future Node version
 * has other fields, the socket is read as usual, and a test fails. Returns a function after which chunks go to the `data` listeners again.
 */
export function reuseTlsBuffer(source: Socket, onChunk: (chunk: Buffer) => void): (() => void) | null {
  const fields = source as unknown as Record<symbol, unknown> & {
    _handle?: { useUserBuffer?: (buffer: Buffer) => void };
  };
  const [bufferKey, callbackKey, generatorKey] = ["kBuffer", "kBufferCb", "kBufferGen"].map((name) =>
    Object.getOwnPropertySymbols(source).find(({ description }) => description === name),
  );
  if (!bufferKey || !callbackKey || !generatorKey || !fields._handle?.useUserBuffer) return null;
  if (!fields[bufferKey])
    fields._handle.useUserBuffer((fields[bufferKey] = Buffer.allocUnsafeSlow(BUFFER_BYTES.first)));
  let [isActive, next] = [true, fields[bufferKey] as Buffer];
  fields[generatorKey] = (): Buffer => next;
  fields[callbackKey] = (length: number, buffer: Buffer): boolean => {
    const chunk = buffer.subarray(0, length);
    // Unlike a plain socket, this one still delivers what it has decrypted when it is paused. That must queue up.
    if (!isActive || !source.readableFlowing || source.readableLength > 0) return source.push(Buffer.from(chunk));
    onChunk(chunk);
    const size = length === buffer.length ? TLS_RECORD_BYTES : buffer.length;
    if (source.isPaused() || size > buffer.length) next = Buffer.allocUnsafeSlow(size);
    return true;
  };
  return () => void (isActive = false);
}

/**
 * Writes as much of `chunk` as the kernel accepts without blocking, and returns that number of bytes. The caller passes
 * the rest to `socket.write`, which also reports connection errors. Returns 0 if a future Node version hides the
 * descriptor. `bytesWritten` does not count these bytes.
 */
export function writeAtOnce(socket: Socket, chunk: Buffer): number {
  // Writing to a TLS socket's descriptor would bypass the encryption.
  if ("encrypted" in socket) return 0;
  const descriptor = getDescriptor(socket);
  if (descriptor < 0 || !socket.writable || socket.writableLength > 0) return 0;
  try {
    return writeSync(descriptor, chunk);
  } catch {
    return 0;
  }
}

/**
 * Returns the file descriptor, or -1 if there is none. After the socket closes, the number may be reused for another
 * file.
 */
export function getDescriptor(socket: Socket | Server): number {
  return (socket as unknown as { _handle?: { fd?: number } | null })._handle?.fd ?? -1;
}
