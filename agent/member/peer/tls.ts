/**
 * Encrypts the peer channel: TLS 1.3 with a pre-shared key that is derived from the peer key, so there are no certificates
 * to issue or renew. Each connection also makes an ephemeral key exchange: a peer key that is stolen later opens no recording.
 * Spec: PEER-4
 */
import { createHmac } from "node:crypto";
import type { Socket } from "node:net";
import { connect, createSecureContext, createServer, type SecureContext, type TLSSocket } from "node:tls";

/** OpenSSL takes a pre-shared key only for a cipher with SHA-256. With one curve on both sides no handshake needs a second try. */
const PROTOCOL = { minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256", ecdhCurve: "prime256v1" } as const;
/** The first byte of a TLS handshake. No HTTP request begins with it. */
const HANDSHAKE = 0x16;

let clientContext: SecureContext | undefined;

function sharedKey(peerKey: string, listener: string): Buffer {
  return createHmac("sha256", peerKey)
    .update(JSON.stringify(["interrex-peer-tls-1", listener]))
    .digest();
}

/** Says which of two keys a connection uses. Agents of earlier versions neither send nor read that. */
function identityOf(peerKey: string): string {
  return `interrex ${createHmac("sha256", peerKey).update("interrex-peer-identity-1").digest("hex").slice(0, 16)}`;
}

/** Rejects, and closes the connection, unless the other end has proved that it holds the key for `to`. */
export function secure(socket: Socket, { to, key }: { to: string; key: string }): Promise<TLSSocket> {
  // No authority is trusted: a certificate must not take the key's place.
  clientContext ??= createSecureContext({ ...PROTOCOL, ca: [] });
  const secured = connect({
    socket,
    secureContext: clientContext,
    rejectUnauthorized: true,
    pskCallback: () => ({ identity: identityOf(key), psk: sharedKey(key, to) }),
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

export interface Accepting {
  self: string;
  /** The key in use comes first. */
  keys: () => readonly string[];
  /** For the first byte and the whole handshake, however slowly they trickle in. */
  timeoutMs: number;
  /** Takes a connection on which HTTP follows, encrypted or not. */
  serve: (socket: Socket) => void;
}

/** Returns the listener for new connections. It tells TLS from the plain HTTP of older agents by the first byte. */
export function acceptBoth({ self, keys, timeoutMs, serve }: Accepting): (socket: Socket) => void {
  const pskCallback = (_: TLSSocket, identity: string): Buffer | null => {
    const held = keys().find((key) => identityOf(key) === identity) ?? keys()[0];
    return held === undefined ? null : sharedKey(held, self);
  };
  const handshakes = createServer({ ...PROTOCOL, pskCallback }, (secured) => {
    clearTimeout(timers.get(addressOf(secured)));
    serve(secured);
  });
  handshakes.on("tlsClientError", (_, secured) => secured.destroy());
  const timers = new Map<string, NodeJS.Timeout>();
  return (socket) => {
    const drop = (): void => void socket.destroy();
    const [address, timer] = [addressOf(socket), setTimeout(drop, timeoutMs)];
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

/** All that a connection and the TLS on top of it have in common. */
function addressOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}
