/** Terminates a client's TLS in the connector. */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { type SecureContext, TLSSocket } from "node:tls";

export interface ClientTls {
  /** Whether a client without TLS is refused. */
  isRequired: boolean;
  /** Returns the certificate that the connector presents. It is called for each handshake and never throws. */
  identity: () => { context: SecureContext; certificate: X509Certificate };
}

/**
 * Starts the server side of a TLS handshake on a paused socket. `early` holds bytes that were already read from it.
 * They are fed into the handshake, so plaintext can never be mistaken for encrypted data. Any TLS error closes the
 * socket.
 */
export function startServerTls(
  raw: Socket,
  { early, context, alpn }: { early: Buffer; context: SecureContext; alpn: string | undefined },
): TLSSocket {
  if (early.length > 0) raw.unshift(early);
  const stream = new TLSSocket(raw, {
    isServer: true,
    secureContext: context,
    ...(alpn !== undefined && { ALPNProtocols: [alpn] }),
  });
  stream.disableRenegotiation();
  // A TLSSocket that was not created by a `tls.Server` reports a corrupt record or a renegotiation only through
  // `_tlsError`, and stays open.
  for (const event of ["error", "_tlsError"]) stream.on(event, () => stream.destroy());
  return stream;
}

/** Whether the peer's address is a loopback address or the socket's own local address. */
export function isFromThisHost({
  remoteAddress,
  localAddress,
}: Pick<Socket, "remoteAddress" | "localAddress">): boolean {
  if (remoteAddress === undefined) return false;
  return remoteAddress === localAddress || /^(?:::1$|(?:::ffff:)?127\.)/.test(remoteAddress);
}
