/** TLS to other members' servers, in the words of MariaDB's clients, which an operator has written for the account. */
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import type { SslOptions } from "mysql2";

/** The options of an account that are about TLS. */
export type TlsOptions = ReadonlyMap<string, string>;

/** Null where the operator has written nothing about TLS. */
export function tlsIn(options: ReadonlyMap<string, string>): TlsOptions | null {
  const words = [...options].filter(([name]) => name === "ssl" || name.startsWith("ssl-"));
  return words.length === 0 ? null : new Map(words);
}

export const VERIFY = "ssl-verify-server-cert";

/** Whether a server must prove that it is the one that was called. */
export function verifies(tls: TlsOptions): boolean {
  return /^(?:1|on|true)$/i.test(tls.get(VERIFY) ?? "0");
}

/** For the agent's own connections. Throws the system's error when a file cannot be read. */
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
    // Like MariaDB's own clients: without an authority there is nothing to compare a certificate with.
    rejectUnauthorized: ca !== undefined,
    verifyIdentity: verifies(tls) && isIP(host) === 0,
  };
}

/**
 * Why a certificate is not that of an address, which the client library does not look at; undefined if it is. Without an authority
 * its name proves nothing: from 11.4 on MariaDB makes one that names no host, and replicas verify it by their password.
 */
export function strangerAt(tls: TlsOptions, host: string, certificate: PeerCertificate): Error | undefined {
  return verifies(tls) && tls.has("ssl-ca") && isIP(host) > 0 ? checkServerIdentity(host, certificate) : undefined;
}
