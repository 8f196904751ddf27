/**
 * The interface through which each engine determines a server's log position: by queries while the server runs, and
 * from its files when it is dead.
 */
import type { Endpoint, ProblemReport } from "#shared/domain/messages.ts";
import { type Position } from "#shared/domain/position.ts";
import type { NewestFile } from "../log/newest-file.ts";
import { type ConnectionTarget, type Row } from "../connection/connection.ts";
import type { Metadata } from "../server/metadata.ts";

/** How to log in to another member's server. */
export type RemoteTargetFactory = (server: Endpoint) => ConnectionTarget;

/** The results of one probe's queries. */
export interface ProbeFacts {
  /** The value of `Probe.life`, which changes when the server may have restarted. */
  life: number;
  /** The columns of `LogReader.columns`. */
  facts: Row;
  isReadOnly: boolean;
  /** The row of `SHOW REPLICA STATUS`; undefined if the server has no upstream. */
  replica: Row | undefined;
  systemId: string;
  dataDirectory: string;
  relayIndex: string | null;
  /** The agent's metadata, read after the queries. */
  metadata: Metadata;
  query: (sql: string) => Promise<Row[]>;
}

export interface LogView {
  /** Null if the position cannot be compared with those of other servers. */
  position: Position | null;
  /** The applied position as one number, on the scale of `positionNumber`. */
  applied: number;
  /**
   * Like `applied`, but including transactions that the replica applied without writing anything to its binary log.
   * They can be seen only while the server runs.
   */
  passed?: number;
  /**
   * The sequence number up to which the binary log is purged, according to the server. It is used when the log files
   * cannot be read.
   */
  start?: number;
  /**
   * How many transactions this replica is missing that are not in its primary's binary log. See
   * `ServerHealth.unlogged`.
   */
  unlogged?: number;
  troubles: ProblemReport[];
}

/** The stored metadata of a dead server. */
export type DeadServer = Metadata & { dataDirectory: string; logIndex: string; systemId: string };

export interface LogReader {
  /** The columns that this reader needs in the probe's SELECT. */
  columns: string;
  /** The newest file of the binary log. */
  newest: Pick<NewestFile<unknown>, "readAhead" | "isQuickToRead" | "findBookmarkBefore">;
  readRunning: (probed: ProbeFacts) => Promise<LogView>;
  /**
   * Reads the position from a dead server's files. `isClosed` says whether it shut down cleanly. Rejects if the log
   * cannot be read.
   */
  readDead: (server: DeadServer) => Promise<{ position: Position; isClosed: boolean }>;
  /** Call this when the data directory has been replaced. */
  forget: () => void;
  close?: () => void;
}
