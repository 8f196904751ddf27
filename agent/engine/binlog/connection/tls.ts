/** TLS to other members' servers, in the words of MariaDB's clients, which an operator has written for the account. */
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import type { SslOptions } from "mysql2";
import { textOf, type Row, quoted } from "./connection.ts";

/** The options of an account that are about TLS. */
export type TlsWords = ReadonlyMap<string, string>;

/** Null where the operator has written nothing about TLS. */
export function tlsIn(options: ReadonlyMap<string, string>): TlsWords | null {
  const words = [...options].filter(([name]) => name === "ssl" || name.startsWith("ssl-"));
  return words.length === 0 ? null : new Map(words);
}

export const VERIFY = "ssl-verify-server-cert";

/** Whether a server must prove that it is the one that was called. */
export function verifies(tls: TlsWords): boolean {
  return /^(?:1|on|true)$/i.test(tls.get(VERIFY) ?? "0");
}

/** For the agent's own connections. Throws the system's error when a file cannot be read. */
export function clientTls(tls: TlsWords, host: string): SslOptions {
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

/** Why a certificate is not that of an address, which the client library does not look at; undefined if it is. */
export function strangerAt(tls: TlsWords, host: string, certificate: PeerCertificate): Error | undefined {
  return verifies(tls) && isIP(host) > 0 ? checkServerIdentity(host, certificate) : undefined;
}

/** Each option of a client, its word in `CHANGE MASTER`, and its column in `SHOW SLAVE STATUS`. */
const PLACES = [
  ["ssl-ca", "master_ssl_ca", "Master_SSL_CA_File"],
  ["ssl-capath", "master_ssl_capath", "Master_SSL_CA_Path"],
  ["ssl-cert", "master_ssl_cert", "Master_SSL_Cert"],
  ["ssl-key", "master_ssl_key", "Master_SSL_Key"],
  ["ssl-cipher", "master_ssl_cipher", "Master_SSL_Cipher"],
  ["ssl-crl", "master_ssl_crl", "Master_SSL_Crl"],
  ["ssl-crlpath", "master_ssl_crlpath", "Master_SSL_Crlpath"],
] as const;

/** To be added to a `CHANGE MASTER`. Where the operator has written nothing, the server keeps what it has. */
export function masterWords(tls: TlsWords | null): string {
  if (tls === null) return "";
  const places = PLACES.map(([option, word]) => `${word}=${quoted(tls.get(option) ?? "")}`);
  return [", master_ssl=1", `master_ssl_verify_server_cert=${verifies(tls) ? 1 : 0}`, ...places].join(", ");
}

/** How a replica logs in now; null without TLS. */
export function tlsOfReplica(slave: Row | undefined): TlsWords | null {
  if (slave?.["Master_SSL_Allowed"] !== "Yes") return null;
  const places = PLACES.map(([option, , column]) => [option, textOf(slave[column])] as const);
  const verify = [VERIFY, slave["Master_SSL_Verify_Server_Cert"] === "Yes" ? "1" : ""] as const;
  return new Map([["ssl", "1"] as const, ...places, verify].filter(([, value]) => value !== ""));
}

/** The same as lines of the file that names its account; none without TLS. */
export function linesOfReplica(slave: Row | undefined): string[] {
  return [...(tlsOfReplica(slave) ?? [])].map(([option, value]) => `${option} = ${value}`);
}
