/** Reads the certificates that the other end of a TLS connection has shown. */
import { X509Certificate } from "node:crypto";
import type { DetailedPeerCertificate, TLSSocket } from "node:tls";

/** Returns its own certificate, and then the issuers. */
export function readChain(socket: TLSSocket): X509Certificate[] {
  // A root certificate is its own issuer, so the loop ends at the first repetition.
  const seen = new Set<DetailedPeerCertificate>();
  let next: DetailedPeerCertificate | undefined = socket.getPeerCertificate(true);
  for (; next?.raw && !seen.has(next); next = next.issuerCertificate) seen.add(next);
  return [...seen].map(({ raw }) => new X509Certificate(raw));
}
