/**
 * The interface that each engine implements for backups. The rest of this folder decides when a backup runs and where
 * it is stored.
 */
import type { Logger } from "pino";
import type { BackupManifest } from "./manifest.ts";
import type { RunAs } from "../os/account.ts";
import type { Job } from "../os/job.ts";
import type { RestoreDestination } from "../engine/restore.ts";
import type { EngineCheck } from "../engine/requirements.ts";
import type { ArchivingMember } from "./messages.ts";
import type { GapCloser } from "../engine/postgres/archive/gap-closer.ts";
import type { ArchiveReport } from "#shared/domain/messages.ts";

export interface CompletedBackup {
  label: string;
  bytes: number | null;
}

/** An engine's own backup tool. Its methods reject with messages that can be shown to an operator. */
export interface NativeBackupTool {
  /**
   * Writes the backup to `directory`, as a data directory. A tool with its own repository gets no directory, and
   * returns the backup's label and size instead.
   */
  backUp: (job: Job, directory: string) => Promise<CompletedBackup | void>;
  /** Restores the newest backup from the tool's own repository, and returns its name. */
  restore?: (job: Job, place: RestoreDestination) => Promise<string>;
  /** Checks the tool's installation and configuration. Never rejects. */
  check: (job: Job) => Promise<EngineCheck[]>;
}

/** What the agent provides to an archive watcher. */
export interface ArchiveHost {
  /**
   * Returns the member's current state, or null while the agent is not reporting it. On the primary, `phase` is `open`
   * and has the epoch. `live.view` is the latest observation of the server.
   */
  member: () => ArchivingMember | null;
  job: (signal: AbortSignal) => Job;
  log: Logger;
}

export interface ArchiveWatcher {
  /**
   * The state of the archive, or undefined until there is something to report. It is read for every poll, so it must
   * not block.
   */
  readonly report: ArchiveReport | undefined;
  /** Archives what only this server has. It is awaited before the server's data is replaced, and never rejects. */
  handOver?: (() => Promise<void>) | undefined;
  /**
   * Archives WAL that the archive lacks and this server still has. It is awaited before a PostgreSQL server is rebuilt.
   * Afterwards, the watcher runs no more commands in the data directory.
   */
  closeGaps?: GapCloser | undefined;
}

export type BackupServerFacts = Omit<BackupManifest, "engine" | "consistentWallMs">;

export interface BackupDriver {
  tool: NativeBackupTool;
  runAs: RunAs | null;
  /** The environment variables with which an operator's command finds the server. */
  variables: Record<string, string>;
  /**
   * Called after the backup tool has ended, successfully or not, with the output of the operator's command. Warns about
   * data that no backup contains. If the output reports damaged files, it throws a Refusal that names their tables.
   */
  examine?: (job: Job, output: string) => Promise<void>;
  /** Collects the facts for the manifest of a backup in `backup_directory`. Called before the tool runs. */
  describe?: (job: Job) => Promise<BackupServerFacts>;
  /** Deletes the part of the archive that none of these backups needs. */
  pruneArchive?: (
    job: Job,
    backupDirectory: string,
    kept: { gtids: string; systemId: string | null }[],
  ) => Promise<unknown>;
  /**
   * Terminates the sessions of a killed tool, because the server notices a lost client only when its statement ends.
   */
  endSessions: () => Promise<void>;
  /** Whether any statement is waiting for the backup's lock. Absent for engines whose backups block no writes. */
  isBlocking?: () => Promise<boolean>;
  /** Starts monitoring the archive. Called once, when the backup process starts. */
  watchArchive?: (host: ArchiveHost) => ArchiveWatcher;
}
