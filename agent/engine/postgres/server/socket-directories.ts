/**
 * The directories of the server's Unix sockets, both the operator's and the agent's. They are usually in `/run`, which
 * is empty after a reboot, so the agent recreates them the way Debian's package does.
 */
import { chmodSync, existsSync, lchownSync, mkdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { commandOf } from "../host/programs.ts";
import { operatorArguments, operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { isSameDirectory } from "../files/packaging.ts";
import { runSync } from "../../../os/programs.ts";

const QUESTION_MS = 5_000;
/** Every local account may connect. Only the server's group may create files. */
const SHARED = 0o2775;
const PRIVATE = 0o700;
const STATISTICS = 0o750;
/** Debian's package creates this directory again at every start. */
const PACKAGES = /^(?:\/var)?\/run\/postgresql$/;

type Server = Pick<PostgresOptions, "dataDirectory" | "binDirectory" | "socketDirectory" | "configFile">;

/** All socket directories of the server. A name that begins with `@` is an abstract socket. */
export function socketDirectories(server: Server): string[] {
  const own = (operatorSetting(server, "unix_socket_directories") ?? byDefault(server))
    .split(",")
    .map((each) => each.trim().replace(/^"(.*)"$/, "$1"))
    .filter((each) => each !== "");
  const { socketDirectory } = server;
  const hasAgents = own.some((each) => each === socketDirectory || isSameDirectory(each, socketDirectory));
  return hasAgents ? own : [...own, socketDirectory];
}

/**
 * Returns the server's compiled-in default, or an empty string if `postgres -C` fails. The program runs as the owner of
 * the data directory.
 */
function byDefault(server: Server): string {
  const { dataDirectory, binDirectory } = server;
  const words = ["-C", "unix_socket_directories", "-D", dataDirectory, ...operatorArguments(server)];
  try {
    const { uid, gid } = statSync(dataDirectory);
    const runAs = process.getuid?.() === uid ? null : { uid, gid };
    const command = commandOf({ dataDirectory, runAs }, join(binDirectory, "postgres"), words);
    const { status, stdout } = runSync(command, { cwd: dataDirectory, timeoutMs: QUESTION_MS });
    return status === 0 ? stdout : "";
  } catch {
    return "";
  }
}

/** Returns the arguments that make the server listen in all of its socket directories. */
export function listeningArguments(options: PostgresOptions): string[] {
  const words = directoriesOf(options).map((each) => (/[,\s]/.test(each) ? `"${each}"` : each));
  return ["-c", `unix_socket_directories=${words.join(", ")}`];
}

/**
 * Creates the socket directories that are missing, and the `stats_temp_directory` of older servers. Throws the system's
 * error.
 */
export function makeRunDirectories(options: PostgresOptions): void {
  const { socketDirectory } = options;
  const modes = new Map<string, number>();
  for (const directory of directoriesOf(options).filter((each) => !each.startsWith("@"))) {
    if (!modes.has(dirname(directory))) modes.set(dirname(directory), SHARED);
    // The agent's own directory admits only the server's account, as the lease firewall requires.
    modes.set(directory, directory === socketDirectory && !PACKAGES.test(directory) ? PRIVATE : SHARED);
  }
  const statistics = operatorSetting(options, "stats_temp_directory") ?? "";
  if (statistics.startsWith("/")) modes.set(statistics, STATISTICS);
  for (const [directory, mode] of modes) if (!existsSync(directory)) makeDirectory(options, directory, mode);
}

/**
 * The directory is created under the server's account, so that the server's configuration cannot make root create
 * arbitrary directories. Root creates only those that the agent's own configuration names, and the package's directory
 * in `/run`.
 */
function makeDirectory(options: PostgresOptions, directory: string, mode: number): void {
  const command = commandOf(options, "/bin/mkdir", ["-m", mode.toString(8), "--", directory]);
  const { status, stderr } = runSync(command, { cwd: "/", timeoutMs: QUESTION_MS });
  if (status === 0) return;
  const { socketDirectory, dataDirectory } = options;
  const isNamed = [socketDirectory, dirname(socketDirectory)].includes(directory);
  if (options.runAs === null || !(isNamed || PACKAGES.test(directory))) throw new Error(stderr.trim());
  mkdirSync(directory);
  const { uid, gid } = statSync(dataDirectory);
  lchownSync(directory, uid, gid);
  // The mode is set separately from mkdir, because the agent's umask would reduce it.
  chmodSync(directory, mode);
}

function directoriesOf({
  socketDirectory,
  socketDirectories: all = [socketDirectory],
}: PostgresOptions): readonly string[] {
  return all;
}
