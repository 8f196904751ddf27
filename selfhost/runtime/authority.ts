/**
 * The coordinator's own CA, and the server's certificate that it signs. Both are kept in the data folder. A backup or a move
 * carries the CA.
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
/** Hosts whose clocks are behind must accept it too. Apple's systems accept at most 825 days in all. */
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
  // During a rotation the file has two.
  const pem = authority.certificate.toString();
  if (!readOrEmpty(published).trim().includes(pem.trim())) writeWhole(published, pem, { isNew: false });
  return authority;
}

/** Returns the former CA, if it was replaced. Throws, and changes nothing, unless ca.pem would have the CA that signs. */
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
 * A certificate for this host and for `more` names. The CA's is sent along, for hosts that join. It stays the same as long as it
 * can, because a browser's exception is for one certificate. Its key changes only with the CA. Throws `CannotStart`.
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
    // On a full disk it is served from memory.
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
