/**
 * What the agent keeps about a server beside its data: what it belongs to, whom it follows, and where its logs are. MariaDB keeps its
 * upstream itself, but not that it must not follow it for now.
 */
import { dirname, join } from "node:path";
import { statSync } from "node:fs";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../../os/files.ts";
import type { ServerDirectories } from "../../space.ts";

export interface Metadata {
  /** The id in `interrex.service`, which a dead server cannot be asked for. */
  systemId: string | null;
  /** Whom the server follows when it starts; null after a freeze or a promotion. */
  upstream: Endpoint | null;
  /** How many replicas must have a commit before it is acknowledged, once the server is opened. */
  awaited: number;
  /** The accounts whose acknowledgements the server may still count, since one of them has left the sync set; else null. */
  countedWith: string[] | null;
  /** The index files of the binary and the relay log, as the server said. */
  logIndex: string | null;
  relayIndex: string | null;
  /** The GTIDs that a MySQL server has and its binary log has not, as after a copy; empty on MariaDB. */
  purged: string;
  /** What a MySQL replica has found by comparing its GTIDs with its primary's (`../../mysql/comparison.ts`). */
  compared: { lacked: string; shared: string; unlogged: string };
  /** The newest GTID of a MariaDB replica, if somebody wrote it there before it began to follow; else empty. */
  ownWrite: string;
  /** Whether it continued applying after its binary log had stopped, and has not begun to follow since. */
  hasLogGap: boolean;
  /** GTIDs that the server once had in this data directory (`../errant/history.ts`); empty if none are known. */
  hadGtids: string;
  /** Whether it was seen to accept writes without logging them. */
  wroteUnlogged: boolean;
  /** The replica's delay in seconds, from when it was ended for a failover until the server follows again; else 0. */
  endedDelayS: number;
  /** Where the binary log of a MySQL primary ended before the last stop: the identity and size of its file, and all GTIDs. */
  logEnd?: { file: string; bytes: number; gtids: string };
  /** The server's limits on dirty pages, by variable, while the agent has lowered them. */
  dirtyLimits?: Record<string, string> | undefined;
}

const FILE = "interrex.json";
const NOTHING: Metadata = {
  systemId: null,
  upstream: null,
  awaited: 0,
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

/** By data directory. */
const inMemory = new Map<string, Metadata>();

/** From now on this process neither reads nor writes the file: the data directory is somebody else's. */
export function keepMetadataInMemory(dataDirectory: string): void {
  inMemory.set(dataDirectory, NOTHING);
}

/** An unreadable file counts as none: the coordinator then says whom to follow. */
export function readMetadata(dataDirectory: string): Metadata {
  const kept = inMemory.get(dataDirectory);
  if (kept) return kept;
  try {
    return { ...NOTHING, ...(JSON.parse(readIfExists(join(dataDirectory, FILE)) ?? "{}") as Partial<Metadata>) };
  } catch {
    return NOTHING;
  }
}

/** Writes only what has changed, and returns all. Throws the system's error. Spec: FREEZE-2 */
export function updateMetadata(dataDirectory: string, change: Partial<Metadata>): Metadata {
  const before = readMetadata(dataDirectory);
  const after = { ...before, ...change };
  if (inMemory.has(dataDirectory)) inMemory.set(dataDirectory, after);
  else if (JSON.stringify(after) !== JSON.stringify(before))
    writeDurably(join(dataDirectory, FILE), JSON.stringify(after));
  return after;
}

/** Where the server writes, as far as it has said so. Every commit needs space for the binary log. */
export function serverDirectories(dataDirectory: string): ServerDirectories {
  const { logIndex, relayIndex } = readMetadata(dataDirectory);
  return {
    essential: logIndex === null ? [dataDirectory] : [dataDirectory, dirname(logIndex)],
    others: relayIndex === null ? [] : [dirname(relayIndex)],
  };
}

/** Whether a data directory is missing or empty: that of a new host, or of one whose disk is not mounted. */
export function isWithoutTables(dataDirectory: string): boolean {
  try {
    statSync(join(dataDirectory, "mysql"));
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ENOENT";
  }
}
