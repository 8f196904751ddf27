/** Point-in-time recovery on one host: the console's request, the progress and the result. */
import type { EngineName } from "./position.ts";
import { formatUtcDateTime } from "./utc.ts";

/**
 * The point to recover to. A recovery to a time includes exactly the transactions that committed before it. The time is
 * in milliseconds, and may have a fraction.
 */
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
  /**
   * The earliest time to which the backup can be recovered. This and `bytes` are null for a backup made by an
   * operator's own command.
   */
  consistentWallMs: number | null;
  /** The unpacked size. */
  bytes: number | null;
}

export interface LastTransaction {
  /** A GTID or a transaction ID; null if the server does not report it. */
  id: string | null;
  committedWallMs: number;
}

/** Shell commands to show after a restore, with names quoted. They work for the account that ran the restore. */
export interface RestoreAdvice {
  connect: string[];
  /** The first line sets shell variables to example values, and the other lines use them. */
  copyTable: string[];
  stop: string[];
  start: string[];
  /**
   * These commands turn the restored server into an ordinary one with its own identity, which `rex agent setup` can
   * take over.
   */
  newDataservice: string[];
}

export interface RecoveryResult {
  engine: EngineName;
  backup: ChosenBackup;
  /** Null if the log has no transaction between the backup and the target. */
  lastTransaction: LastTransaction | null;
  tookMs: number;
  warnings: string[];
}

export interface RestoreOutcome extends RecoveryResult {
  dataDirectory: string;
  socket: string;
  logFile: string;
  advice: RestoreAdvice;
}

export interface VerifyOutcome extends RecoveryResult {
  databases: number;
  tables: number;
}

/** `Signal` is AbortSignal. It is a type parameter because this folder is compiled without the platform's types. */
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
) => Promise<RestoreOutcome>;
export type LocalVerify<Signal> = (flags: RecoveryFlags, task: RecoveryTask<Signal>) => Promise<VerifyOutcome>;

/**
 * Formats a time as `2026-03-14 09:26:53.042117 UTC`, omitting a fraction of zero. Both `--to` and PostgreSQL accept
 * this form.
 */
export function formatRecoveryTime(wallMs: number): string {
  const micros = Math.round(wallMs * 1_000);
  const fraction = `.${String(micros % 1e6).padStart(6, "0")}`.replace(/\.0{6}$|000$/, "");
  return `${formatUtcDateTime((micros - (micros % 1e6)) / 1_000)}${fraction} UTC`;
}
