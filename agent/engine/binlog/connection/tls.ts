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
export function selectTlsOptions(options: ReadonlyMap<string, string>): TlsOptions | null {
  const tlsOptions = [...options].filter(([name]) => name === "ssl" || name.startsWith("ssl-"));
  return tlsOptions.length === 0 ? null : new Map(tlsOptions);
}

export const VERIFY_SERVER_CERT = "ssl-verify-server-cert";

/** False if the operator has said whether or how to verify the servers. Spec: TLS-5 */
export function isVerifiedByAgent(tls: TlsOptions | null): boolean {
  return !["ssl-ca", "ssl-capath", VERIFY_SERVER_CERT].some((option) => tls?.has(option));
}

/** Whether the server's certificate must match the host that was called. */
export function verifiesServerCert(tls: TlsOptions): boolean {
  return /^(?:1|on|true)$/i.test(tls.get(VERIFY_SERVER_CERT) ?? "0");
}

/**
 * Builds the client library's TLS options for the agent's own connections. Throws the system's error if a file cannot
 * be read.
 */
export function clientTls(tls: TlsOptions, host: string): SslOptions {
  const readOptionFile = (option: string) => {
    const path = tls.get(option);
    return path === undefined ? undefined : readFileSync(path, "utf8");
  };
  const [ca, cert, key] = ["ssl-ca", "ssl-cert", "ssl-key"].map(readOptionFile);
  return {
    ...(ca !== undefined && { ca }),
    ...(cert !== undefined && { cert }),
    ...(key !== undefined && { key }),
    // As in MariaDB's own clients, a certificate is not verified if no CA is configured.
    rejectUnauthorized: ca !== undefined,
    verifyIdentity: verifiesServerCert(tls) && isIP(host) === 0,
  };
}

/**
 * Checks that the certificate matches `host` if that is an IP address, which the client library does not do. Returns
 * the error, or undefined.
 *
 * The check is skipped without a CA, because the name in a certificate then proves nothing. MariaDB 11.4 and later
 * generates a certificate that names no host, and replicas verify it through their password.
 */
export function checkIpCertificate(tls: TlsOptions, host: string, certificate: PeerCertificate): Error | undefined {
  return verifiesServerCert(tls) && tls.has("ssl-ca") && isIP(host) > 0
    ? checkServerIdentity(host, certificate)
    : undefined;
}

/** From 11.4 on, MariaDB proves with the password that a self-signed certificate is its own, and its replicas check that. */
export function verifiesByPassword(version: string): boolean {
  return (
    version.includes("MariaDB") && version.replace(/^5\.5\.5-/, "").localeCompare("11.4", "en", { numeric: true }) >= 0
  );
}
