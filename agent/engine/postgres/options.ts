/** The options of the PostgreSQL engine, which describe its server. */
import { join } from "node:path";
import type { Logger } from "pino";
import type { RunAs } from "../../os/account.ts";
import type { ServerDirectories } from "../space.ts";
import type { KnownKeys } from "../known-keys.ts";

/** How a data directory whose WAL has diverged may be rebuilt. */
export type RebuildOptions = { keepDirectory: string } & (
  | { kind: "rewind" }
  /** `command` is run by `/bin/sh -c` as the server's account. */
  | { kind: "clone"; command: string }
);

const MAX_NAME_LENGTH = 63;

/**
 * Returns the `application_name` for a session that is not the member's replication stream: the member's name, with
 * `purpose` as a suffix. The server would truncate a long name and so cut off the suffix, which is why the member's
 * name is shortened here. Without the suffix the session would count as the member's stream, and synchronous commits
 * would wait for a base backup.
 */
export function buildApplicationName(applicationName: string, purpose: string): string {
  return `${applicationName.slice(0, MAX_NAME_LENGTH - purpose.length - 1)}-${purpose}`;
}

export interface PostgresOptions {
  dataDirectory: string;
  /** Where the agent keeps its own state. The free space on that disk is monitored too. */
  stateDirectory?: string | undefined;
  /** The keys by which the members' servers are verified. */
  keys?: KnownKeys | undefined;
  /** Where rebuilds save WAL and configuration. It is set even if the host no longer permits rebuilds. */
  keepDirectory?: string;
  /** Where unarchived WAL is kept if it would otherwise be removed from `pg_wal`. */
  spoolDirectory?: string;
  /** Whether the backup tool can list the archive, which reveals more than `restore_command` can. */
  isArchiveListed?: boolean;
  /** The directory of the `postgres` executable. Wrappers such as `pg_ctl` are not used. */
  binDirectory: string;
  /** The directory of the server's Unix socket, over which the agent connects. */
  socketDirectory: string;
  /**
   * All socket directories of the server, including `socketDirectory`, as configured when the agent started. The
   * default is `socketDirectory` alone.
   */
  socketDirectories?: readonly string[];
  /** Where clients and replicas reach this server. `listen_addresses` stays the operator's own setting. */
  listenHost: string;
  port: number;
  /** A superuser role. */
  user: string;
  database: string;
  /** The role that replicas stream as. */
  replicationUser: string;
  /** A libpq password file that the server's account can read; null where none is needed. */
  passwordFile: string | null;
  /**
   * The member's name, under which its server streams from the upstream. A host that has replaced the member's old host
   * appends `streamTag`.
   */
  applicationName: string;
  streamTag?: string | undefined;
  /** The account that the server runs as when the agent runs as root; null for the agent's own. */
  runAs: RunAs | null;
  probeTimeoutMs: number;
  /** The server's stdout and stderr are appended to this file. */
  logFile: string;
  /**
   * The path of `postgresql.conf` if it is outside the data directory. If null or absent, the path from the server's
   * last start is used.
   */
  configFile?: string | null;
  /** Whether replication slots retain the WAL that other members still need. */
  memberSlots?: boolean;
  /** What happens to other consumers' replication slots on an old primary. */
  foreignSlots?: "keep" | "drop";
  /** How a diverged data directory may be rebuilt; null or absent to refuse that. */
  rebuild?: RebuildOptions | null;
  /**
   * A command that copies another server, run by `/bin/sh -c` as the server's account. If absent, `pg_basebackup` is
   * used.
   */
  cloneCommand?: string;
  /** The settings that `rex config` may change here even though they run code or name a path. */
  configAllow?: readonly string[] | undefined;
  log: Logger;
}

/** The kernel's limit for the path of a Unix socket. */
const SOCKET_PATH_BYTES = 107;

/** The path of the Unix socket over which the agent connects to the server. */
export function getSocketPath({ socketDirectory, port }: Pick<PostgresOptions, "socketDirectory" | "port">): string {
  return `${socketDirectory}/.s.PGSQL.${port}`;
}

/** Throws a RangeError that names the field, its value and the remedy. */
export function assertOptions(options: PostgresOptions): void {
  const socket = getSocketPath(options);
  if (Buffer.byteLength(socket) > SOCKET_PATH_BYTES) {
    throw new RangeError(
      `socketDirectory = "${options.socketDirectory}": ${socket} is longer than ${SOCKET_PATH_BYTES} bytes: use a shorter path`,
    );
  }
}

export function serverDirectories(dataDirectory: string): ServerDirectories {
  return { essential: [dataDirectory], others: [join(dataDirectory, "pg_wal")] };
}
