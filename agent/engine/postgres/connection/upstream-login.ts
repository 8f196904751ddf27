/**
 * How this server logs in to the other members' servers: with the parameters of the `primary_conninfo` that its
 * operator wrote.
 *
 * That setting is empty on a primary, so the parameters are saved in a file that only the server's account can read.
 * They are not saved in a custom setting, because any session could read that.
 */
import { basename, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { parseConninfo, renderConninfo, type ConninfoParams } from "./conninfo-params.ts";
import { writeDurably } from "../../../os/files.ts";
import { getErrorCode } from "./connection.ts";
import type { PostgresOptions } from "../options.ts";
import { findPassword, checkPasswordFile } from "../files/password-file.ts";

/** Both names end in `.conf`, so a rebuild preserves them as configuration files. */
export const UPSTREAM_PARAMS_FILE = "interrex.upstream.conf";
export const PASSWORDS_FILE = "interrex.passwords.conf";

/** Parameters that apply to only one upstream, or that the agent sets itself. */
export const PER_UPSTREAM_PARAMS = [
  "host",
  "hostaddr",
  "port",
  "target_session_attrs",
  "load_balance_hosts",
  "application_name",
];

export type StreamIdentity = Pick<
  PostgresOptions,
  "dataDirectory" | "replicationUser" | "passwordFile" | "applicationName" | "streamTag" | "runAs" | "keys"
>;

const INVALID_PASSWORD = "28P01";

/** For each data directory, the password from the operator's files that an upstream rejected at the last attempt. */
const refusedPasswords = new Map<string, string>();

interface UpstreamLogin {
  user: string;
  passwordFile: string | null;
  /**
   * A password to use instead of `passwordFile`. It is set if no password file has a line for this upstream, but the
   * password for the previous upstream is known. It is also set if the upstream rejected the password in the operator's
   * files, and the agent has saved another.
   */
  password: string | null;
  /** The operator's other parameters, such as TLS settings, timeouts and `options`. */
  others: ConninfoParams;
}

/** Saves the parameters of a connection string that an operator wrote. */
export function saveConninfoParams(dataDirectory: string, operatorParams: ConninfoParams): void {
  const params = new Map(operatorParams);
  const password = params.get("password");
  if (password !== undefined) {
    // The password goes into a file, because pg_rewind gets the parameters on its command line, which every account on
    // the host can read.
    params.delete("password");
    params.set("passfile", saveUpstreamPassword(dataDirectory, password));
  }
  writeIfChanged(join(dataDirectory, UPSTREAM_PARAMS_FILE), `${renderConninfo(params)}\n`);
}

export function readSavedConninfoParams(dataDirectory: string): ConninfoParams {
  return parseConninfo(readIfExists(join(dataDirectory, UPSTREAM_PARAMS_FILE)) ?? "");
}

/** Saves a password, valid for all hosts, in a libpq password file. Returns the file's path. */
export function saveUpstreamPassword(dataDirectory: string, password: string): string {
  const path = join(dataDirectory, PASSWORDS_FILE);
  writeIfChanged(path, `*:*:*:*:${password.replaceAll(/([\\:])/g, String.raw`\$1`)}\n`);
  return path;
}

function writeIfChanged(path: string, content: string): void {
  if (readIfExists(path) !== content) writeDurably(path, content);
}

/**
 * Returns the login that this member's server, and the agent on its behalf, uses for `upstream`, given the operator's
 * `params`. Spec: FOUND-10
 */
export function resolveUpstreamLogin(
  upstream: Endpoint,
  identity: StreamIdentity,
  params: ConninfoParams,
): UpstreamLogin {
  const user = params.get("user") ?? identity.replicationUser;
  const others = new Map(params);
  for (const name of [...PER_UPSTREAM_PARAMS, "user", "password", "passfile"]) others.delete(name);
  const { written, kept, login } = findPasswords(upstream, identity, params);
  const isStale =
    kept !== undefined && written !== undefined && written === refusedPasswords.get(identity.dataDirectory);
  return { user, ...(isStale ? { passwordFile: null, password: kept } : login), others };
}

/**
 * If the password in the operator's files differs from the one that the agent saved, tries it to find out which one is
 * valid. `logIn` must use `resolveUpstreamLogin`. Never rejects. Spec: FOUND-10
 */
export async function tryPassword(
  upstream: Endpoint,
  identity: StreamIdentity,
  logIn: () => Promise<unknown>,
): Promise<void> {
  const { dataDirectory } = identity;
  const { written, kept } = findPasswords(upstream, identity, readSavedConninfoParams(dataDirectory));
  if (written === undefined || kept === undefined || written === kept) return;
  refusedPasswords.delete(dataDirectory);
  try {
    await logIn();
    saveUpstreamPassword(dataDirectory, written);
  } catch (error) {
    if (getErrorCode(error) === INVALID_PASSWORD) refusedPasswords.set(dataDirectory, written);
  }
}

interface Passwords {
  /** The password in the operator's files, which is where a changed password would be written. */
  written: string | undefined;
  /** The password in the connection parameters, or the agent's saved copy of it. */
  kept: string | undefined;
  /** The login that uses `written` if there is one, and `kept` otherwise. */
  login: Pick<UpstreamLogin, "passwordFile" | "password">;
}

/**
 * Looks up the passwords that could work for `upstream`. If no file has a line for it, the line for the previous
 * upstream is used, because a role has the same password on all members.
 */
function findPasswords(upstream: Endpoint, identity: StreamIdentity, params: ConninfoParams): Passwords {
  const { passwordFile: configured, runAs } = identity;
  const user = params.get("user") ?? identity.replicationUser;
  const uid = runAs?.uid ?? process.getuid?.() ?? 0;
  const home = getServerHome(runAs);
  const named = params.get("passfile") ?? null;
  const copy = named !== null && basename(named) === PASSWORDS_FILE ? named : null;
  const own = copy === null ? named : null;
  const files = [configured, own, home && join(home, ".pgpass")].filter((path) => path !== null);
  const usable = files.filter((path) => checkPasswordFile(path, uid) === null);
  const lookUp = (path: string, { host, port }: Endpoint) =>
    findPasswordIfReadable(path, { host, port, database: "replication", user });
  const kept = params.get("password") ?? (copy === null ? undefined : lookUp(copy, upstream));
  const passwordFile = usable.find((path) => lookUp(path, upstream) !== undefined);
  if (passwordFile !== undefined)
    return { written: lookUp(passwordFile, upstream), kept, login: { passwordFile, password: null } };
  const last = { host: params.get("host") ?? "", port: Number(params.get("port") ?? 5432) };
  const written = usable.map((path) => lookUp(path, last)).find((found) => found !== undefined);
  const password = written ?? params.get("password") ?? null;
  return { written, kept, login: { passwordFile: password === null ? (copy ?? configured ?? own) : null, password } };
}

/**
 * Returns the home directory in which the server's libpq looks for passwords and certificates that no parameter names.
 */
export function getServerHome(runAs: PostgresOptions["runAs"]): string | null {
  return (runAs === null ? process.env["HOME"] : runAs.home) ?? null;
}

function findPasswordIfReadable(...query: Parameters<typeof findPassword>): string | undefined {
  try {
    return findPassword(...query);
  } catch {
    return undefined;
  }
}
