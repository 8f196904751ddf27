/**
 * The coordinator's own CA, and the server certificate that it signs. Both are stored in the data folder. A backup or a
 * move includes the CA.
 */
import { createPrivateKey, X509Certificate, type KeyObject } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { parseCertificates } from "#shared/net/certificates.ts";
import { listLocalAddresses, listLocalHostNames } from "#shared/net/own-names.ts";
import { AUTHORITY_FILE } from "#shared/net/seed.ts";
import { CA_FILE, type TlsIdentity, isValidNow } from "#shared/net/server-tls.ts";
import type { OwnSecretsChange } from "#shared/protocol/rotation.ts";
import { AUTHORITY_TITLE, newAuthority } from "#shared/x509/authority.ts";
import { createIssuer, issueServer, newKey, exportPrivateKeyPem, exportPublicKeyDer } from "#shared/x509/issue.ts";
import { CannotStart } from "./config.ts";
import { writeDataFile } from "./data-folder.ts";

const DAY_MS = 86_400_000;
/**
 * The certificate is backdated, so that hosts whose clocks are behind accept it. Apple's systems accept a total
 * validity of at most 825 days.
 */
const SERVER_VALIDITY_MS = { backdated: 365 * DAY_MS, ahead: 365 * DAY_MS, renewedBefore: 90 * DAY_MS };
/** The server's key and certificate. */
const SERVER_FILE = "server.pem";

interface KeyAndCertificate {
  key: KeyObject;
  certificate: X509Certificate;
}

function parseKeyAndCertificate(text: string): KeyAndCertificate {
  return { key: createPrivateKey(text), certificate: new X509Certificate(text) };
}

/** Reads the CA of `folder`, or creates it. Throws `CannotStart`. */
function loadAuthority(folder: string): KeyAndCertificate {
  // One file holds key and certificate, so a crash leaves both or neither.
  const [keyPath, caPath] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const remedy = `restore it from a copy. For a new CA, which no agent trusts yet, delete ca-key.pem and ${CA_FILE}`;
  if (!existsSync(keyPath)) {
    if (existsSync(caPath)) throw new CannotStart(`${keyPath} is missing: ${remedy}`);
    writeDataFile(keyPath, newAuthority(Date.now()), { isNew: true });
  }
  let authority: KeyAndCertificate;
  try {
    authority = parseKeyAndCertificate(readFileSync(keyPath, "utf8"));
  } catch (error) {
    throw new CannotStart(`${keyPath} cannot be read (${(error as NodeJS.ErrnoException).code}): ${remedy}`);
  }
  // During a rotation, ca.pem holds both the old and the new CA, so it only has to include this one.
  const pem = authority.certificate.toString();
  if (!readOrEmpty(caPath).trim().includes(pem.trim())) writeDataFile(caPath, pem, { isNew: false });
  return authority;
}

/**
 * Replaces the signing CA, the list of trusted CAs, or both. Returns the previous CA if it was replaced. Throws without
 * changing anything if ca.pem would not include the signing CA.
 */
export function replaceAuthority(folder: string, { trusted, authority }: OwnSecretsChange): string | null {
  const [keyPath, caPath] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const previous = readOrEmpty(keyPath).trim();
  const { key, certificate } = parseKeyAndCertificate(authority ?? previous);
  if (!certificate.ca || !certificate.checkPrivateKey(key) || key.asymmetricKeyDetails?.namedCurve !== "prime256v1")
    throw new Error("authority: this is not the key and the certificate of a CA: `rex rotate ca` makes one");
  const certificates = parseCertificates(trusted ?? readOrEmpty(caPath).trim());
  if (!certificates.some(({ raw }) => raw.equals(certificate.raw)))
    throw new Error("trusted: the CA that signs is not among them: run `rex rotate ca` again");
  if (trusted !== undefined) writeDataFile(caPath, certificates.join(""), { isNew: false });
  if (authority === undefined || authority.trim() === previous) return null;
  writeDataFile(keyPath, authority, { isNew: false });
  return previous;
}

/**
 * Returns a server certificate for this host and for `extraNames`. The chain includes the CA's certificate, because
 * joining hosts take it from there. The stored certificate is reused as long as possible, because a new one would void
 * the security exception that a user has set in a browser. The server's key changes only when the CA does. Throws
 * `CannotStart`.
 */
export function issueIdentity(folder: string, extraNames: readonly string[]): TlsIdentity {
  const authority = loadAuthority(folder);
  const all = [...extraNames, ...listLocalHostNames(), ...listLocalAddresses()].map((name) => name.toLowerCase());
  const names = all.filter((name) => !["0.0.0.0", "::"].includes(name) && (isIP(name) > 0 || /^[\w*.-]+$/.test(name)));
  const stored = readStoredServer(folder, authority);
  const key = stored?.key ?? newKey();
  const fromMs = Math.max(Date.parse(authority.certificate.validFrom), Date.now() - SERVER_VALIDITY_MS.backdated);
  const fresh = new X509Certificate(
    issueServer(
      createIssuer(authority.key, AUTHORITY_TITLE),
      { name: "Interrex coordinator", publicKey: exportPublicKeyDer(key) },
      [...new Set(names)],
      { fromMs, untilMs: Date.now() + SERVER_VALIDITY_MS.ahead },
    ),
  );
  const certificate = stored && canReuse(stored.certificate, fresh) ? stored.certificate : fresh;
  try {
    if (certificate === fresh)
      writeDataFile(join(folder, SERVER_FILE), exportPrivateKeyPem(key) + fresh.toString(), { isNew: false });
  } catch {
    // If the disk is full, the certificate is served from memory.
  }
  const chain = [certificate, authority.certificate];
  return { cert: chain.join(""), key: exportPrivateKeyPem(key), chain };
}

function readStoredServer(folder: string, authority: KeyAndCertificate): KeyAndCertificate | null {
  try {
    const stored = parseKeyAndCertificate(readOrEmpty(join(folder, SERVER_FILE)).trim());
    const isValid =
      stored.certificate.verify(authority.certificate.publicKey) && stored.certificate.checkPrivateKey(stored.key);
    return isValid ? stored : null;
  } catch {
    return null;
  }
}

function canReuse(stored: X509Certificate, fresh: X509Certificate): boolean {
  const lastsLongEnough = Date.parse(stored.validTo) - Date.now() > SERVER_VALIDITY_MS.renewedBefore;
  return stored.subjectAltName === fresh.subjectAltName && isValidNow(stored) && lastsLongEnough;
}
