/**
 * The agent's metadata file in the data directory: which dataservice the server belongs to, whom it follows, and where
 * its logs are. MariaDB stores its upstream too, but has no way to record that replication must stay stopped for now.
 */
import { dirname, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { isAbsent, writeDurably } from "../../../os/files.ts";
import type { ServerDirectories } from "../../space.ts";

export interface Metadata {
  /** The id in `interrex.service`, stored here because a dead server cannot be queried. */
  systemId: string | null;
  /** Whom the server follows when it starts; null after a freeze or a promotion. */
  upstream: Endpoint | null;
  /** How many replicas must acknowledge a commit when this server is the primary; 0 in an asynchronous dataservice. */
  awaited: number;
  /** Whether MariaDB's commits wait only after other sessions can read them, as agents before 0.8.0 need it. */
  showsCommits: boolean;
  /**
   * The accounts that could acknowledge commits before a member left the sync set. It is set while a waiting commit may
   * still count that member's acknowledgement, and is otherwise null.
   */
  countedWith: string[] | null;
  /** The index files of the binary log and the relay log, as the server reported them. */
  logIndex: string | null;
  relayIndex: string | null;
  /**
   * MySQL's `gtid_purged`: the GTIDs that the server has but its binary log does not, as after a copy. Empty on
   * MariaDB.
   */
  purged: string;
  /**
   * The result of comparing a MySQL replica's GTIDs with its primary's. See `GtidFindings` in
   * `../../mysql/comparison.ts`.
   */
  compared: { lacked: string; shared: string; unlogged: string };
  /**
   * The newest GTID of a MariaDB replica, if it was a local write from before the replica began to follow; otherwise
   * empty.
   */
  ownWrite: string;
  /**
   * A MariaDB replica's server id, and the sequence number at which its log ended when it began to follow. Whatever is
   * logged under that id later is a local write. A promotion removes it.
   */
  followedAt?: { server: number; sequence: number } | undefined;
  /** Whether the replica kept applying after its binary log had stopped, and has not begun to follow since. */
  hasLogGap: boolean;
  /** GTIDs that the server once had in this data directory (`../errant/history.ts`); empty if none are known. */
  hadGtids: string;
  /** Whether the server was seen to accept writes without logging them. */
  wroteUnlogged: boolean;
  /** Whether it did so because its binary log had stopped, and has not marked that in the log yet. */
  isStopUnmarked?: boolean;
  /** The sequence number up to which a MariaDB server also has the unlogged writes (`../../mariadb/unlogged.ts`). */
  completeUpTo?: number;
  /**
   * The replica's delay in seconds while it is suspended, from a failover until the server follows again; otherwise 0.
   */
  endedDelayS: number;
  /** Where the binary log of a MySQL primary ended before the last stop: the identity and size of its file, and all GTIDs. */
  logEnd?: { file: string; bytes: number; gtids: string };
  /** The original limits on dirty pages, by variable, while the agent has lowered them. */
  dirtyLimits?: Record<string, string> | undefined;
}

const FILE = "interrex.json";
const EMPTY_METADATA: Metadata = {
  systemId: null,
  upstream: null,
  awaited: 0,
  showsCommits: false,
  countedWith: null,
  logIndex: null,
  relayIndex: null,
  purged: "",
  compared: { lacked: "", shared: "", unlogged: "" },
  ownWrite: "",
  hasLogGap: false,
  hadGtids: "",
  wroteUnlogged: false,
  endedDelayS: 0,
};

/** The metadata of servers that are only watched, by data directory. */
const inMemory = new Map<string, Metadata>();

/** From now on this process neither reads nor writes the file, because somebody else manages the data directory. */
export function keepMetadataInMemory(dataDirectory: string): void {
  inMemory.set(dataDirectory, EMPTY_METADATA);
}

/** An unreadable file counts as missing. The coordinator then says whom to follow. */
export function readMetadata(dataDirectory: string): Metadata {
  const cached = inMemory.get(dataDirectory);
  if (cached) return cached;
  try {
    const stored = JSON.parse(readIfExists(join(dataDirectory, FILE)) ?? "{}") as Partial<Metadata>;
    return { ...EMPTY_METADATA, showsCommits: Number(stored.awaited) > 0, ...stored };
  } catch {
    return EMPTY_METADATA;
  }
}

/**
 * Merges `change` into the metadata and returns the result. The file is written only if something has changed. Throws
 * the system's error. Spec: FREEZE-2
 */
export function updateMetadata(dataDirectory: string, change: Partial<Metadata>): Metadata {
  const before = readMetadata(dataDirectory);
  const after = { ...before, ...change };
  if (inMemory.has(dataDirectory)) inMemory.set(dataDirectory, after);
  else if (JSON.stringify(after) !== JSON.stringify(before))
    writeDurably(join(dataDirectory, FILE), JSON.stringify(after));
  return after;
}

/**
 * Returns the directories that the server is known to write to. That of the binary log is essential, because every
 * commit needs space there.
 */
export function serverDirectories(dataDirectory: string): ServerDirectories {
  const { logIndex, relayIndex } = readMetadata(dataDirectory);
  return {
    essential: logIndex === null ? [dataDirectory] : [dataDirectory, dirname(logIndex)],
    others: relayIndex === null ? [] : [dirname(relayIndex)],
  };
}

/** Whether a data directory is missing or empty, as on a new host, or when its disk is not mounted. */
export function isWithoutTables(dataDirectory: string): boolean {
  return isAbsent(join(dataDirectory, "mysql"));
}
