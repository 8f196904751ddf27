/** Opens connections to peers, always with TLS. Spec: PEER-4 */
import { once } from "node:events";
import { request } from "node:http";
import { connect, type LookupFunction, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { type PeerTarget, buildSignedHeaders, rejectOnClose, TUNNEL } from "./signed-request.ts";
import { secure } from "./tls.ts";

export const CONNECT_TIMEOUT_MS = 3_000;

export interface PeerConnectOptions {
  /** Aborts the attempt. It has no effect once the connection has been returned. */
  signal: AbortSignal;
  lookup?: LookupFunction | undefined;
}

export async function connectTo(peer: PeerTarget, options: PeerConnectOptions): Promise<TLSSocket> {
  const socket = await dial(peer, options);
  try {
    return await closedOnAbort(socket, options.signal, secure(socket, peer));
  } catch (error) {
    socket.destroy();
    options.signal.throwIfAborted();
    const { code, message } = error as NodeJS.ErrnoException;
    throw new Error(`the TLS handshake with '${peer.to}' failed (${code ?? message})`, { cause: error });
  }
}

async function dial({ endpoint }: PeerTarget, { signal, lookup }: PeerConnectOptions): Promise<Socket> {
  const socket = connect({ ...endpoint, lookup, noDelay: true });
  // The connection's user learns of a failure from the `close` event.
  socket.on("error", () => {});
  await closedOnAbort(socket, signal, once(socket, "connect", { signal }));
  return socket;
}

async function closedOnAbort<T>(socket: Socket, signal: AbortSignal, work: Promise<T>): Promise<T> {
  const close = (): void => void socket.destroy();
  if (signal.aborted) close();
  signal.addEventListener("abort", close);
  try {
    return await work;
  } finally {
    signal.removeEventListener("abort", close);
  }
}

/** Opens a connection to the coordinator through a peer, which relays the bytes without reading them. */
export async function tunnelThrough(peer: PeerTarget, options: PeerConnectOptions): Promise<Socket> {
  const connection = await connectTo(peer, options);
  const { signal } = options;
  const headers = buildSignedHeaders(peer, { ...TUNNEL, body: "" });
  return new Promise((resolve, reject) => {
    const outgoing = request({ ...peer.endpoint, ...TUNNEL, createConnection: () => connection, headers, signal });
    outgoing.once("connect", (response, socket) => {
      if (response.statusCode === 200) return resolve(socket);
      socket.destroy();
      reject(new Error(`'${peer.to}' carries nothing: HTTP ${response.statusCode}`));
    });
    outgoing.once("response", (response) => {
      connection.destroy();
      reject(new Error(`'${peer.to}' carries nothing: HTTP ${response.statusCode}`));
    });
    outgoing.on("error", reject);
    rejectOnClose(outgoing, reject);
    outgoing.end();
  });
}
