/**
 * The keys of `[connector]` for keeping sessions and for terminating TLS in the connector, and setup's notes about
 * them.
 */
import { readTlsIdentity } from "#shared/net/server-tls.ts";
import type { ConfigValues, ConfigTable } from "./config-text.ts";
import type { SetupOptions } from "./server.ts";
import { SetupError } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";

const FLAGS = {
  keepSessions: "--keep-sessions",
  clientTls: "--client-tls",
  tlsCert: "--tls-cert",
  tlsKey: "--tls-key",
  tlsNames: "--tls-name",
} as const;

/** Returns the first of `FLAGS` that was given on the command line. */
export function findSessionFlag(options: SetupOptions): string | undefined {
  return Object.entries(FLAGS).find(([name]) => options[name as keyof typeof FLAGS] !== undefined)?.[1];
}

/**
 * Returns the `[connector]` table with the command-line options in `FLAGS` applied. Throws a SetupError if they
 * conflict with the table or with each other.
 */
export function applySessionFlags(before: ConfigTable, options: SetupOptions): ConfigTable {
  const { keepSessions, clientTls, tlsCert, tlsKey, tlsNames } = options;
  const table = { ...before };
  if (keepSessions !== undefined) table["keep_sessions"] = true;
  if (typeof keepSessions === "string") table["password_file"] = keepSessions;
  if (keepSessions === true && !terminatesTls(table)) table["client_tls"] = "terminate";
  if (clientTls !== undefined) table["client_tls"] = clientTls;
  if (clientTls === "passthrough" || tlsCert === "none") {
    delete table["tls_cert_file"];
    delete table["tls_key_file"];
  }
  if (clientTls === "passthrough" || tlsNames === "none" || tlsKey !== undefined) delete table["tls_names"];
  if (tlsCert !== undefined && tlsKey !== undefined)
    Object.assign(table, { tls_cert_file: tlsCert, tls_key_file: tlsKey });
  if (tlsNames !== undefined && tlsNames !== "none") table["tls_names"] = tlsNames;
  const problem = findFlagConflict(table, options) ?? findCertificateProblem(options);
  if (problem !== null) throw new SetupError([problem]);
  return table;
}

function findFlagConflict(
  table: ConfigTable,
  { keepSessions, clientTls, tlsKey, tlsNames }: SetupOptions,
): string | null {
  const isKeeping = table["keep_sessions"] === true;
  if (clientTls !== undefined && terminatesTls(table) && !isKeeping) {
    return "--client-tls is for a connector that keeps sessions: give --keep-sessions, too";
  }
  if (clientTls === "passthrough" && isKeeping && table["password_file"] === undefined) {
    return "with --client-tls passthrough the connector needs the applications' passwords: give --keep-sessions FILE";
  }
  const hasNames = tlsNames !== undefined && tlsNames !== "none";
  if ((tlsKey !== undefined || hasNames) && !terminatesTls(table)) {
    const remedy = isKeeping || keepSessions !== undefined ? "--client-tls terminate" : "--keep-sessions";
    return `${hasNames ? "--tls-name" : "--tls-cert"} is for a connector that ends TLS: give ${remedy}, too`;
  }
  if (hasNames && table["tls_cert_file"] !== undefined) {
    return "--tls-name is for a certificate from the dataservice's CA, and this connector has yours: leave it out, or give --tls-cert none";
  }
  return null;
}

/** Returns why the given certificate and key cannot be used, or null. The agent would not start with such files. */
function findCertificateProblem({ tlsCert: cert, tlsKey: key }: SetupOptions): string | null {
  try {
    if (cert !== undefined && key !== undefined) readTlsIdentity({ cert, key });
    return null;
  } catch (error) {
    return (error as Error).message;
  }
}

function terminatesTls(table: ConfigTable | undefined): boolean {
  return table?.["client_tls"] !== undefined && table["client_tls"] !== "passthrough";
}

/** Explains what changes for clients if they will see a different certificate than before. */
export function clientTlsNotes(configured: ConfigValues | null, { tables }: ConfigValues): string[] {
  const [before, after] = [configured?.tables["connector"], tables["connector"]];
  if (terminatesTls(before) && !terminatesTls(after)) {
    return ["TLS will end in the server: clients that verify need its CA again, and a switch cuts encrypted sessions."];
  }
  const file = after?.["tls_cert_file"];
  if (!terminatesTls(after) || (terminatesTls(before) && before?.["tls_cert_file"] === file)) return [];
  const authority = file === undefined ? "the dataservice's CA: `rex router ca` prints it" : `the CA of ${file}`;
  return [
    "TLS will end in the connector: clients see its certificate, not the server's.",
    `Clients that verify it (verify-ca, verify-full, VERIFY_IDENTITY) fail until they trust ${authority}.`,
    "Client certificates do not reach the server, and clients that require channel binding need password_file.",
  ];
}

/**
 * Advises the operator to let the connector terminate TLS. This is needed after `--keep-sessions FILE`, which, unlike
 * `--keep-sessions` alone, does not turn that on.
 */
export function clientTlsAdvice({ keepSessions, clientTls }: SetupOptions, { tables }: ConfigValues): Task[] {
  if (typeof keepSessions !== "string" || clientTls !== undefined || terminatesTls(tables["connector"])) return [];
  const why = "a switch cuts sessions that their clients encrypt, as most drivers do: let TLS end in the connector";
  return [{ why, lines: ["rex agent setup --client-tls terminate"], isAdvice: true }];
}
