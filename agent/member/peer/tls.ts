/**
 * Encrypts the peer channel with TLS 1.3 and a pre-shared key derived from the peer key, so there are no certificates
 * to issue or renew. Each connection also does an ephemeral key exchange, so a peer key that is stolen later cannot
 * decrypt recorded traffic.
 *
 * The channel must work while the coordinator is down. A certificate could expire during such an outage, but every
 * agent keeps the peer key. For the same reason, the coordinator is not asked whether a peer is too old for TLS: the
 * peer proves that itself.
 *
 * Whoever has the peer key and can intercept traffic can read it, and can test guesses of the replication password
 * against a request for a copy. Spec: PEER-4
 */
import { createHmac } from "node:crypto";
import type { Socket } from "node:net";
import { connect, createSecureContext, createServer, type SecureContext, type TLSSocket } from "node:tls";

/**
 * OpenSSL accepts a pre-shared key only with a SHA-256 cipher. Using one curve on both sides avoids a
 * HelloRetryRequest.
 */
const PROTOCOL = { minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256", ecdhCurve: "prime256v1" } as const;
/** The first byte of a TLS handshake. No HTTP request begins with it. */
const HANDSHAKE = 0x16;

let clientContext: SecureContext | undefined;

function sharedKey(peerKey: string, listener: string): Buffer {
  return createHmac("sha256", peerKey)
    .update(JSON.stringify(["interrex-peer-tls-1", listener]))
    .digest();
}

/**
 * The PSK identity, which says which key a connection uses during a rotation. Older agents neither send nor read it.
 */
function computePskIdentity(peerKey: string): string {
  return `interrex ${createHmac("sha256", peerKey).update("interrex-peer-identity-1").digest("hex").slice(0, 16)}`;
}

/**
 * Starts TLS on the socket. Rejects, and closes the connection, unless the other end proves that it holds the key for
 * `to`.
 */
export function secure(socket: Socket, { to, key }: { to: string; key: string }): Promise<TLSSocket> {
  // No CA is trusted, so that a certificate can never substitute for the key.
  clientContext ??= createSecureContext({ ...PROTOCOL, ca: [] });
  const secured = connect({
    socket,
    secureContext: clientContext,
    rejectUnauthorized: true,
    pskCallback: () => ({ identity: computePskIdentity(key), psk: sharedKey(key, to) }),
    checkServerIdentity: (_, { raw }) => (raw ? new Error("a certificate instead of the peer key") : undefined),
  });
  return new Promise((resolve, reject) => {
    secured.on("error", (error: Error) => {
      secured.destroy();
      reject(error);
    });
    secured.once("close", () => reject(new Error("the connection was closed in the TLS handshake")));
    secured.once("secureConnect", () => resolve(secured));
  });
}

export interface AcceptOptions {
  self: string;
  /** The key in use comes first. */
  keys: () => readonly string[];
  /** The total time allowed for the first byte and the whole handshake, however slowly they arrive. */
  timeoutMs: number;
  /** Receives a connection that is ready for HTTP, encrypted or not. */
  serve: (socket: Socket) => void;
}

/** Returns the listener for new connections. It distinguishes TLS from older agents' plain HTTP by the first byte. */
export function acceptTlsOrPlain({ self, keys, timeoutMs, serve }: AcceptOptions): (socket: Socket) => void {
  const pskCallback = (_: TLSSocket, identity: string): Buffer | null => {
    const peerKey = keys().find((key) => computePskIdentity(key) === identity) ?? keys()[0];
    return peerKey === undefined ? null : sharedKey(peerKey, self);
  };
  const handshakes = createServer({ ...PROTOCOL, pskCallback }, (secured) => {
    clearTimeout(timers.get(connectionKey(secured)));
    serve(secured);
  });
  handshakes.on("tlsClientError", (_, secured) => secured.destroy());
  const timers = new Map<string, NodeJS.Timeout>();
  return (socket) => {
    const drop = (): void => void socket.destroy();
    const [address, timer] = [connectionKey(socket), setTimeout(drop, timeoutMs)];
    timers.set(address, timer);
    socket.on("error", drop);
    socket.once("close", () => {
      clearTimeout(timer);
      if (timers.get(address) === timer) timers.delete(address);
    });
    socket.once("data", (first: Buffer) => {
      socket.off("end", drop).pause().unshift(first);
      if (first[0] === HANDSHAKE) return void handshakes.emit("connection", socket);
      clearTimeout(timer);
      serve(socket);
      socket.resume();
    });
    socket.once("end", drop);
  };
}

/** Identifies a connection by its addresses, which are all that a raw socket and its TLS socket share. */
function connectionKey({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
