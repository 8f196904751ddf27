/** Parses and inspects a coordinator's certificates, on the client's side. */
import { X509Certificate } from "node:crypto";
import { readChain } from "./chain.ts";
import { dial } from "./dial.ts";
import { startTlsClient, type HttpTarget } from "./http-target.ts";
import type { TrustedCas } from "../domain/messages.ts";

/** Parses the certificates in a PEM text. Returns an empty list if any of them is invalid. */
export function parseCertificates(pem: string): X509Certificate[] {
  try {
    const blocks = pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
    return blocks.map((block) => new X509Certificate(block));
  } catch {
    return [];
  }
}

/** SHA-256 of a certificate, as 64 hexadecimal digits. */
export function getFingerprint({ fingerprint256 }: X509Certificate): string {
  return fingerprint256.replaceAll(":", "").toLowerCase();
}

/**
 * Applies a CA rotation to the PEM bundle `ca`: the replaced certificates give way to the new ones, and those of other
 * CAs stay. A bundle without any replaced certificate is returned unchanged.
 */
export function applyCaRotation(ca: string, trust: TrustedCas | undefined): string {
  if (!trust) return ca;
  const all = parseCertificates(ca);
  const others = all.filter((each) => !trust.replaces.includes(getFingerprint(each)));
  return others.length === all.length ? ca : others.join("") + trust.ca;
}

export interface CertificateInspection {
  /** The server's certificate, and then its issuers. */
  chain: X509Certificate[];
  /** The TLS error code that a request to this server would get; null if the certificate is trusted. */
  trustError: string | null;
}

/**
 * Performs a TLS handshake to get the coordinator's certificates, trusted or not. No data is sent on the connection.
 */
export async function inspectCertificates(target: HttpTarget, signal: AbortSignal): Promise<CertificateInspection> {
  const socket = await startTlsClient(await dial(target, { signal }), target, { signal, rejectUnauthorized: false });
  try {
    return { chain: readChain(socket), trustError: socket.authorized ? null : String(socket.authorizationError) };
  } finally {
    socket.destroy();
  }
}

const UNKNOWN_ISSUER = new Set([
  "DEPTH_ZERO_SELF_SIGNED_CERT",
  "SELF_SIGNED_CERT_IN_CHAIN",
  "UNABLE_TO_GET_ISSUER_CERT",
  "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
  "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
  "CERT_SIGNATURE_FAILURE",
]);

/** Whether an error's code means that no trusted CA has signed the certificate. */
export function isUnknownIssuer(code: string): boolean {
  return UNKNOWN_ISSUER.has(code);
}
