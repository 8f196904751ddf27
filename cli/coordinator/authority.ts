/**
 * The coordinator's own CA. It is kept in the data folder, so a backup or a move carries it. The server's certificate and key are
 * only in memory: each start and each renewal makes new ones, for the names that the host has then.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { hostname, networkInterfaces } from "node:os";
import { join } from "node:path";
import { AUTHORITY_FILE } from "#shared/net/seed.ts";
import { CA_FILE, type Identity } from "#shared/net/served.ts";
import { CannotStart, textOf } from "./config.ts";
import { writeWhole } from "./whole-file.ts";
import { issueAuthority, issueServer, type Issued } from "./x509.ts";

const DAY_MS = 86_400_000;
const AUTHORITY_MS = 30 * 365 * DAY_MS;
const SERVER_MS = 365 * DAY_MS;
/** Hosts whose clocks are behind must accept the certificates too. */
const BACKDATED_MS = 30 * DAY_MS;

/** Reads the CA of `folder`, or creates it. Throws `CannotStart`. */
export function authorityOf(folder: string): Issued {
  // One file holds key and certificate, so a crash leaves both or neither.
  const [secret, published] = [join(folder, AUTHORITY_FILE), join(folder, CA_FILE)];
  const remedy = `restore it from a copy. For a new CA, which no agent trusts yet, delete ca-key.pem and ${CA_FILE}`;
  if (!existsSync(secret)) {
    if (existsSync(published)) throw new CannotStart(`${secret} is missing: ${remedy}`);
    const { key, certificate } = issueAuthority({
      fromMs: Date.now() - BACKDATED_MS,
      untilMs: Date.now() + AUTHORITY_MS,
    });
    writeWhole(secret, pemOf(key) + certificate.toString(), { isNew: true });
  }
  let authority: Issued;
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
export function issueIdentity(authority: Issued, more: readonly string[]): Identity {
  const validity = { fromMs: Date.parse(authority.certificate.validFrom), untilMs: Date.now() + SERVER_MS };
  const all = [...more, ...ownNames()].map((name) => name.toLowerCase());
  const names = all.filter((name) => !["0.0.0.0", "::"].includes(name) && (isIP(name) > 0 || /^[\w*.-]+$/.test(name)));
  const { key, certificate } = issueServer(authority.key, [...new Set(names)], validity);
  const chain = [certificate, authority.certificate];
  return { cert: chain.join(""), key: pemOf(key), chain };
}

/** No name server is asked, because a start must not wait for one. */
function ownNames(): string[] {
  const addresses = Object.values(networkInterfaces()).flatMap((each) => each?.map(({ address }) => address) ?? []);
  const lines = textOf("/etc/hosts").replaceAll(/#.*/g, "").split("\n");
  const aliases = lines.map((line) => line.trim().split(/\s+/).slice(1)).filter((names) => names.includes(hostname()));
  return [hostname(), ...aliases.flat(), "localhost", ...addresses];
}

function pemOf(key: Issued["key"]): string {
  return key.export({ type: "pkcs8", format: "pem" }).toString();
}
