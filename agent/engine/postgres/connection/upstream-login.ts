/**
 * How this server logs in to those of the other members: with the words of the `primary_conninfo` that its operator
 * wrote.
 *
 * On a primary that setting is empty, so the words are kept in a file that only the server's account may read. In a
 * setting with a name of its own, any session could see them.
 */
import { basename, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { parseConninfo, renderConninfo, type ConninfoParams } from "./conninfo-params.ts";
import { writeDurably } from "../../../os/files.ts";
import { codeOf } from "./connection.ts";
import type { PostgresOptions } from "../options.ts";
import { findPassword, whyIgnored } from "../files/password-file.ts";

/** Both endings count as configuration, which a rebuild carries over. */
export const WORDS = "interrex.upstream.conf";
export const PASSWORDS = "interrex.passwords.conf";

/** Parameters that are true of one upstream only, or that the agent sets itself. */
export const PLACE = ["host", "hostaddr", "port", "target_session_attrs", "load_balance_hosts", "application_name"];

export type StreamIdentity = Pick<
  PostgresOptions,
  "dataDirectory" | "replicationUser" | "passwordFile" | "applicationName" | "streamTag" | "runAs"
>;

const INVALID_PASSWORD = "28P01";

/** By data directory: the password from the operator's files that an upstream has refused at the last trial. */
const refusedPasswords = new Map<string, string>();

interface UpstreamLogin {
  user: string;
  passwordFile: string | null;
  /** Set where no file has a line for this upstream, but one has a line for the last upstream. */
  password: string | null;
  /** The operator's other words: TLS, time limits, options. */
  others: ConninfoParams;
}

/** Saves the words of a connection string that an operator wrote. */
export function saveConninfoParams(dataDirectory: string, operators: ConninfoParams): void {
  const words = new Map(operators);
  const password = words.get("password");
  if (password !== undefined) {
    // Not in the words, because pg_rewind gets them on its command line, which every account on the host may read.
    words.delete("password");
    words.set("passfile", keepPassword(dataDirectory, password));
  }
  writeIfOther(join(dataDirectory, WORDS), `${renderConninfo(words)}\n`);
}

export function savedConninfoParams(dataDirectory: string): ConninfoParams {
  return parseConninfo(readIfExists(join(dataDirectory, WORDS)) ?? "");
}

/** Saves a password for all servers in a file that libpq reads. Returns the file's path. */
export function keepPassword(dataDirectory: string, password: string): string {
  const path = join(dataDirectory, PASSWORDS);
  writeIfOther(path, `*:*:*:*:${password.replaceAll(/([\\:])/g, String.raw`\$1`)}\n`);
  return path;
}

function writeIfOther(path: string, content: string): void {
  if (readIfExists(path) !== content) writeDurably(path, content);
}

/**
 * How this member's server, and its agent on the server's behalf, log in to `upstream` with an operator's `words`.
 * Spec: FOUND-10
 */
export function loginTo(upstream: Endpoint, identity: StreamIdentity, words: ConninfoParams): UpstreamLogin {
  const user = words.get("user") ?? identity.replicationUser;
  const others = new Map(words);
  for (const name of [...PLACE, "user", "password", "passfile"]) others.delete(name);
  const { written, kept, login } = passparamsFor(upstream, identity, words);
  const isStale =
    kept !== undefined && written !== undefined && written === refusedPasswords.get(identity.dataDirectory);
  return { user, ...(isStale ? { passwordFile: null, password: kept } : login), others };
}

/**
 * Where the operator's files have another password than the agent has kept, finds out which one counts. `logIn` must use
 * `loginTo`. Never rejects.
 * Spec: FOUND-10
 */
export async function tryPassword(
  upstream: Endpoint,
  identity: StreamIdentity,
  logIn: () => Promise<unknown>,
): Promise<void> {
  const { dataDirectory } = identity;
  const { written, kept } = passparamsFor(upstream, identity, savedConninfoParams(dataDirectory));
  if (written === undefined || kept === undefined || written === kept) return;
  refusedPasswords.delete(dataDirectory);
  try {
    await logIn();
    keepPassword(dataDirectory, written);
  } catch (error) {
    if (codeOf(error) === INVALID_PASSWORD) refusedPasswords.set(dataDirectory, written);
  }
}

interface Passwords {
  /** In the operator's files, where a changed password is written. */
  written: string | undefined;
  /** In the words, or in the agent's copy of that word. */
  kept: string | undefined;
  /** With the first of the two that exists. */
  login: Pick<UpstreamLogin, "passwordFile" | "password">;
}

/** A role has the same password on all members, so the one for the last upstream is also right for the next. */
function passparamsFor(upstream: Endpoint, identity: StreamIdentity, words: ConninfoParams): Passwords {
  const { passwordFile: configured, runAs } = identity;
  const user = words.get("user") ?? identity.replicationUser;
  const uid = runAs?.uid ?? process.getuid?.() ?? 0;
  const home = homeOf(runAs);
  const named = words.get("passfile") ?? null;
  const copy = named !== null && basename(named) === PASSWORDS ? named : null;
  const own = copy === null ? named : null;
  const files = [configured, own, home && join(home, ".pgpass")].filter((path) => path !== null);
  const usable = files.filter((path) => whyIgnored(path, uid) === null);
  const look = (path: string, { host, port }: Endpoint) =>
    passwordIn(path, { host, port, database: "replication", user });
  const kept = words.get("password") ?? (copy === null ? undefined : look(copy, upstream));
  const passwordFile = usable.find((path) => look(path, upstream) !== undefined);
  if (passwordFile !== undefined)
    return { written: look(passwordFile, upstream), kept, login: { passwordFile, password: null } };
  const last = { host: words.get("host") ?? "", port: Number(words.get("port") ?? 5432) };
  const written = usable.map((path) => look(path, last)).find((found) => found !== undefined);
  const password = written ?? words.get("password") ?? null;
  return { written, kept, login: { passwordFile: password === null ? (copy ?? configured ?? own) : null, password } };
}

/** Where the server's own libpq looks for passwords and certificates that no word names. */
export function homeOf(runAs: PostgresOptions["runAs"]): string | null {
  return (runAs === null ? process.env["HOME"] : runAs.home) ?? null;
}

function passwordIn(...query: Parameters<typeof findPassword>): string | undefined {
  try {
    return findPassword(...query);
  } catch {
    return undefined;
  }
}
