/** What a poll reports about jobs and backups, and the order for a job of a major upgrade. */
import * as z from "zod";
import { zCount, zName, zSet, zText } from "./common.ts";
import { BACKUP_TOOLS, MAX_ARCHIVE_REPORT, MAX_CHECK, MAX_JOB_TEXT, MAX_WARNINGS } from "./limits.ts";

export const zJobId = zText(MAX_JOB_TEXT.id).min(1);

/** A result of `rex agent --check`. */
export type CheckResult = z.infer<typeof zCheckResult>;
export const zCheckResult = z.strictObject({
  /** The stable code of the requirement. */
  code: zText(MAX_CHECK.name),
  /** The name of the line in `rex agent --check`, for people. */
  name: zText(MAX_CHECK.name),
  /** The other member, the slot or the setting that the result is about. */
  subject: zText(MAX_CHECK.name).optional(),
  /**
   * The codes of problems or check results that report the same thing, so that it is not shown twice. They are looked
   * for among those of `subject` if that is a member, and otherwise among those of this host.
   */
  sameAs: z.array(zText(MAX_CHECK.name)).max(MAX_CHECK.results).optional(),
  /** A `fail` would prevent a failover or stop the agent. A `warning` would make a failover worse. */
  level: z.enum(["fail", "warning"]),
  found: zText(MAX_CHECK.text),
  /** Empty if there is no remedy. */
  remedy: zText(MAX_CHECK.text),
});
export const zCheckResults = z.array(zCheckResult).max(MAX_CHECK.results);

/**
 * What a host does for a major upgrade. Each job can be repeated.
 *
 *   check    Looks for reasons against the upgrade. The primary's host also rehearses it.
 *   prepare  The same, and the primary's host makes the new cluster with `initdb`.
 *   enter    Stops the old server, points agent.toml to an empty directory and the new programs, and restarts the agent.
 *   convert  On the primary's host: fills that directory with `pg_upgrade --link`.
 *   link     On a replica's host: fills it with the primary's catalog, and links to the replica's own files.
 *   leave    Undoes `enter`. It deletes nothing.
 *   settle   Gives the service unit to the version in use. The primary's host also renews statistics and the archive.
 *   discard  Deletes the new version's directories, unless they are in use.
 *   finish   Deletes the old version's directories, unless they are in use.
 */
export type UpgradeOrder = z.infer<typeof zUpgradeOrder>;
export const zUpgradeOrder = z.strictObject({
  job: z.enum(["check", "prepare", "enter", "convert", "link", "leave", "settle", "discard", "finish"]),
  /** The new major version. The coordinator never names a path. */
  to: z.int().min(10).max(999),
  primary: zName,
});

const zUpgradeResult = z.strictObject({
  /** From `check` and `prepare`: how long the rehearsal's `pg_upgrade` took. */
  rehearsedMs: zCount.optional(),
  /** From `convert`: the new cluster's system identifier. */
  systemId: zText(32).optional(),
  /** From `leave`: the upgrade has changed the old files. */
  isUnusable: zSet,
});

export type JobRun = z.infer<typeof zJobRun>;
export const zJobRun = z.strictObject({
  /** The id from `Reply.jobs`. */
  id: zJobId,
  /** A backup is `done` only once the tool has reported success and the backup is on disk. */
  state: z.enum(["running", "done", "failed"]),
  /** The bytes copied so far, and the expected total; null if unknown. */
  bytes: zCount.nullable(),
  totalBytes: zCount.nullable(),
  /** The tool's name for the backup that is made or verified, or its path; empty if there is none. */
  label: zText(MAX_JOB_TEXT.label),
  /** A stable code for the failure; empty if the job has not failed. */
  code: zText(MAX_JOB_TEXT.code),
  /** For people: what the job is doing, what it found, or why it failed. */
  detail: zText(MAX_JOB_TEXT.detail),
  /** The warnings of the job's tools; absent if there are none. */
  warnings: z.array(zText(MAX_WARNINGS.text)).max(MAX_WARNINGS.count).optional(),
  /** The failures and warnings of a host check, failures first. Requirements that are met are left out. */
  results: zCheckResults.optional(),
  upgrade: zUpgradeResult.optional(),
});

/** A period in which every point in time can be recovered. */
export type RecoveryWindow = ArchiveReport["windows"][number];
/**
 * A host's view of the backups and the archive. The coordinator uses `windows` and `gap` only from the primary, and
 * the rest from any member.
 */
export type ArchiveReport = z.infer<typeof zArchiveReport>;
const zArchiveReport = z.strictObject({
  /** The newest recovery windows, oldest first. */
  windows: z.array(z.strictObject({ fromWallMs: zCount, toWallMs: zCount })).max(MAX_ARCHIVE_REPORT.windows),
  /** Set while this host cannot write to the archive or cannot read it. */
  failing: z.strictObject({ forMs: zCount, detail: zText(MAX_ARCHIVE_REPORT.detail) }).nullable(),
  /**
   * Set if the archive misses log after the newest usable backup, or if no backup matches the log, and this agent has
   * not filled the gap.
   */
  gap: z.strictObject({ detail: zText(MAX_ARCHIVE_REPORT.detail) }).nullable(),
  /** The time that the newest backup in this host's storage records; 0 if there is none. */
  newestBackupWallMs: zCount.optional(),
  /** How long ago the host observed `windows` and `gap`. */
  ageMs: zCount,
  /**
   * The epoch in which the host was the primary when it observed `windows` and `gap`; absent if it was not the primary.
   * The agent fills this in, not the code that watches the archive.
   */
  epoch: zCount.optional(),
});

/** Only a host whose configuration names a backup tool sends this. */
export type BackupReport = z.infer<typeof zBackupReport>;
export const zBackupReport = z.strictObject({
  tool: z.enum(BACKUP_TOOLS),
  /** Whether the tool can back up this server only while it is the primary. */
  needsPrimary: z.boolean(),
  /** Whether the agent supports `provision` with `fromBackup`. */
  canRestore: z.boolean(),
  /** An id that changes whenever the host's timer requests a backup; absent if there was no recent request. */
  due: zJobId.optional(),
  /** Absent if the host does not watch an archive, or has not read it yet. */
  archive: zArchiveReport.optional(),
  /** Whether systemd's backup timer is running; absent if there is no such timer, or systemd does not report it. */
  hasTimer: z.boolean().optional(),
});
