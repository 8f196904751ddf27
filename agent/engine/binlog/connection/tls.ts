/**
 * TLS for connections to other members' servers. The operator configures it for each account, with the `ssl-*` options
 * of MariaDB's clients.
 */
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import type { SslOptions } from "mysql2";

/** The `ssl` and `ssl-*` options of an account. */
export type TlsOptions = ReadonlyMap<string, string>;

/** Returns null if the account has no TLS options. */
export function tlsIn(options: ReadonlyMap<string, string>): TlsOptions | null {
  const words = [...options].filter(([name]) => name === "ssl" || name.startsWith("ssl-"));
  return words.length === 0 ? null : new Map(words);
}

export const VERIFY = "ssl-verify-server-cert";

/** Whether the server's certificate must match the host that was called. */
export function verifies(tls: TlsOptions): boolean {
  return /^(?:1|on|true)$/i.test(tls.get(VERIFY) ?? "0");
}

/**
 * Builds the client library's TLS options for the agent's own connections. Throws the system's error if a file cannot
 * be read.
 */
export function clientTls(tls: TlsOptions, host: string): SslOptions {
  const contentOf = (option: string) => {
    const path = tls.get(option);
    return path === undefined ? undefined : readFileSync(path, "utf8");
  };
  const [ca, cert, key] = ["ssl-ca", "ssl-cert", "ssl-key"].map(contentOf);
  return {
    ...(ca !== undefined && { ca }),
    ...(cert !== undefined && { cert }),
    ...(key !== undefined && { key }),
    // As in MariaDB's own clients, a certificate is not verified if no CA is configured.
    rejectUnauthorized: ca !== undefined,
    verifyIdentity: verifies(tls) && isIP(host) === 0,
  };
}

/**
 * Checks that the certificate matches `host` if that is an IP address, which the client library does not do. Returns
 * the error, or undefined.
 *
 * Without a CA the name in a certificate proves nothing. MariaDB 11.4 and later generates a certificate that names no
 * host, and replicas verify it through their password.
 */
export function strangerAt(tls: TlsOptions, host: string, certificate: PeerCertificate): Error | undefined {
  return verifies(tls) && tls.has("ssl-ca") && isIP(host) > 0 ? checkServerIdentity(host, certificate) : undefined;
}
