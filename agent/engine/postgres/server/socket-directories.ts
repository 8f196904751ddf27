/**
 * The directories of the server's Unix sockets, both the operator's and the agent's. They are usually in `/run`, which
 * is empty after a reboot, so the agent recreates them the way Debian's package does.
 */
import { chmodSync, existsSync, lchownSync, mkdirSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { buildServerCommand } from "../host/programs.ts";
import { operatorArguments, operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { isSameDirectory } from "../files/packaging.ts";
import { runSync } from "../../../os/programs.ts";

const COMMAND_TIMEOUT_MS = 5_000;
/** Every local account may connect. Only the server's group may create files. */
const SHARED_MODE = 0o2775;
const PRIVATE_MODE = 0o700;
const STATISTICS_MODE = 0o750;
/** Debian's package creates this directory again at every start. */
const PACKAGE_DIRECTORY = /^(?:\/var)?\/run\/postgresql$/;

type ServerPaths = Pick<PostgresOptions, "dataDirectory" | "binDirectory" | "socketDirectory" | "configFile">;

/** All socket directories of the server. A name that begins with `@` is an abstract socket. */
export function socketDirectories(server: ServerPaths): string[] {
  const own = (operatorSetting(server, "unix_socket_directories") ?? readDefaultDirectories(server))
    .split(",")
    .map((each) => each.trim().replace(/^"(.*)"$/, "$1"))
    .filter((each) => each !== "");
  const { socketDirectory } = server;
  const hasAgentDirectory = own.some((each) => each === socketDirectory || isSameDirectory(each, socketDirectory));
  return hasAgentDirectory ? own : [...own, socketDirectory];
}

/**
 * Returns the server's compiled-in default, or an empty string if `postgres -C` fails. The program runs as the owner of
 * the data directory.
 */
function readDefaultDirectories(server: ServerPaths): string {
  const { dataDirectory, binDirectory } = server;
  const args = ["-C", "unix_socket_directories", "-D", dataDirectory, ...operatorArguments(server)];
  try {
    const { uid, gid } = statSync(dataDirectory);
    const runAs = process.getuid?.() === uid ? null : { uid, gid };
    const command = buildServerCommand({ dataDirectory, runAs }, join(binDirectory, "postgres"), args);
    const { status, stdout } = runSync(command, { cwd: dataDirectory, timeoutMs: COMMAND_TIMEOUT_MS });
    return status === 0 ? stdout : "";
  } catch {
    return "";
  }
}

/** Returns the arguments that make the server listen in all of its socket directories. */
export function listeningArguments(options: PostgresOptions): string[] {
  const args = getDirectories(options).map((each) => (/[,\s]/.test(each) ? `"${each}"` : each));
  return ["-c", `unix_socket_directories=${args.join(", ")}`];
}

/**
 * Creates the socket directories that are missing, and the `stats_temp_directory` of older servers. Throws the system's
 * error.
 */
export function makeRunDirectories(options: PostgresOptions): void {
  const { socketDirectory } = options;
  const modes = new Map<string, number>();
  for (const directory of getDirectories(options).filter((each) => !each.startsWith("@"))) {
    if (!modes.has(dirname(directory))) modes.set(dirname(directory), SHARED_MODE);
    // The lease firewall cannot close a Unix socket, so only the server's account may enter the agent's own directory.
    modes.set(
      directory,
      directory === socketDirectory && !PACKAGE_DIRECTORY.test(directory) ? PRIVATE_MODE : SHARED_MODE,
    );
  }
  const statistics = operatorSetting(options, "stats_temp_directory") ?? "";
  if (statistics.startsWith("/")) modes.set(statistics, STATISTICS_MODE);
  for (const [directory, mode] of modes) if (!existsSync(directory)) makeDirectory(options, directory, mode);
}

/**
 * The directory is created under the server's account, so that the server's configuration cannot make root create
 * arbitrary directories. Root creates only those that the agent's own configuration names, and the package's directory
 * in `/run`.
 */
function makeDirectory(options: PostgresOptions, directory: string, mode: number): void {
  const command = buildServerCommand(options, "/bin/mkdir", ["-m", mode.toString(8), "--", directory]);
  const { status, stderr } = runSync(command, { cwd: "/", timeoutMs: COMMAND_TIMEOUT_MS });
  if (status === 0) return;
  const { socketDirectory, dataDirectory } = options;
  const isNamed = [socketDirectory, dirname(socketDirectory)].includes(directory);
  if (options.runAs === null || !(isNamed || PACKAGE_DIRECTORY.test(directory))) throw new Error(stderr.trim());
  mkdirSync(directory);
  const { uid, gid } = statSync(dataDirectory);
  lchownSync(directory, uid, gid);
  // The mode is set separately from mkdir, because the agent's umask would reduce it.
  chmodSync(directory, mode);
}

function getDirectories({
  socketDirectory,
  socketDirectories: all = [socketDirectory],
}: PostgresOptions): readonly string[] {
  return all;
}
