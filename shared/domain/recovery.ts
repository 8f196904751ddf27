/** Going back to a time on one host: what the console asks for, and what comes of it. */
import type { EngineName } from "./position.ts";

/** A time stands for all transactions that committed before it, and no other. It may have a fraction of a millisecond. */
export type RecoveryTarget = number | "latest";

export const RECOVERY_CODES = [
  "invalid-configuration",
  "not-installed",
  "wrong-directory",
  "no-backup",
  "not-recoverable",
  "no-space",
  "no-memory",
  "ended-early",
  "damaged",
  "tool-failed",
  "not-in-time",
  "interrupted",
] as const;
export type RecoveryCode = (typeof RECOVERY_CODES)[number];

export interface RecoveryProgress {
  step: "planning" | "copying" | "replaying" | "checking" | "finishing";
  /** For people: `1.2 GB of 3.4 GB`, `up to 2026-03-14 08:12:01 UTC`, the name of a database. May be empty. */
  detail: string;
  bytes?: number;
  totalBytes?: number;
}

export interface ChosenBackup {
  label: string;
  /** The first moment that it can be recovered to. */
  consistentWallMs: number;
  /** Unpacked. */
  bytes: number;
}

export interface LastTransaction {
  /** A GTID, or a transaction ID; null if the server does not tell. */
  id: string | null;
  committedWallMs: number;
}

/** Each is lines for a shell, with names quoted. They work for the account that has typed the command. */
export interface Advice {
  connect: string[];
  /** These use the variables that the first line sets to examples. */
  copyTable: string[];
  stop: string[];
  start: string[];
  /** What makes it an ordinary server with an identity of its own, which `rex agent setup` can take over. */
  newDataservice: string[];
}

export interface RecoveryResult {
  engine: EngineName;
  backup: ChosenBackup;
  /** Null if the log has none between the backup and the target. */
  lastTransaction: LastTransaction | null;
  tookMs: number;
  warnings: string[];
}

export interface Restored extends RecoveryResult {
  dataDirectory: string;
  socket: string;
  logFile: string;
  advice: Advice;
}

export interface Verified extends RecoveryResult {
  databases: number;
  tables: number;
}
