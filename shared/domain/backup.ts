/**
 * Backups, as agents and coordinator speak of them; protocol version 3. The coordinator says only when and where one is made. The
 * program that makes it is named in the host's own configuration.
 */
import type { ArchiveReport } from "./archive.ts";

export const BACKUP_TOOLS = ["pgbackrest", "mariadb-backup", "clone", "command"] as const;
export type BackupTool = (typeof BACKUP_TOOLS)[number];

/** The longest texts of a report, in characters. */
export const MAX_BACKUP_TEXT = { id: 64, label: 300, code: 64, detail: 1_000 } as const;

/** The newest backup that a host was ordered to make. */
export interface BackupRun {
  /** That of `Reply.backup`. */
  id: string;
  /** `done` only once the tool has reported success and the backup is on disk. */
  state: "running" | "done" | "failed";
  /** How much is copied, and how much is expected; null if the tool does not say. */
  bytes: number | null;
  totalBytes: number | null;
  /** The tool's name for the backup, or its path; empty if there is none. */
  label: string;
  /** Why it has failed: a stable code, and the tool's own words. Empty otherwise. */
  code: string;
  detail: string;
  /** What its tool has warned of; absent if nothing. Protocol version 4. */
  warnings?: string[] | undefined;
}

/** Only a host whose configuration names a backup tool sends this. */
export interface BackupReport {
  tool: BackupTool;
  /** Whether the tool can back up this server only while it is the primary. */
  needsPrimary: boolean;
  /** Whether the agent obeys a `provision` with `fromBackup`. */
  canRestore: boolean;
  /** Changes whenever the host's timer asks for a backup; absent if it has not asked lately. */
  due?: string | undefined;
  run?: BackupRun | undefined;
  /** Absent where no archive is watched, and until it was first read. Protocol version 4. */
  archive?: ArchiveReport | undefined;
}

/** What the coordinator keeps of a backup. */
export interface BackupRecord extends Omit<BackupRun, "id" | "totalBytes"> {
  id: number;
  member: string;
  epoch: number;
  tool: BackupTool;
  /** Who asked for it, or `schedule`. */
  by: string;
  startedWallMs: number;
  endedWallMs: number | null;
}

export interface BackupSummary {
  /** Since the last good backup began; null if there is none. */
  ageMs: number | null;
  maxAgeMs: number;
  runningOn: string | null;
  /** Whether the last one has failed. One that an operator has cancelled is left out. */
  hasFailed: boolean;
}
