/**
 * Runs the server and its tools as the server's account, with that account's groups, home and environment. They inherit
 * nothing else from the agent, such as tokens and passwords.
 */
import { existsSync } from "node:fs";
import { type Command, runSync, runForOutput } from "./programs.ts";
import { ENVIRONMENT_CARRIER } from "./processes.ts";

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
  defaultEnv: Record<string, string>;
  /** Variables from a file that the server's account can write. They are only applied in a process of that account. */
  fileEnv: Record<string, string>;
  /** These variables override all others. */
  forcedEnv: Record<string, string>;
}

const LOOKUP_TIMEOUT_MS = 5_000;
const INHERITED_VARIABLES = ["PATH", "LANG", "LC_ALL", "LC_CTYPE", "TZ", "LD_LIBRARY_PATH"];
const ACCOUNT_VARIABLES = ["HOME", "USER", "LOGNAME"];
/**
 * `setpriv` is part of util-linux, like `flock`. It is named by its full path, because the server's environment may set
 * its own PATH.
 */
const SETPRIV = ["/usr/bin/setpriv", "/bin/setpriv"].find((path) => existsSync(path)) ?? "setpriv";

const APPLY_ENVIRONMENT_SCRIPT = `eval "$${ENVIRONMENT_CARRIER}"; unset ${ENVIRONMENT_CARRIER}; exec "$@"`;

/** Looks up an account by name. Throws if there is none. */
export function lookUpAccount(name: string): Required<RunAs> {
  const { status, stdout: entry } = runSync(
    { file: "getent", args: ["passwd", "--", name] },
    { timeoutMs: LOOKUP_TIMEOUT_MS },
  );
  if (status !== 0) throw new Error(`getent finds no account '${name}'`);
  const [canonicalName = name, , uid, gid, , home = "/"] = entry.trimEnd().split(":");
  return { uid: Number(uid), gid: Number(gid), name: canonicalName, home };
}

/**
 * Builds the command that runs a program as the account. The process changes its account and then execs the program, so
 * the pid stays the same. `fileEnv` is only applied after the change, so that whoever can write that file cannot load
 * code into a root process.
 */
export function commandAs(
  runAs: RunAs | null,
  { path, args, defaultEnv, fileEnv, forcedEnv }: AccountCommand,
): Command & { env: Record<string, string> } {
  const env = { ...buildBaseEnvironment(runAs), ...defaultEnv };
  const uid = process.getuid?.();
  // `setpriv` is skipped if this process is not root and already has the account. Only root may change accounts, even
  // to the same one.
  if (runAs === null || (uid !== 0 && uid === runAs.uid)) {
    const appliedFileEnv = uid === 0 ? {} : fileEnv;
    return { file: path, args: [...args], env: { ...env, ...appliedFileEnv, ...forcedEnv } };
  }
  const exports = Object.entries(fileEnv)
    .filter(([name]) => !(name in forcedEnv))
    .map(([name, value]) => `export ${name}='${value.replaceAll("'", `'\\''`)}'`);
  const account = [`--reuid=${runAs.uid}`, `--regid=${runAs.gid}`, "--init-groups"];
  return {
    file: SETPRIV,
    args: [...account, "--", "/bin/sh", "-c", APPLY_ENVIRONMENT_SCRIPT, "sh", path, ...args],
    env: { ...env, ...forcedEnv, [ENVIRONMENT_CARRIER]: exports.join("\n") },
  };
}

/** Returns the variables that are inherited from the agent, and those that describe the account. */
function buildBaseEnvironment(runAs: RunAs | null): Record<string, string> {
  // The agent's HOME is not passed on to another account. That account could not read the directory, and libpq would
  // then give up TLS.
  const names = runAs === null ? [...INHERITED_VARIABLES, ...ACCOUNT_VARIABLES] : INHERITED_VARIABLES;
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
export async function lookUpAccountName(uid: number): Promise<string> {
  try {
    return (await runForOutput({ file: "id", args: ["-un", String(uid)] }, { timeoutMs: LOOKUP_TIMEOUT_MS })).trim();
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
    account = lookUpAccount(CONNECTOR_ACCOUNT);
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
