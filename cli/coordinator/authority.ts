/**
 * The coordinator's own CA. It is kept in the data folder, so a backup or a move carries it. The server's certificate and key are
 * only in memory: each start and each renewal makes new ones, for the names that the host has then.
 */
import { createPrivateKey, X509Certificate, type KeyObject } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { ownAddresses, ownNames } from "#shared/net/own-names.ts";
import { AUTHORITY_FILE } from "#shared/net/seed.ts";
import { CA_FILE, type Identity } from "#shared/net/served.ts";
import { issueAuthority, issuerOf, issueServer, newKey, pemOf, publicPartOf } from "#shared/x509/issue.ts";
import { CannotStart, textOf } from "./config.ts";
import { writeWhole } from "./whole-file.ts";

const DAY_MS = 86_400_000;
const AUTHORITY_MS = 30 * 365 * DAY_MS;
const SERVER_MS = 365 * DAY_MS;
/** Hosts whose clocks are behind must accept the certificates too. */
const BACKDATED_MS = 30 * DAY_MS;

const TITLE = "Interrex CA";

export interface Authority {
  key: KeyObject;
  certificate: X509Certificate;
}

/** Reads the CA of `folder`, or creates it. Throws `CannotStart`. */
export function authorityOf(folder: string): Authority {
  // One file holds key and certificate, so a crash leaves both or neither.
  const [secret, published] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const remedy = `restore it from a copy. For a new CA, which no agent trusts yet, delete ca-key.pem and ${CA_FILE}`;
  if (!existsSync(secret)) {
    if (existsSync(published)) throw new CannotStart(`${secret} is missing: ${remedy}`);
    const key = newKey();
    const certificate = issueAuthority(issuerOf(key, TITLE), {
      fromMs: Date.now() - BACKDATED_MS,
      untilMs: Date.now() + AUTHORITY_MS,
    });
    writeWhole(secret, pemOf(key) + certificate, { isNew: true });
  }
  let authority: Authority;
  try {
    const text = readFileSync(secret, "utf8");
    authority = { key: createPrivateKey(text), certificate: new X509Certificate(text) };
  } catch (error) {
    throw new CannotStart(`${secret} cannot be read (${(error as NodeJS.ErrnoException).code}): ${remedy}`);
  }
  const pem = authority.certificate.toString();
  if (textOf(published) !== pem.trim()) writeWhole(published, pem, { isNew: false });
  return authority;
}

/** A new certificate for this host and for `more` names. The CA's is sent along, for hosts that join. */
export function issueIdentity(authority: Authority, more: readonly string[]): Identity {
  const validity = { fromMs: Date.parse(authority.certificate.validFrom), untilMs: Date.now() + SERVER_MS };
  const all = [...more, ...ownNames(), ...ownAddresses()].map((name) => name.toLowerCase());
  const names = all.filter((name) => !["0.0.0.0", "::"].includes(name) && (isIP(name) > 0 || /^[\w*.-]+$/.test(name)));
  const key = newKey();
  const server = { name: "Interrex coordinator", publicKey: publicPartOf(key) };
  const certificate = issueServer(issuerOf(authority.key, TITLE), server, [...new Set(names)], validity);
  const chain = [new X509Certificate(certificate), authority.certificate];
  return { cert: chain.join(""), key: pemOf(key), chain };
}
