/**
 * The backup types that agents and the coordinator share. The coordinator decides only when and on
 * which member a backup runs. The host's own configuration names the backup tool.
 */
import type { ArchiveSummary } from "./archive.ts";
import type { JobRecord } from "./jobs.ts";
import type { MemberName } from "./names.ts";
import type { BACKUP_TOOLS } from "./wire/limits.ts";

export type BackupTool = (typeof BACKUP_TOOLS)[number];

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
