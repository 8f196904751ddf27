/**
 * The backup types that agents and the coordinator share. The coordinator decides only when and on
 * which member a backup runs. The host's own configuration names the backup tool.
 */
import type { ArchiveReport, ArchiveSummary } from "./archive.ts";
import type { JobRecord } from "./jobs.ts";
import type { MemberName } from "./names.ts";

export const BACKUP_TOOLS = ["pgbackrest", "mariadb-backup", "clone", "command"] as const;
export type BackupTool = (typeof BACKUP_TOOLS)[number];

/** What a poll reports about backups. Only a host whose configuration names a backup tool sends this. */
export interface BackupReport {
  tool: BackupTool;
  /** Whether the tool can back up this server only while it is the primary. */
  needsPrimary: boolean;
  /** Whether the agent supports `provision` with `fromBackup`. */
  canRestore: boolean;
  /** An id that changes whenever the host's timer requests a backup; absent if there was no recent request. */
  due?: string | undefined;
  /** Absent if the host does not watch an archive, or has not read it yet. */
  archive?: ArchiveReport | undefined;
  /**
   * Whether systemd's backup timer is running; absent if there is no such timer, or systemd does not report it.
   */
  hasTimer?: boolean | undefined;
}

/** The backup state that the coordinator stores. */
export interface Backups {
  /** Newest first. */
  records: JobRecord[];
  verifications?: JobRecord[];
  /** The last `BackupReport.due` of each host. */
  due: Record<MemberName, string>;
  /**
   * The newest scheduled backup: the hosts that requested it, and how many times it was started. `isByTimer` is set if
   * the request came from the systemd timer rather than from cron.
   */
  round?: { wallMs: number; hosts: MemberName[]; tries: number; isByTimer?: boolean };
  /** A persistent gap in the log archive. `isAnswered` is set once a backup was started because of it. */
  gap?: { detail: string; sinceWallMs: number; isAnswered: boolean } | undefined;
  /** When the latest backups were started because of gaps in the archive. */
  forGapsWallMs?: number[];
  /** When a major upgrade was accepted. Earlier backups are of the old cluster. */
  upgradedWallMs?: number;
}

export interface BackupSummary {
  /** The time since the start of the last good backup; null if there is none. */
  ageMs: number | null;
  maxAgeMs: number;
  runningOn: string | null;
  /** Whether the last backup failed. Backups that an operator cancelled are ignored. */
  hasFailed: boolean;
  /** Absent from a coordinator of version 0.3. */
  verification?: VerificationSummary | undefined;
  archive?: ArchiveSummary | undefined;
}

export interface VerificationSummary {
  /**
   * The last verification that passed, with the label of its backup; null if none has passed. `ageMs` is the time since
   * it ended.
   */
  proved: { label: string; member: MemberName; ageMs: number; tookMs: number } | null;
  runningOn: MemberName | null;
  /**
   * Whether the last verification failed. Verifications that were cancelled or that yielded to other work are ignored.
   */
  hasFailed: boolean;
}
