/** Recognises a member's server by the key that its agent reports. No date, name or issuer counts. Spec: TLS-5 */
import { createHash, type X509Certificate } from "node:crypto";
import type { ServerKey } from "#shared/domain/messages.ts";

/** The common name of the certificates that setup makes begins with this. */
export const SETUP_CERTIFICATE_NAME = "Interrex server";
/** One file holds such a certificate and its key, so that the two always match. */
export const CERTIFICATE_FILE = "interrex-server.pem";

/** The certificate that a server has shown, and then its issuers. It is empty if the server has no TLS. */
export type Chain = readonly X509Certificate[];

export function computeServerKey([own]: Chain): ServerKey {
  if (!own) return { hash: null, isFromSetup: false };
  const hash = createHash("sha256").update(own.publicKey.export({ type: "spki", format: "der" }));
  return { hash: hash.digest("base64url"), isFromSetup: own.subject.startsWith(`CN=${SETUP_CERTIFICATE_NAME} `) };
}

/**
 * Throws if the server is not the member's. A key that differs from the known one may be new, so `ask` gets the member's
 * agent to look again. It returns undefined if that agent reports no keys. Nothing is verified without a known key.
 */
export async function verifyServer(
  chain: Chain,
  known: ServerKey | undefined,
  ask: () => Promise<ServerKey | undefined>,
): Promise<void> {
  const { hash } = computeServerKey(chain);
  const fits = (key: ServerKey | undefined): boolean => !key?.hash || key.hash === hash;
  if (fits(known) || fits(await ask().catch(() => known))) return;
  const found = hash === null ? "shows no certificate" : "shows another certificate";
  throw new Error(`the server ${found}, unlike what its agent reports: something else may answer at its address`);
}

/** A root is no longer relied on this long before a certificate of its chain expires. */
const EXPIRY_MARGIN_MS = 86_400_000;
const SERVER_AUTH = "1.3.6.1.5.5.7.3.1";

/**
 * Returns the certificate by which another server can verify this chain, or null if there is none. Servers use OpenSSL's
 * rules, which need a complete chain and valid dates.
 */
export function findRoot(chain: Chain, nowMs = Date.now()): X509Certificate | null {
  const isValid = chain.every((each, index) => {
    const issuer = chain[index + 1] ?? each;
    const isCurrent = each.validFromDate.getTime() <= nowMs && nowMs + EXPIRY_MARGIN_MS < each.validToDate.getTime();
    const isIssued = each.issuer === issuer.subject && each.verify(issuer.publicKey) && (issuer === each || issuer.ca);
    return isCurrent && isIssued && (each.keyUsage as string[] | undefined)?.includes(SERVER_AUTH) !== false;
  });
  return isValid ? (chain.at(-1) ?? null) : null;
}
