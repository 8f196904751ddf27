/** The TLS options with which a replica logs in to its primary. */
import { textOf, type Row, quoted } from "../connection/connection.ts";
import { VERIFY, type TlsOptions, verifies } from "../connection/tls.ts";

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
export function tlsClause(tls: TlsOptions | null): string {
  if (tls === null) return "";
  const places = PLACES.map(([option, word]) => `${word}=${quoted(tls.get(option) ?? "")}`);
  return [", master_ssl=1", `master_ssl_verify_server_cert=${verifies(tls) ? 1 : 0}`, ...places].join(", ");
}

/** How a replica logs in now; null without TLS. */
export function tlsOfReplica(slave: Row | undefined): TlsOptions | null {
  if (slave?.["Master_SSL_Allowed"] !== "Yes") return null;
  const places = PLACES.map(([option, , column]) => [option, textOf(slave[column])] as const);
  const verify = [VERIFY, slave["Master_SSL_Verify_Server_Cert"] === "Yes" ? "1" : ""] as const;
  return new Map([["ssl", "1"] as const, ...places, verify].filter(([, value]) => value !== ""));
}

/**
 * The same as lines of the file that names its account; none where a new replica logs in like that by itself. From MariaDB 11.4 on
 * that is with TLS, and the password proves the server. From MySQL 9.5 on it is with TLS, and nothing does.
 */
export function linesOfReplica(slave: Row | undefined, version: string): string[] {
  const tls = [...(tlsOfReplica(slave) ?? [])];
  const [since, usual] = version.includes("MariaDB") ? ["11.4", ["ssl", VERIFY]] : ["9.5", ["ssl"]];
  const isByDefault = version.localeCompare(since, "en", { numeric: true }) >= 0;
  if (isByDefault && tls.every(([option]) => usual.includes(option))) return [];
  return tls.map(([option, value]) => `${option} = ${value}`);
}
