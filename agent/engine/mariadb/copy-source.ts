/** Makes copies of this host's server for other hosts: `mariadb-backup` reads the server's files, so it must run here. */
import { accessSync, constants } from "node:fs";
import { userInfo } from "node:os";
import { delimiter, join } from "node:path";
import { PassThrough, type Writable } from "node:stream";
import { finished } from "node:stream/promises";
import { type AccountCommand, commandAs } from "../../os/account.ts";
import { Deadline } from "../../os/deadline.ts";
import { run, type ProgramResult } from "../../os/programs.ts";
import { type ConnectionTarget, withConnection } from "../binlog/connection/connection.ts";
import { readLiteralPassword, readAccountOptions, readPassword } from "../binlog/connection/option-file.ts";
import { selectTlsOptions } from "../binlog/connection/tls.ts";
import { type BinlogOptions, getSocketPath } from "../binlog/options.ts";
import { measureDirectory } from "../../os/files.ts";
import { CLONE_FAILED } from "../binlog/rebuild/rebuild.ts";
import { type Requirement, warning, passing } from "../requirements.ts";
import type { CopySource } from "../engine.ts";
import { Refusal } from "../refusal.ts";
import { describeDamage, describeBackupFailure, listBackupWarnings } from "./copy-output.ts";
import { NOT_COPIED } from "../restore.ts";
import { findCopyBlocker } from "../binlog/local-session.ts";

const PROGRAMS = ["mariadb-backup", "mbstream"] as const;
const INSTALL = "install the package mariadb-backup (on Red Hat: MariaDB-backup)";
export const NO_PASSWORD = {
  found: "has no password, which hosts need to authenticate for a clone",
  remedy: "give it one, and write that to server.password_file on each host; or set server.clone_command",
};
const LOGIN_TIMEOUT_MS = 3_000;

type ProgramLocation = Pick<BinlogOptions, "binDirectory" | "applicationName">;

function find({ binDirectory }: ProgramLocation, name: string): string | undefined {
  const directories = [binDirectory, ...(process.env["PATH"] ?? "/usr/bin").split(delimiter)];
  return directories.map((directory) => join(directory, name)).find(isProgram);
}

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return path.startsWith("/");
  } catch {
    return false;
  }
}

/** Returns the path of a program, from the server's bin directory or from PATH. Throws a Refusal if it is missing. */
export function findBackupProgram(location: ProgramLocation, name: (typeof PROGRAMS)[number]): string {
  const path = find(location, name);
  if (path === undefined)
    throw new Refusal(CLONE_FAILED, `${name} is missing on '${location.applicationName}': ${INSTALL}`);
  return path;
}

export const COPY_REQUIREMENT: Requirement<{ options: BinlogOptions }> = {
  code: "copies",
  must: "Without a `clone_command`, the host has `mariadb-backup` and the password of the replication account.",
  evaluate: ({ options, options: { provision, passwordFile, replicationUser } }) => {
    if (provision?.command !== "") return [];
    const missing = PROGRAMS.find((program) => find(options, program) === undefined);
    if (missing) return warning(`${missing} is missing, so this host can neither give nor take a copy`, INSTALL);
    if (readPassword(passwordFile, replicationUser) !== "") return passing("by mariadb-backup, over the peer channel");
    return warning(`${replicationUser} ${NO_PASSWORD.found}`, NO_PASSWORD.remedy);
  },
};

/**
 * Provides copies of this server, made with `mariadb-backup`. A host that asks for one must prove that it knows the
 * replication account's password. Spec: PEER-5
 */
export function mariadbCopySource(options: BinlogOptions): CopySource {
  const { passwordFile, replicationUser, listenHost: host, port, dataDirectory, log } = options;
  const tls = () => selectTlsOptions(readAccountOptions(passwordFile, replicationUser));
  return {
    findBlocker: () => findCopyBlocker(options, "mariadb"),
    password: () => findAcceptedPassword(passwordFile, { at: { host, port }, user: replicationUser, tls }),
    prepare: async () => {
      findBackupProgram(options, "mariadb-backup");
      return measureDirectory(dataDirectory, NOT_COPIED);
    },
    write: async (requester, into, signal) => {
      log.info({ asker: requester }, "sending a copy of the server");
      try {
        const warnings = await backUp(options, into, signal);
        log.info({ asker: requester, warnings }, "the copy was sent");
        return warnings;
      } catch (error) {
        const why = signal.aborted
          ? "the requesting agent has disconnected, or has stopped reading"
          : (error as Error).message;
        log.warn({ asker: requester, why }, "the copy was not sent whole");
        throw error;
      }
    },
  };
}

/**
 * Returns the account's password. If `readPassword` and `readLiteralPassword` read different ones from the file, a test
 * login decides which is right.
 */
async function findAcceptedPassword(file: string | null, target: Omit<ConnectionTarget, "password">): Promise<string> {
  const [usual, literal] = [readPassword(file, target.user), readLiteralPassword(file, target.user)];
  if (literal === usual || literal === "") return usual;
  return withConnection({ ...target, password: () => usual, otherPassword: () => literal }, async (connection) => {
    await connection.query("DO 0", LOGIN_TIMEOUT_MS);
    return connection.password;
  });
}

interface BackupLogin {
  user: string;
  password: string;
}

/**
 * Returns the logins for `mariadb-backup`, in the order in which to try them.
 *
 * The program runs as the server's OS user, because it loads code that the server's files name. So it cannot use the
 * agent's database account if that is authenticated by `unix_socket`. It then uses the database account named after the
 * server's OS user, which MariaDB provides.
 */
export async function listBackupLogins(options: BinlogOptions): Promise<BackupLogin[]> {
  const { user, passwordFile, runAs } = options;
  const password = await findAcceptedPassword(passwordFile, { at: { socketPath: getSocketPath(options) }, user });
  const agentLogin = { user, password };
  if (runAs?.name === undefined || user !== userInfo().username) return [agentLogin];
  const serverLogin = { user: runAs.name, password: readPassword(passwordFile, runAs.name) };
  return password === "" ? [serverLogin, agentLogin] : [agentLogin, serverLogin];
}

/**
 * Streams a backup of this server to `into`, and returns the tool's warnings. After a failure it tries the next login,
 * unless data was already sent.
 */
async function backUp(options: BinlogOptions, into: Writable, signal: AbortSignal): Promise<string[]> {
  const failures: string[] = [];
  let hasBegun = false;
  const stdout = new PassThrough().once("data", () => (hasBegun = true));
  stdout.pipe(into, { end: false });
  for (const login of await listBackupLogins(options)) {
    signal.throwIfAborted();
    const end = await runBackup(options, login, { stdout, signal });
    if (end.ok && describeDamage(end) === null)
      return finished(stdout.end(), { signal }).then(() => listBackupWarnings(end));
    failures.push(`mariadb-backup as ${login.user}: ${describeBackupFailure(end)}`);
    if (hasBegun) break;
  }
  stdout.unpipe(into);
  throw new Error(failures.join("; "));
}

/**
 * Builds the `mariadb-backup` command that copies this host's server. `output` is the option that sets the destination.
 */
export function buildBackupCommand(
  options: BinlogOptions,
  { user, password }: BackupLogin,
  output: string,
): AccountCommand {
  const { configFile, dataDirectory } = options;
  const path = findBackupProgram(options, "mariadb-backup");
  const args = [
    ...(configFile === null ? [] : [`--defaults-file=${configFile}`]),
    "--backup",
    output,
    `--datadir=${dataDirectory}`,
    "--host=localhost",
    `--socket=${getSocketPath(options)}`,
    `--user=${user}`,
  ];
  // The password goes in the environment, because every account on the host can read a process's arguments.
  const forcedEnv = { LC_ALL: "C", ...(password !== "" && { MYSQL_PWD: password }) };
  return { path, args, defaultEnv: {}, fileEnv: {}, forcedEnv };
}

function runBackup(
  options: BinlogOptions,
  login: BackupLogin,
  { stdout, signal }: { stdout: Writable; signal: AbortSignal },
): Promise<ProgramResult> {
  const call = buildBackupCommand(options, login, "--stream=mbstream");
  const command = () => commandAs(options.runAs, call);
  // The requesting agent enforces the timeout, and closes the connection when it expires.
  return run({ command, workingDirectory: "/", stdout, signal, deadline: new Deadline(Number.POSITIVE_INFINITY) });
}
