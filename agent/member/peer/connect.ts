/**
 * Opens connections to peers. Each uses TLS, unless the peer has just proved that it is too old for that. A failed
 * handshake alone is no reason to fall back, because anybody on the network path can cause one. Spec: PEER-4
 */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { Agent, request } from "node:http";
import { connect, type LookupFunction, type Socket } from "node:net";
import { type PeerTarget, requestPeer, buildSignedHeaders, rejectOnClose, TUNNEL } from "./signed-request.ts";
import { HELLO } from "./requests.ts";
import { secure } from "./tls.ts";

export const CONNECT_TIMEOUT_MS = 3_000;

export interface PeerConnectOptions {
  /** Aborts the attempt. It has no effect once the connection has been returned. */
  signal: AbortSignal;
  lookup?: LookupFunction | undefined;
}

/** Returns a `TLSSocket`, or a plain socket for an agent of protocol version 1 or 2. */
export async function connectTo(peer: PeerTarget, options: PeerConnectOptions): Promise<Socket> {
  const socket = await dial(peer, options);
  try {
    return await closedOnAbort(socket, options.signal, secure(socket, peer));
  } catch (error) {
    socket.destroy();
    options.signal.throwIfAborted();
    if (await isTooOld(peer, new Agent({ lookup: options.lookup }), options.signal)) return dial(peer, options);
    const { code, message } = error as NodeJS.ErrnoException;
    throw new Error(`'${peer.to}' encrypts, but the TLS handshake failed (${code ?? message})`, { cause: error });
  }
}

/**
 * Whether the peer's agent is too old for TLS. Only such an agent responds to `HELLO` with a signed 404. The request
 * contains nothing confidential, so it may be sent without TLS. It is asked for each connection, so an upgrade or
 * downgrade is followed at once, even without the coordinator. Spec: PEER-4
 */
export async function isTooOld(peer: PeerTarget, agent: Agent, signal?: AbortSignal): Promise<boolean> {
  const requestOptions = { agent, timeoutMs: CONNECT_TIMEOUT_MS, signal };
  const { status } = await requestPeer(peer, { ...HELLO, body: randomUUID() }, requestOptions);
  return status === 404;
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
