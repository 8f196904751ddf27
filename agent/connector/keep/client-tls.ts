/** TLS that ends in the connector. */
import type { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { type SecureContext, TLSSocket } from "node:tls";

export interface ClientTls {
  /** Whether a client without TLS is refused. */
  isRequired: boolean;
  /** What the connector shows. Asked at each handshake; never throws. */
  identity: () => { context: SecureContext; certificate: X509Certificate };
}

/**
 * Begins the server's side of a handshake on a paused socket. `early` was read from it before, and must be the beginning of the
 * handshake: so no byte that came in the clear is ever taken for one that came encrypted. Any error of TLS closes the socket.
 */
export function answerHandshake(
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
  // A socket that no `tls.Server` has made reports a damaged record or a renegotiation by the second event alone, and stays open.
  for (const event of ["error", "_tlsError"]) stream.on(event, () => stream.destroy());
  return stream;
}

/** Whether a connection has not left this host. */
export function isFromThisHost({
  remoteAddress,
  localAddress,
}: Pick<Socket, "remoteAddress" | "localAddress">): boolean {
  if (remoteAddress === undefined) return false;
  return remoteAddress === localAddress || /^(?:::1$|(?:::ffff:)?127\.)/.test(remoteAddress);
}
