/**
 * Backups, as agents and coordinator speak of them; protocol version 3. The coordinator says only when and where one is made. The
 * program that makes it is named in the host's own configuration.
 */
import type { ArchiveReport, ArchiveSummary } from "./archive.ts";
import type { JobRecord, JobRun } from "./jobs.ts";
import type { MemberName } from "./names.ts";

export const BACKUP_TOOLS = ["pgbackrest", "mariadb-backup", "clone", "command"] as const;
export type BackupTool = (typeof BACKUP_TOOLS)[number];

/** Only a host whose configuration names a backup tool sends this. */
export interface BackupReport {
  tool: BackupTool;
  /** Whether the tool can back up this server only while it is the primary. */
  needsPrimary: boolean;
  /** Whether the agent obeys a `provision` with `fromBackup`. */
  canRestore: boolean;
  /** Changes whenever the host's timer asks for a backup; absent if it has not asked lately. */
  due?: string | undefined;
  /** Protocol version 3 only: later agents send it in `Poll.jobs`. */
  run?: JobRun | undefined;
  /** Absent where no archive is watched, and until it was first read. Protocol version 4. */
  archive?: ArchiveReport | undefined;
  /** Whether systemd runs the timer for backups; absent if it has none, or does not say. Protocol version 4. */
  hasTimer?: boolean | undefined;
}

/** What the coordinator stores of backups. */
export interface Backups {
  /** Newest first. */
  records: JobRecord[];
  verifications?: JobRecord[];
  /** The last request of each host's timer. */
  due: Record<MemberName, string>;
  /** The newest scheduled backup: whose timers have asked for it, and how often it was begun. `isByTimer`: not by cron. */
  round?: { wallMs: number; hosts: MemberName[]; tries: number; isByTimer?: boolean };
  /** A gap in the archive that has lasted. `isAnswered`: a backup was ordered for it. */
  gap?: { detail: string; sinceWallMs: number; isAnswered: boolean } | undefined;
  /** When the last backups were ordered for gaps. */
  forGapsWallMs?: number[];
  /** When a major upgrade was accepted. Earlier backups are of the old cluster. */
  upgradedWallMs?: number;
}

export interface BackupSummary {
  /** Since the last good backup began; null if there is none. */
  ageMs: number | null;
  maxAgeMs: number;
  runningOn: string | null;
  /** Whether the last one has failed. One that an operator has cancelled is left out. */
  hasFailed: boolean;
  /** Absent from a coordinator of version 0.3. */
  verification?: VerificationSummary | undefined;
  archive?: ArchiveSummary | undefined;
}

export interface VerificationSummary {
  /** The last one that has passed, and its backup; null if none has. `ageMs`: since it ended. */
  proved: { label: string; member: MemberName; ageMs: number; tookMs: number } | null;
  runningOn: MemberName | null;
  /** Whether the last one has failed. One that was cancelled or gave way is left out. */
  hasFailed: boolean;
}
