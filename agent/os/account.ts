/**
 * Runs the server and its tools as the server's account, with that account's groups, home and environment. They inherit
 * nothing else from the agent, such as tokens and passwords.
 */
import { existsSync } from "node:fs";
import { type Command, runSync, outputOf } from "./programs.ts";
import { ENVIRONMENT } from "./processes.ts";

/** The account that the server runs as when the agent runs as root. */
export interface RunAs {
  uid: number;
  gid: number;
  name?: string;
  home?: string;
}

/** A program, its arguments, and the environment variables that it gets in addition to its account's. */
export interface AccountCommand {
  path: string;
  args: readonly string[];
  /** The engine's default variables. */
  usual: Record<string, string>;
  /** Variables from a file that the server's account can write. They are only applied in a process of that account. */
  given: Record<string, string>;
  /** These variables override all others. */
  own: Record<string, string>;
}

const LOOK_UP_MS = 5_000;
const INHERITED_VARIABLES = ["PATH", "LANG", "LC_ALL", "LC_CTYPE", "TZ", "LD_LIBRARY_PATH"];
const ACCOUNTS_VARIABLES = ["HOME", "USER", "LOGNAME"];
/**
 * `setpriv` is part of util-linux, like `flock`. It is named by its full path, because the server's environment may set
 * its own PATH.
 */
const SETPRIV = ["/usr/bin/setpriv", "/bin/setpriv"].find((path) => existsSync(path)) ?? "setpriv";

const TAKE_ENVIRONMENT = `eval "$${ENVIRONMENT}"; unset ${ENVIRONMENT}; exec "$@"`;

/** Looks up an account by name. Throws if there is none. */
export function accountNamed(name: string): Required<RunAs> {
  const { status, stdout: entry } = runSync(
    { file: "getent", args: ["passwd", "--", name] },
    { timeoutMs: LOOK_UP_MS },
  );
  if (status !== 0) throw new Error(`getent finds no account '${name}'`);
  const [own = name, , uid, gid, , home = "/"] = entry.trimEnd().split(":");
  return { uid: Number(uid), gid: Number(gid), name: own, home };
}

/**
 * Builds the command that runs a program as the account. The process changes its account and then execs the program, so
 * the pid stays the same. `fileEnv` is only applied after the change, so that whoever can write that file cannot load
 * code into a root process.
 */
export function commandAs(
  runAs: RunAs | null,
  { path, args, usual, given, own }: AccountCommand,
): Command & { env: Record<string, string> } {
  const env = { ...environmentOf(runAs), ...usual };
  const uid = process.getuid?.();
  // Only root may change its account, even to the one that it already has.
  if (runAs === null || (uid !== 0 && uid === runAs.uid)) {
    const taken = uid === 0 ? {} : given;
    return { file: path, args: [...args], env: { ...env, ...taken, ...own } };
  }
  const exports = Object.entries(given)
    .filter(([name]) => !(name in own))
    .map(([name, value]) => `export ${name}='${value.replaceAll("'", `'\\''`)}'`);
  const account = [`--reuid=${runAs.uid}`, `--regid=${runAs.gid}`, "--init-groups"];
  return {
    file: SETPRIV,
    args: [...account, "--", "/bin/sh", "-c", TAKE_ENVIRONMENT, "sh", path, ...args],
    env: { ...env, ...own, [ENVIRONMENT]: exports.join("\n") },
  };
}

/** Returns the variables that are inherited from the agent, and those that describe the account. */
function environmentOf(runAs: RunAs | null): Record<string, string> {
  // HOME is not passed on to another account. It could not read the agent's home, and libpq would give up TLS because
  // of that.
  const names = runAs === null ? [...INHERITED_VARIABLES, ...ACCOUNTS_VARIABLES] : INHERITED_VARIABLES;
  const inherited = names.flatMap((name) => {
    const value = process.env[name];
    return value === undefined ? [] : [[name, value] as const];
  });
  const { name, home } = runAs ?? {};
  return {
    ...Object.fromEntries(inherited),
    ...(home !== undefined && { HOME: home }),
    ...(name !== undefined && { USER: name, LOGNAME: name }),
  };
}

/** Returns the name of an account, or the uid as text if it has none. */
export async function accountName(uid: number): Promise<string> {
  try {
    return (await outputOf({ file: "id", args: ["-un", String(uid)] }, { timeoutMs: LOOK_UP_MS })).trim();
  } catch {
    return String(uid);
  }
}

/** Setup creates this account for connectors. */
export const CONNECTOR_ACCOUNT = "interrex";
const NOBODY = { uid: 65_534, gid: 65_534 };

/**
 * Permanently switches a root process to the connector account, or to `nobody` if that is missing. Returns why it
 * failed, or null.
 */
export function dropRoot(): string | null {
  if (process.getuid?.() !== 0) return null;
  let account: RunAs = NOBODY;
  try {
    account = accountNamed(CONNECTOR_ACCOUNT);
  } catch {
    // A host that was set up by hand may not have the account.
  }
  try {
    process.setgroups?.([]);
    process.setgid?.(account.gid);
    process.setuid?.(account.uid);
    return null;
  } catch (error) {
    return (error as Error).message;
  }
}
