/**
 * The CA of a dataservice, which signs the certificates of its connectors. Its key is derived, not stored: see
 * docs/internals/decisions.md#secrets-are-derived-from-the-coordinators-secret.
 */
import { createHash, createPublicKey } from "node:crypto";
import type { AuthorityCertificate, CertificateRequest } from "#shared/protocol/certificates.ts";
import { derivedCertificate, derivedIssuer } from "#shared/x509/derived.ts";
import { issueServer } from "#shared/x509/issue.ts";
import { refuse, type RpcResult } from "../rpc-result.ts";
import type { Macs } from "./mac.ts";
import { type Keyring, getActiveSeed } from "./keyring.ts";

const CA_TITLE = "Interrex dataservice CA";
const DAY_MS = 86_400_000;
/**
 * This is a trade-off: a stolen host's certificate stays valid for this long, and connectors survive a coordinator
 * outage of at most this length.
 */
const VALID_MS = 45 * DAY_MS;
/** Certificates are backdated so that clients whose clocks are behind accept them too. */
const BACKDATED_MS = 7 * DAY_MS;
/** The SubjectPublicKeyInfo of a P-256 key: the algorithm, and an uncompressed point. */
const P256_KEY = /^3059301306072a8648ce3d020106082a8648ce3d03010703420004[0-9a-f]{128}$/;

/**
 * Returns the current CA's certificate as PEM, followed by the next CA's once that has been announced. The fingerprint
 * is the current CA's.
 */
export function authorityCertificate(macs: Macs, dataservice: string, keyring: Keyring): AuthorityCertificate {
  const seeds = new Set([
    keyring.seeds["connector-ca"],
    ...(keyring.announcedSeed === null ? [] : [keyring.announcedSeed]),
  ]);
  const all = [...seeds].map((seed) => derivedCertificate(macs.authoritySeed(dataservice, seed), CA_TITLE));
  const [certificate = ""] = all;
  const encoded = Buffer.from(certificate.replaceAll(/-----[A-Z ]+-----|\n/g, ""), "base64");
  return { certificate: all.join(""), fingerprint: createHash("sha256").update(encoded).digest("hex") };
}

/** Issues a server certificate for a host's connector, and returns it as PEM. */
export function connectorCertificate(
  macs: Macs,
  { dataservice, host, wallMs, keyring }: { dataservice: string; host: string; wallMs: number; keyring: Keyring },
  request: CertificateRequest,
): RpcResult<string> {
  const publicKey = Buffer.from(request.publicKey, "base64");
  if (!isP256Key(publicKey)) {
    return refuse(
      "invalid-request",
      "publicKey: this is no P-256 key: send its SubjectPublicKeyInfo as DER, in base64",
    );
  }
  const issuer = derivedIssuer(macs.authoritySeed(dataservice, getActiveSeed(keyring, "connector-ca")), CA_TITLE);
  // The space keeps the common name from matching any host name, in case a client compares the two.
  const connector = { name: `connector ${host}`, publicKey };
  const validity = { fromMs: wallMs - BACKDATED_MS, untilMs: wallMs + VALID_MS };
  return { ok: true, value: issueServer(issuer, connector, request.names, validity) };
}

/** The bytes are copied into the certificate unchanged, so they must be exactly one key with no extra data. */
function isP256Key(key: Buffer): boolean {
  if (!P256_KEY.test(key.toString("hex"))) return false;
  try {
    createPublicKey({ key, format: "der", type: "spki" });
    return true;
  } catch {
    return false;
  }
}
