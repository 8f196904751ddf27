/**
 * The coordinator's own CA, and the server certificate that it signs. Both are stored in the data folder. A backup or a
 * move includes the CA.
 */
import { createPrivateKey, X509Certificate, type KeyObject } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { certificatesIn } from "#shared/net/certificates.ts";
import { ownAddresses, ownNames } from "#shared/net/own-names.ts";
import { AUTHORITY_FILE } from "#shared/net/seed.ts";
import { CA_FILE, type Identity, isValidNow } from "#shared/net/served.ts";
import type { OwnSecretsChange } from "#shared/protocol/rotation.ts";
import { AUTHORITY_TITLE, newAuthority } from "#shared/x509/authority.ts";
import { issuerOf, issueServer, newKey, pemOf, publicPartOf } from "#shared/x509/issue.ts";
import { CannotStart } from "./config.ts";
import { writeWhole } from "./whole-file.ts";

const DAY_MS = 86_400_000;
/**
 * The certificate is backdated, so that hosts whose clocks are behind accept it. Apple's systems accept a total
 * validity of at most 825 days.
 */
const SERVER_MS = { backdated: 365 * DAY_MS, ahead: 365 * DAY_MS, renewedBefore: 90 * DAY_MS };
/** The server's key and certificate. */
const SERVER_FILE = "server.pem";

interface Keyed {
  key: KeyObject;
  certificate: X509Certificate;
}

function keyedIn(text: string): Keyed {
  return { key: createPrivateKey(text), certificate: new X509Certificate(text) };
}

/** Reads the CA of `folder`, or creates it. Throws `CannotStart`. */
function authorityOf(folder: string): Keyed {
  // One file holds key and certificate, so a crash leaves both or neither.
  const [secret, published] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const remedy = `restore it from a copy. For a new CA, which no agent trusts yet, delete ca-key.pem and ${CA_FILE}`;
  if (!existsSync(secret)) {
    if (existsSync(published)) throw new CannotStart(`${secret} is missing: ${remedy}`);
    writeWhole(secret, newAuthority(Date.now()), { isNew: true });
  }
  let authority: Keyed;
  try {
    authority = keyedIn(readFileSync(secret, "utf8"));
  } catch (error) {
    throw new CannotStart(`${secret} cannot be read (${(error as NodeJS.ErrnoException).code}): ${remedy}`);
  }
  // During a rotation, ca.pem holds both the old and the new CA, so it only has to include this one.
  const pem = authority.certificate.toString();
  if (!readOrEmpty(published).trim().includes(pem.trim())) writeWhole(published, pem, { isNew: false });
  return authority;
}

/**
 * Replaces the signing CA, the list of trusted CAs, or both. Returns the previous CA if it was replaced. Throws without
 * changing anything if ca.pem would not include the signing CA.
 */
export function replaceAuthority(folder: string, { trusted, authority }: OwnSecretsChange): string | null {
  const [secret, published] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const former = readOrEmpty(secret).trim();
  const { key, certificate } = keyedIn(authority ?? former);
  if (!certificate.ca || !certificate.checkPrivateKey(key) || key.asymmetricKeyDetails?.namedCurve !== "prime256v1")
    throw new Error("authority: this is not the key and the certificate of a CA: `rex rotate ca` makes one");
  const certificates = certificatesIn(trusted ?? readOrEmpty(published).trim());
  if (!certificates.some(({ raw }) => raw.equals(certificate.raw)))
    throw new Error("trusted: the CA that signs is not among them: run `rex rotate ca` again");
  if (trusted !== undefined) writeWhole(published, certificates.join(""), { isNew: false });
  if (authority === undefined || authority.trim() === former) return null;
  writeWhole(secret, authority, { isNew: false });
  return former;
}

/**
 * Returns a server certificate for this host and for `extraNames`. The chain includes the CA's certificate, for hosts
 * that join. The stored certificate is reused as long as possible, because a browser's security exception applies to
 * one certificate. Its key changes only with the CA. Throws `CannotStart`.
 */
export function issueIdentity(folder: string, more: readonly string[]): Identity {
  const authority = authorityOf(folder);
  const all = [...more, ...ownNames(), ...ownAddresses()].map((name) => name.toLowerCase());
  const names = all.filter((name) => !["0.0.0.0", "::"].includes(name) && (isIP(name) > 0 || /^[\w*.-]+$/.test(name)));
  const kept = keptServer(folder, authority);
  const key = kept?.key ?? newKey();
  const fromMs = Math.max(Date.parse(authority.certificate.validFrom), Date.now() - SERVER_MS.backdated);
  const fresh = new X509Certificate(
    issueServer(
      issuerOf(authority.key, AUTHORITY_TITLE),
      { name: "Interrex coordinator", publicKey: publicPartOf(key) },
      [...new Set(names)],
      { fromMs, untilMs: Date.now() + SERVER_MS.ahead },
    ),
  );
  const certificate = kept && isAsGood(kept.certificate, fresh) ? kept.certificate : fresh;
  try {
    if (certificate === fresh) writeWhole(join(folder, SERVER_FILE), pemOf(key) + fresh.toString(), { isNew: false });
  } catch {
    // If the disk is full, the certificate is served from memory.
  }
  const chain = [certificate, authority.certificate];
  return { cert: chain.join(""), key: pemOf(key), chain };
}

function keptServer(folder: string, authority: Keyed): Keyed | null {
  try {
    const kept = keyedIn(readOrEmpty(join(folder, SERVER_FILE)).trim());
    const isSound =
      kept.certificate.verify(authority.certificate.publicKey) && kept.certificate.checkPrivateKey(kept.key);
    return isSound ? kept : null;
  } catch {
    return null;
  }
}

function isAsGood(kept: X509Certificate, fresh: X509Certificate): boolean {
  const lasts = Date.parse(kept.validTo) - Date.now() > SERVER_MS.renewedBefore;
  return kept.subjectAltName === fresh.subjectAltName && isValidNow(kept) && lasts;
}
