/**
 * Encrypts the peer channel with TLS 1.3 and a pre-shared key derived from the peer key, so there are no certificates
 * to issue or renew. Each connection also does an ephemeral key exchange, so a peer key that is stolen later cannot
 * decrypt recorded traffic.
 *
 * The channel must work while the coordinator is down. A certificate could expire during such an outage, but every
 * agent keeps the peer key.
 *
 * Whoever has the peer key and can intercept traffic can read it, and can test guesses of the replication password
 * against a request for a copy. Spec: PEER-4
 */
import { createHmac } from "node:crypto";
import type { Socket } from "node:net";
import { connect, createSecureContext, type SecureContext, type TlsOptions, type TLSSocket } from "node:tls";

/**
 * OpenSSL accepts a pre-shared key only with a SHA-256 cipher. Using one curve on both sides avoids a
 * HelloRetryRequest.
 */
const PROTOCOL = { minVersion: "TLSv1.3", ciphers: "TLS_AES_128_GCM_SHA256", ecdhCurve: "prime256v1" } as const;

let clientContext: SecureContext | undefined;

function sharedKey(peerKey: string, listener: string): Buffer {
  return createHmac("sha256", peerKey)
    .update(JSON.stringify(["interrex-peer-tls-1", listener]))
    .digest();
}

/** The PSK identity, which says which key a connection uses during a rotation. */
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

/** The options of the listening side. The key in use comes first in `keys`. */
export function buildServerOptions(self: string, keys: () => readonly string[]): TlsOptions {
  const pskCallback = (_: TLSSocket, identity: string): Buffer | null => {
    const peerKey = keys().find((key) => computePskIdentity(key) === identity) ?? keys()[0];
    return peerKey === undefined ? null : sharedKey(peerKey, self);
  };
  return { ...PROTOCOL, pskCallback };
}
