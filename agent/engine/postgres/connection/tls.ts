/** Derives the agent's TLS settings for another server from libpq connection parameters, following libpq's rules. */
import { existsSync, readFileSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { checkServerIdentity, type ConnectionOptions, type PeerCertificate } from "node:tls";
import type { ConninfoParams } from "./conninfo-params.ts";
import type { KeyGuard } from "../../known-keys.ts";

export interface PostgresTls {
  /** The kinds of connection to try, in order. The second is tried if the first is rejected. */
  order: ("plain" | "tls")[];
  /** Reads the certificates. An unreadable one is omitted, and the server then reports what is missing. */
  options: () => ConnectionOptions;
  guard?: KeyGuard | undefined;
}

const ORDERS: Record<string, PostgresTls["order"]> = {
  disable: ["plain"],
  allow: ["plain", "tls"],
  prefer: ["tls", "plain"],
};

/**
 * `home` is the home directory of the server's account, where certificates are looked up if no parameter names them.
 */
export function buildTls(params: ConninfoParams, home: string | null, guard?: KeyGuard): PostgresTls {
  const mode = params.get("sslmode") ?? "prefer";
  return {
    order: ORDERS[mode] ?? ["tls"],
    options: () => buildTlsOptions(params, { mode, home }),
    guard: isVerifiedByAgent(params, home) ? guard : undefined,
  };
}

/** False if the operator verifies the servers by a CA, or has chosen to do without TLS. Spec: TLS-5 */
export function isVerifiedByAgent(params: ConninfoParams, home: string | null): boolean {
  const root = params.get("sslrootcert") ?? (home === null ? "" : join(home, ".postgresql", "root.crt"));
  return /^(?:prefer|require)$/.test(params.get("sslmode") ?? "prefer") && root !== "system" && !existsSync(root);
}

function buildTlsOptions(
  params: ConninfoParams,
  { mode, home }: { mode: string; home: string | null },
): ConnectionOptions {
  const findPath = (param: string, name: string): string | undefined => {
    const path = params.get(param) ?? (home === null ? undefined : join(home, ".postgresql", name));
    return path !== undefined && (params.has(param) || existsSync(path)) ? path : undefined;
  };
  const root = findPath("sslrootcert", "root.crt");
  const cert = params.get("sslcertmode") === "disable" ? undefined : findPath("sslcert", "postgresql.crt");
  const key = cert && findPath("sslkey", "postgresql.key");
  const passphrase = params.get("sslpassword");
  const hasRoot = root !== undefined && (root === "system" || existsSync(root));
  return {
    // As in libpq, the server's certificate is verified whenever there is a root certificate, whatever `sslmode` says.
    rejectUnauthorized: hasRoot || mode.startsWith("verify-"),
    ...(root !== "system" && readTlsFile("ca", root)),
    ...readTlsFile("cert", cert),
    ...readTlsFile("key", key),
    ...(passphrase !== undefined && { passphrase }),
    checkServerIdentity: mode === "verify-full" || root === "system" ? verifyIdentity : () => undefined,
  };
}

function readTlsFile(name: "ca" | "cert" | "key", path: string | undefined): ConnectionOptions {
  try {
    return path === undefined ? {} : { [name]: readFileSync(path) };
  } catch {
    return {};
  }
}

/** As in libpq, an IP address may also appear as the common name or as a DNS name of the certificate. */
function verifyIdentity(host: string, certificate: PeerCertificate): Error | undefined {
  const error = checkServerIdentity(host, certificate);
  const names = [
    certificate.subject.CN,
    ...(certificate.subjectaltname ?? "").split(", ").map((name) => name.replace(/^DNS:/, "")),
  ];
  return error && isIP(host) !== 0 && names.flat().includes(host) ? undefined : error;
}
