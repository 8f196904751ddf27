/** What an engine supplies for backups. `./` decides when one runs and where it is stored. */
import type { Logger } from "pino";
import type { ArchiveReport } from "#shared/domain/archive.ts";
import type { Manifest } from "./manifest.ts";
import type { RunAs } from "../os/account.ts";
import type { Job } from "../os/job.ts";
import type { RestorePlace } from "../engine/restore.ts";
import type { EngineCheck } from "../engine/requirements.ts";
import type { ArchivingMember } from "./messages.ts";
import type { GapCloser } from "../engine/postgres/archive/old-log.ts";

export interface MadeBackup {
  label: string;
  bytes: number | null;
}

/** An engine's own tool. Its methods reject with a sentence for people. */
export interface Tool {
  /** Creates `directory` as a data directory. A tool with a repository of its own gets none, and describes its backup instead. */
  backUp: (job: Job, directory: string) => Promise<MadeBackup | void>;
  /** Restores the newest backup of such a repository, and returns its name. */
  restore?: (job: Job, place: RestorePlace) => Promise<string>;
  /** Never rejects. */
  check: (job: Job) => Promise<EngineCheck[]>;
}

/** What the agent gives the watcher of an archive. */
export interface ArchiveHost {
  /**
   * The member as it is now; null while the agent does not say. The primary's `phase` is `open`, and names its epoch. `live.view`
   * is the latest observation of the server.
   */
  member: () => ArchivingMember | null;
  job: (signal: AbortSignal) => Job;
  log: Logger;
}

export interface ArchiveWatcher {
  /** Read for every poll, so it waits for nothing. Undefined until there is something to report. */
  readonly report: ArchiveReport | undefined;
  /** Awaited before other data takes the place of the server's. Never rejects. */
  handOver?: (() => Promise<void>) | undefined;
  /** Awaited before a rebuild of PostgreSQL. No command of the watcher runs in the data directory afterwards. */
  closeGaps?: GapCloser | undefined;
}

export type ServerFacts = Omit<Manifest, "engine" | "consistentWallMs">;

export interface BackupDriver {
  tool: Tool;
  runAs: RunAs | null;
  /** With these an operator's command finds the server. */
  variables: Record<string, string>;
  /**
   * Called when a tool has ended, well or not, with the output of an operator's command. Warns of what no backup holds, and
   * throws a Refusal with the names of the tables that the output calls damaged.
   */
  examine?: (job: Job, output: string) => Promise<void>;
  /** For the manifest of a backup in `backup_directory`. Called before the tool runs. */
  describe?: (job: Job) => Promise<ServerFacts>;
  /** Deletes the part of the archive that none of these backups needs. */
  pruneArchive?: (
    job: Job,
    backupDirectory: string,
    kept: { gtids: string; systemId: string | null }[],
  ) => Promise<unknown>;
  /** Terminates the sessions of a killed tool: a server notices a lost client only after its statement. */
  endSessions: () => Promise<void>;
  /** Whether statements wait for a backup's lock. Absent where a backup blocks no writes. */
  isBlocking?: () => Promise<boolean>;
  /** Called once, when the process starts. */
  watchArchive?: (host: ArchiveHost) => ArchiveWatcher;
}
