/** What the MariaDB and MySQL engines must know about their server. */
import { join } from "node:path";
import type { Logger } from "pino";
import type { RunAs } from "../../os/account.ts";
import type { KnownKeys } from "../known-keys.ts";

export interface BinlogOptions {
  dataDirectory: string;
  /** Where the agent keeps its own state. The free space on that disk is watched too. */
  stateDirectory?: string | undefined;
  /** The keys by which the members' servers are verified. */
  keys?: KnownKeys | undefined;
  /** The directory of `mariadbd` or `mysqld` itself. Wrappers such as `mariadbd-safe` are not used. */
  binDirectory: string;
  /** The directory of the server's Unix socket, over which the agent connects. */
  socketDirectory: string;
  /** Defaults to `DEFAULT_SOCKET_NAME`. */
  socketName?: string | undefined;
  /** Where clients and replicas reach this server. */
  listenHost: string;
  port: number;
  /** The agent's account on this server. */
  user: string;
  /** The account that replicas stream as, on every member. */
  replicationUser: string;
  /** An option file with a group for each account; null if no account has a password. */
  passwordFile: string | null;
  /** The member's name. */
  applicationName: string;
  /** Distinguishes this host's replication account from that of the host which it replaced. See `buildStreamName`. */
  streamTag?: string | undefined;
  /** The account that the server runs as when the agent runs as root; null for the agent's own. */
  runAs: RunAs | null;
  probeTimeoutMs: number;
  /** The server's stdout and stderr are appended to this file. */
  logFile: string;
  /** Whether the server's output goes to the systemd journal instead of `logFile`. */
  isJournal?: boolean;
  /** The server's `--defaults-file`; null if it reads the default option files. */
  configFile: string | null;
  /** How to rebuild a data directory whose log has diverged; null if that is not allowed. */
  rebuild: RebuildOptions | null;
  /**
   * How the `provision` command copies a server. Unlike a rebuild, that command is always allowed. Defaults to
   * `rebuild`.
   */
  provision?: RebuildOptions;
  /** The settings that `rex config` may change on this host although they run code or name a path. */
  configAllow?: readonly string[] | undefined;
  log: Logger;
}

export interface RebuildOptions {
  /**
   * A command that copies the primary to $INTERREX_TARGET_DIRECTORY, run by `/bin/sh -c` as the server's account. If
   * empty, the engine's own copy method is used.
   */
  command: string;
  /** Where a rebuild saves the old binary log, if that is outside the data directory. */
  keepDirectory: string;
}

/** The name that Debian's and Ubuntu's packages use. */
export const DEFAULT_SOCKET_NAME = "mysqld.sock";

/** The agent both connects to this socket and passes it to the server at each start. */
export function getSocketPath(location: Pick<BinlogOptions, "socketDirectory" | "socketName">): string {
  return join(location.socketDirectory, location.socketName ?? DEFAULT_SOCKET_NAME);
}

/** The kernel's limit for the path of a Unix socket. */
const SOCKET_PATH_BYTES = 107;

/** Throws a RangeError that names the field, its value and the remedy. */
export function assertOptions(options: BinlogOptions): void {
  const socket = getSocketPath(options);
  if (Buffer.byteLength(socket) <= SOCKET_PATH_BYTES) return;
  throw new RangeError(
    `socketDirectory = "${options.socketDirectory}": ${socket} is longer than ${SOCKET_PATH_BYTES} bytes: use a shorter path`,
  );
}
