/** The archive of the log, from which a backup is recovered to a later moment; protocol version 4. */
import type { MemberName } from "./names.ts";
import { utcDateAndTime } from "./utc.ts";

export const MAX_ARCHIVE_REPORT = { windows: 8, detail: 1_000 } as const;

/** Every moment from the one time to the other can be recovered. */
export interface RecoveryWindow {
  fromWallMs: number;
  toWallMs: number;
}

/** What a host has observed in the backups and the archive. The primary's windows and gap count, and any member's failure. */
export interface ArchiveReport {
  /** The newest ones, oldest first. */
  windows: RecoveryWindow[];
  /** This host cannot archive, or cannot read the archive. */
  failing: { forMs: number; detail: string } | null;
  /** A piece after the newest usable backup is missing, or no backup fits the log, and this agent has not closed the gap. */
  gap: { detail: string } | null;
  /** Since the host observed the windows and the gap. */
  ageMs: number;
  /** The epoch of which the host was the primary then; absent if it was not. Watchers leave it to their agent. */
  epoch?: number | undefined;
}

/** What an instance of the coordinator has heard of the archive. Times that end with `At` are its own. */
export interface ArchiveWatch {
  /** The last observation that a primary made in its own reign. */
  seen: {
    member: MemberName;
    epoch: number;
    windows: RecoveryWindow[];
    gap: { detail: string; sinceAt: number } | null;
    observedAt: number;
  } | null;
  /** The failures that have lasted, and when each was last reported. */
  failures: Record<MemberName, { detail: string; at: number }>;
}

/** What people and monitoring are told. */
export interface ArchiveSummary {
  /** Oldest first. */
  windows: RecoveryWindow[];
  /** The primary that has observed them, and how long ago. */
  member: MemberName;
  ageMs: number;
  /** Whether it is still the primary, is heard, and has observed them lately. */
  isCurrent: boolean;
  gap: string | null;
  failingOn: MemberName[];
}

/** In whole seconds, rounded inwards: both ends can be typed as a recovery's target. */
export function windowText({ fromWallMs, toWallMs }: RecoveryWindow): string {
  // pgBackRest names only the second in which a backup has ended.
  if (fromWallMs === toWallMs) return `only to the backup of ${utcDateAndTime(toWallMs)} UTC, not to a point in time`;
  const fromMs = Math.min(Math.ceil(fromWallMs / 1_000) * 1_000, toWallMs);
  return `from ${utcDateAndTime(fromMs)} to ${utcDateAndTime(toWallMs)} UTC`;
}

/** The report in the form that a poll can carry: with anything else the whole poll would be refused. */
export function boundedReport({ windows, failing, gap, ageMs }: ArchiveReport): ArchiveReport {
  const text = (detail: string) => detail.slice(0, MAX_ARCHIVE_REPORT.detail);
  const whole = (ms: number) => (ms > 0 ? Math.floor(Math.min(ms, Number.MAX_SAFE_INTEGER)) : 0);
  return {
    windows: windows
      .filter(({ fromWallMs, toWallMs }) => fromWallMs > 0 && Number.isFinite(toWallMs))
      .map(({ fromWallMs, toWallMs }) => ({ fromWallMs: whole(Math.ceil(fromWallMs)), toWallMs: whole(toWallMs) }))
      .filter(({ fromWallMs, toWallMs }) => fromWallMs <= toWallMs)
      .slice(-MAX_ARCHIVE_REPORT.windows),
    failing: failing && { forMs: whole(failing.forMs), detail: text(failing.detail) },
    gap: gap && { detail: text(gap.detail) },
    ageMs: whole(ageMs),
  };
}
