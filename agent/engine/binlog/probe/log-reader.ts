/** How far the log of a server reaches: by its own answers while it lives, by its files when it is dead. */
import type { Endpoint, ProblemReport } from "#shared/domain/messages.ts";
import { type Position } from "#shared/domain/position.ts";
import type { NewestFile } from "../log/newest-file.ts";
import { type ConnectionTarget, type Row } from "../connection/connection.ts";
import type { Metadata } from "../server/metadata.ts";

/** How to log in to another member's server. */
export type Remote = (server: Endpoint) => ConnectionTarget;

/** What the server has answered. */
export interface Answers {
  /** `Probe.life`. */
  life: number;
  /** The columns of `LogReader.columns`. */
  facts: Row;
  isReadOnly: boolean;
  /** The state of its replication; undefined if it has no upstream. */
  replica: Row | undefined;
  systemId: string;
  dataDirectory: string;
  relayIndex: string | null;
  /** Read after the answers. */
  kept: Metadata;
  ask: (sql: string) => Promise<Row[]>;
}

export interface LogView {
  /** Null if it cannot be compared with that of other servers. */
  position: Position | null;
  /** The display number of what is applied. */
  applied: number;
  /** The same, with transactions that have left nothing in the log. A dead server's log does not show these. */
  passed?: number;
  /** Where the log begins by the server's own word, for files that cannot be read. */
  start?: number;
  /** `ServerHealth.unlogged`. */
  unlogged?: number;
  troubles: ProblemReport[];
}

/** What was kept of a dead server. */
export type DeadServer = Metadata & { dataDirectory: string; logIndex: string; systemId: string };

export interface LogReader {
  /** What it needs to know, as columns of a SELECT. */
  columns: string;
  /** The newest file of the binary log. */
  newest: Pick<NewestFile<unknown>, "readAhead" | "isSoonRead" | "placeBefore">;
  look: (answers: Answers) => Promise<LogView>;
  /** `isClosed`: whether the server was stopped in good order. Rejects when the log cannot be read. */
  readDead: (server: DeadServer) => Promise<{ position: Position; isClosed: boolean }>;
  /** To be called when the data directory was replaced. */
  forget: () => void;
  close?: () => void;
}
