/**
 * What agents and the coordinator report about the log archive (WAL or binary log), which is used for point-in-time
 * recovery.
 */
import type { MemberName } from "./names.ts";
import { formatUtcDateTime } from "./utc.ts";
import { MAX_ARCHIVE_REPORT } from "./wire/limits.ts";
import type { RecoveryWindow, ArchiveReport } from "./messages.ts";

/**
 * What the running coordinator instance knows about the archive. Fields that end in `At` are on this instance's clock.
 */
export interface ArchiveWatch {
  /** The last observation that a primary made during its own reign. */
  seen: {
    member: MemberName;
    epoch: number;
    windows: RecoveryWindow[];
    gap: { detail: string; sinceAt: number } | null;
    observedAt: number;
  } | null;
  /** The persistent archive failures of each member, and when each was last reported. */
  failures: Record<MemberName, { detail: string; at: number }>;
}

/** The state of the archive, as shown to operators and to monitoring. */
export interface ArchiveSummary {
  /** Oldest first. */
  windows: RecoveryWindow[];
  /** The primary that observed the windows, and how long ago. */
  member: MemberName;
  ageMs: number;
  /** Whether that member is still the primary, is reporting, and observed the windows recently. */
  isCurrent: boolean;
  gap: string | null;
  failingOn: MemberName[];
}

/**
 * Formats a window in whole seconds. It rounds inwards, so that an operator can use either end as a recovery target.
 */
export function formatRecoveryWindow({ fromWallMs, toWallMs }: RecoveryWindow): string {
  // pgBackRest reports the end of a backup only to the second.
  if (fromWallMs === toWallMs)
    return `only to the backup of ${formatUtcDateTime(toWallMs)} UTC, not to a point in time`;
  const fromMs = Math.min(Math.ceil(fromWallMs / 1_000) * 1_000, toWallMs);
  return `from ${formatUtcDateTime(fromMs)} to ${formatUtcDateTime(toWallMs)} UTC`;
}

/**
 * Truncates and rounds a report to the limits of the poll's schema. Otherwise the coordinator would reject the whole
 * poll.
 */
export function clampArchiveReport({ windows, failing, gap, ageMs, newestBackupWallMs }: ArchiveReport): ArchiveReport {
  const truncate = (detail: string) => detail.slice(0, MAX_ARCHIVE_REPORT.detail);
  const toWholeMs = (ms: number) => (ms > 0 ? Math.floor(Math.min(ms, Number.MAX_SAFE_INTEGER)) : 0);
  return {
    windows: windows
      .filter(({ fromWallMs, toWallMs }) => fromWallMs > 0 && Number.isFinite(toWallMs))
      .map(({ fromWallMs, toWallMs }) => ({
        fromWallMs: toWholeMs(Math.ceil(fromWallMs)),
        toWallMs: toWholeMs(toWallMs),
      }))
      .filter(({ fromWallMs, toWallMs }) => fromWallMs <= toWallMs)
      .slice(-MAX_ARCHIVE_REPORT.windows),
    failing: failing && { forMs: toWholeMs(failing.forMs), detail: truncate(failing.detail) },
    gap: gap && { detail: truncate(gap.detail) },
    ageMs: toWholeMs(ageMs),
    ...(newestBackupWallMs !== undefined && { newestBackupWallMs: toWholeMs(newestBackupWallMs) }),
  };
}
