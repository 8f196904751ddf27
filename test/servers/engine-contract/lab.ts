/** What the engine's contract needs of a database, beside the engine itself: real servers, and clients of them. */
import type { Engine, EngineHint } from "../../../agent/engine/engine.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Database } from "../../support/harness/database.ts";

/** A client's session on one server. */
export interface LabSession {
  /** Writes a row; resolves when that is acknowledged, and rejects with the server's or the system's error. */
  write: (id: number) => Promise<void>;
  begin: () => Promise<void>;
  commit: () => Promise<void>;
  /** Changes the table under a lock that waits for its readers. */
  alter: () => Promise<void>;
  /** The ids of all rows. */
  rows: () => Promise<number[]>;
  close: () => void;
}

export interface Lab {
  database: Database;
  connect: (member: RealMember) => Promise<LabSession>;
  /** Makes the table that sessions write to. */
  createTable: (member: RealMember) => Promise<void>;
  /** Has a replica receive and not apply, until it is restarted. */
  holdReplay: (member: RealMember) => Promise<void>;
  /** Has a replica that streams apply each transaction only so many seconds after its commit. */
  setDelay: (member: RealMember, seconds: number) => Promise<void>;
  delayOf: (member: RealMember) => Promise<number>;
  /** Writes as an administrator whom a read-only server does not refuse; null where there is none. */
  writeAsAdministrator: ((member: RealMember, id: number) => Promise<void>) | null;
  /** Whether the engine copies servers without a program of others. */
  copiesByItself: boolean;
  /** Removes what servers that were killed have left outside their directories. */
  cleanUp: (members: readonly RealMember[]) => Promise<void>;
}

export interface Node {
  member: RealMember;
  engine: Engine;
  hints: { hint: EngineHint; atMs: number }[];
}
