/** The TLS options with which a replica logs in to its primary. */
import { columnText, type Row, quoteString } from "../connection/connection.ts";
import { VERIFY_SERVER_CERT, type TlsOptions, verifiesByPassword, verifiesServerCert } from "../connection/tls.ts";

/** Each client option, with its keyword in `CHANGE MASTER` and its column in `SHOW SLAVE STATUS`. */
const TLS_OPTION_NAMES = [
  ["ssl-ca", "master_ssl_ca", "Master_SSL_CA_File"],
  ["ssl-capath", "master_ssl_capath", "Master_SSL_CA_Path"],
  ["ssl-cert", "master_ssl_cert", "Master_SSL_Cert"],
  ["ssl-key", "master_ssl_key", "Master_SSL_Key"],
  ["ssl-cipher", "master_ssl_cipher", "Master_SSL_Cipher"],
  ["ssl-crl", "master_ssl_crl", "Master_SSL_Crl"],
  ["ssl-crlpath", "master_ssl_crlpath", "Master_SSL_Crlpath"],
] as const;

/** The file in the data directory by which a replica verifies its upstream, unless the operator names a CA. */
export const UPSTREAM_CA_FILE = "interrex.upstream-ca.pem";

/** Whether a replica's options name none of the operator's files. */
export function isChosenByAgent(tls: TlsOptions | null): boolean {
  return TLS_OPTION_NAMES.every(([option]) => tls?.get(option)?.endsWith(`/${UPSTREAM_CA_FILE}`) !== false);
}

/**
 * Returns the TLS options to append to a `CHANGE MASTER` statement. If the operator has configured none, the result is
 * empty, and the server keeps its current ones.
 */
export function tlsClause(tls: TlsOptions | null): string {
  if (tls === null) return "";
  const options = TLS_OPTION_NAMES.map(([option, keyword]) => `${keyword}=${quoteString(tls.get(option) ?? "")}`);
  return [", master_ssl=1", `master_ssl_verify_server_cert=${verifiesServerCert(tls) ? 1 : 0}`, ...options].join(", ");
}

/** Returns the TLS options that a replica currently uses, or null if it does not use TLS. */
export function parseReplicaTls(replica: Row | undefined): TlsOptions | null {
  if (replica?.["Master_SSL_Allowed"] !== "Yes") return null;
  const options = TLS_OPTION_NAMES.map(([option, , column]) => [option, columnText(replica[column])] as const);
  const verify = [VERIFY_SERVER_CERT, replica["Master_SSL_Verify_Server_Cert"] === "Yes" ? "1" : ""] as const;
  return new Map([["ssl", "1"] as const, ...options, verify].filter(([, value]) => value !== ""));
}

/**
 * Returns the operator's TLS options of a replica as lines for the password file. From 11.4 on, MariaDB verifies the server
 * by default, through the password.
 */
export function formatReplicaTlsLines(replica: Row | undefined, version: string): string[] {
  const tls = parseReplicaTls(replica);
  if (tls === null || (isChosenByAgent(tls) && (!verifiesServerCert(tls) || verifiesByPassword(version)))) return [];
  return [...tls].map(([option, value]) => `${option} = ${value}`);
}
