/** Derives the agent's TLS settings for another server from libpq connection parameters, following libpq's rules. */
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { checkServerIdentity, type ConnectionOptions, type PeerCertificate } from "node:tls";
import type { ConninfoParams } from "./conninfo-params.ts";

export interface Tls {
  /** Whether to connect without TLS, with TLS, or with the second after the first is rejected. */
  order: ("plain" | "tls")[];
  /** Reads the certificates. An unreadable one is omitted, and the server then reports what is missing. */
  options: () => ConnectionOptions;
}

const ORDERS: Record<string, Tls["order"]> = {
  disable: ["plain"],
  allow: ["plain", "tls"],
  prefer: ["tls", "plain"],
};

/**
 * `home` is the home directory of the server's account, where certificates are looked up if no parameter names them.
 */
export function tlsOf(words: ConninfoParams, home: string | null): Tls {
  const mode = words.get("sslmode") ?? "prefer";
  return { order: ORDERS[mode] ?? ["tls"], options: () => optionsOf(words, { mode, home }) };
}

function optionsOf(words: ConninfoParams, { mode, home }: { mode: string; home: string | null }): ConnectionOptions {
  const pathOf = (word: string, name: string): string | undefined => {
    const path = words.get(word) ?? (home === null ? undefined : join(home, ".postgresql", name));
    return path !== undefined && (words.has(word) || existsSync(path)) ? path : undefined;
  };
  const root = pathOf("sslrootcert", "root.crt");
  const cert = words.get("sslcertmode") === "disable" ? undefined : pathOf("sslcert", "postgresql.crt");
  const key = cert && pathOf("sslkey", "postgresql.key");
  const passphrase = words.get("sslpassword");
  const hasRoot = root !== undefined && (root === "system" || existsSync(root));
  return {
    // As in libpq, a root certificate is verified whenever there is one, whatever `sslmode` says.
    rejectUnauthorized: hasRoot || mode.startsWith("verify-"),
    ...(root !== "system" && contentOf("ca", root)),
    ...contentOf("cert", cert),
    ...contentOf("key", key),
    ...(passphrase !== undefined && { passphrase }),
    checkServerIdentity: mode === "verify-full" || root === "system" ? identityError : () => undefined,
  };
}

function contentOf(name: "ca" | "cert" | "key", path: string | undefined): ConnectionOptions {
  try {
    return path === undefined ? {} : { [name]: readFileSync(path) };
  } catch {
    return {};
  }
}

/** As in libpq, an IP address may also appear as the common name or as a DNS name of the certificate. */
function identityError(host: string, certificate: PeerCertificate): Error | undefined {
  const error = checkServerIdentity(host, certificate);
  const names = [
    certificate.subject.CN,
    ...(certificate.subjectaltname ?? "").split(", ").map((name) => name.replace(/^DNS:/, "")),
  ];
  return error && isIP(host) !== 0 && names.flat().includes(host) ? undefined : error;
}
