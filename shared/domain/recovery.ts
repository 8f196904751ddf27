/** Going back to a time on one host: what the console asks for, and what comes of it. */
import type { EngineName } from "./position.ts";
import { utcDateAndTime } from "./utc.ts";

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
  /** The label of the backup, once it is chosen. */
  backup?: string;
}

export const RECOVERY_STEPS: Record<RecoveryProgress["step"], string> = {
  planning: "checking backups and archive",
  copying: "copying the backup",
  replaying: "replaying the archive",
  checking: "reading every table",
  finishing: "finishing",
};

export interface ChosenBackup {
  label: string;
  /** The first moment that it can be recovered to. An operator's command tells neither this nor the size. */
  consistentWallMs: number | null;
  /** Unpacked. */
  bytes: number | null;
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

/** `Signal` is AbortSignal, which this folder does not know. */
export interface RecoveryTask<Signal> {
  signal: Signal;
  onProgress: (progress: RecoveryProgress) => void;
  onChosen?: (backup: ChosenBackup) => void;
}

type TextFlag =
  | "into"
  | "backup"
  | "agentConfig"
  | "stanza"
  | "pgbackrestConfig"
  | "from"
  | "unpackCommand"
  | "restoreCommand"
  | "binDirectory"
  | "serverConfig"
  | "runAs"
  | "user";

/** The console's options, with absolute paths. */
export type RecoveryFlags = Record<TextFlag, string | undefined> & {
  to: RecoveryTarget | undefined;
  timeline: number | undefined;
  engine: EngineName | undefined;
};

export type LocalRestore<Signal> = (
  flags: RecoveryFlags & { to: RecoveryTarget; into: string },
  task: RecoveryTask<Signal>,
) => Promise<Restored>;
export type LocalVerify<Signal> = (flags: RecoveryFlags, task: RecoveryTask<Signal>) => Promise<Verified>;

/** `2026-03-14 09:26:53.042117 UTC`, without a fraction that is zero. `--to` and PostgreSQL read it. */
export function momentText(wallMs: number): string {
  const micros = Math.round(wallMs * 1_000);
  const fraction = `.${String(micros % 1e6).padStart(6, "0")}`.replace(/\.0{6}$|000$/, "");
  return `${utcDateAndTime((micros - (micros % 1e6)) / 1_000)}${fraction} UTC`;
}
