/** What an engine supplies for backups. `./` decides when one runs and where it is stored. */
import type { Logger } from "pino";
import type { MemberState } from "#shared/core/member/state.ts";
import type { ArchiveReport } from "#shared/domain/archive.ts";
import type { Manifest } from "./manifest.ts";
import type { RunAs } from "../os/account.ts";
import type { ProgramEnd } from "../os/programs.ts";
import type { CopyTask } from "../engine/driver.ts";
import type { EngineCheck } from "../engine/engine.ts";

/** What no copy of a MariaDB or MySQL server holds: binary logs, relay logs, the redo log and temporary tables. */
export const NOT_COPIED = /^(?:[^/]+\.\d{6,}|ib_logfile\d+|ibtmp\d+|#innodb_(?:redo|temp)\/.*)$/;

export interface Job {
  signal: AbortSignal;
  /** Passes a tool's warning on to the operator. The work continues. */
  warn: (text: string) => void;
  /**
   * Runs a program as the server's account, and returns the end of its stdout. Rejects with its last lines. In both cases
   * `onEnd` gets all that it has said before.
   */
  run: (
    words: readonly [string, ...string[]],
    variables?: Record<string, string>,
    onEnd?: (end: ProgramEnd) => void,
  ) => Promise<string>;
}

/** Where a backup is restored to. */
export interface RestorePlace {
  /** Exists, and is empty. */
  directory: string;
  /** PostgreSQL: a new directory for each tablespace, by oid. */
  tablespaces?: ReadonlyMap<string, string>;
  /** What a `clone_command` would get besides. */
  variables?: Record<string, string>;
}

/** Restores the newest complete backup, and returns its name. Rejects with a sentence for people. */
export type Restore = (
  place: RestorePlace,
  task: Pick<CopyTask, "signal" | "deadline" | "onProgress" | "warn">,
) => Promise<string>;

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
   * The member as it is now; null while the agent starts. The primary's `phase` is `open`, and names its epoch. `live.view`
   * is the latest observation of the server.
   */
  member: () => MemberState | null;
  job: (signal: AbortSignal) => Job;
  log: Logger;
}

export interface ArchiveWatcher {
  /** Read for every poll, so it waits for nothing. Undefined until there is something to report. */
  readonly report: ArchiveReport | undefined;
  /** Awaited before other data takes the place of the server's. Never rejects. */
  handOver?: (() => Promise<void>) | undefined;
  close: () => void | Promise<void>;
}

export type ServerFacts = Omit<Manifest, "engine" | "consistentWallMs">;

export interface BackupDriver {
  tool: Tool;
  runAs: RunAs | null;
  /** With these an operator's command finds the server. */
  variables: Record<string, string>;
  /** Called before any tool runs. */
  prepare?: () => void;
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
  /** Called once, when the agent starts. */
  watchArchive?: (host: ArchiveHost) => ArchiveWatcher;
}
