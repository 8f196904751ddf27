/** What the MariaDB engine must know about its server. */
import { join } from "node:path";
import type { Logger } from "pino";
import type { RunAs } from "../../os/account.ts";

export interface BinlogOptions {
  dataDirectory: string;
  /** Where the agent keeps its own state: the room on that disk is watched as well. */
  stateDirectory?: string | undefined;
  /** Where `mariadbd` itself is located. Its wrappers (`mariadbd-safe`) are not used. */
  binDirectory: string;
  /** The directory of the server's Unix socket, over which the agent connects. */
  socketDirectory: string;
  /** By default `USUAL_SOCKET`. */
  socketName?: string | undefined;
  /** Where clients and replicas reach this server. */
  listenHost: string;
  port: number;
  /** The agent's account on this server. */
  user: string;
  /** The account that replicas stream as, on every member. */
  replicationUser: string;
  /** An option file with a group for each account; null where none has a password. */
  passwordFile: string | null;
  /** The member's name. */
  applicationName: string;
  /** See `streamNameOf`. */
  streamTag?: string | undefined;
  /** The account that the server runs as when the agent runs as root; null for the agent's own. */
  runAs: RunAs | null;
  probeTimeoutMs: number;
  /** The server's stdout and stderr are appended to this file. */
  logFile: string;
  /** The server writes to the journal instead. */
  isJournal?: boolean;
  /** The server's option file, if it does not read the usual ones. */
  configFile: string | null;
  /** How a data directory may be rebuilt whose log has diverged; null to refuse that. */
  rebuild: RebuildOptions | null;
  /** How `provision` copies, which needs no permission; by default as `rebuild`. */
  provision?: RebuildOptions;
  /** What `rex config` may set here although it runs code or names a path. */
  configAllow?: readonly string[] | undefined;
  log: Logger;
}

export interface RebuildOptions {
  /** Copies the primary to $INTERREX_TARGET_DIRECTORY; run by `/bin/sh -c` as the server's account. Empty for the engine's own way. */
  command: string;
  /** Where logs that are outside the data directory are kept. */
  keepDirectory: string;
}

/** The name that Debian's and Ubuntu's packages use. */
export const USUAL_SOCKET = "mysqld.sock";

/** The agent starts the server with the same one. */
export function socketPathOf(place: Pick<BinlogOptions, "socketDirectory" | "socketName">): string {
  return join(place.socketDirectory, place.socketName ?? USUAL_SOCKET);
}

/** The kernel's limit for the path of a Unix socket. */
const SOCKET_PATH_BYTES = 107;

/** Throws a RangeError that names the field, its value and the remedy. */
export function assertOptions(options: BinlogOptions): void {
  const socket = socketPathOf(options);
  if (Buffer.byteLength(socket) <= SOCKET_PATH_BYTES) return;
  throw new RangeError(
    `socketDirectory = "${options.socketDirectory}": ${socket} is longer than ${SOCKET_PATH_BYTES} bytes: use a shorter path`,
  );
}
