/**
 * The interface that each engine implements for a point-in-time recovery. The rest of this folder manages the directory
 * and the resource limits, and ends the server.
 */
import type { EngineName } from "#shared/domain/position.ts";
import type {
  RestoreAdvice,
  ChosenBackup,
  LastTransaction,
  RecoveryCode,
  RecoveryProgress,
  RecoveryTarget,
} from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../../config/config.ts";
import type { RunAs } from "../../os/account.ts";
import { Refusal } from "../../engine/refusal.ts";
import type { Job } from "../../os/job.ts";

/**
 * A recovery has failed, with a code and a remedy. Any other error that a driver throws is reported as `tool-failed`.
 */
export class RecoveryFailure extends Refusal {
  readonly found: string;
  readonly remedy: string;

  constructor(code: RecoveryCode, found: string, remedy: string) {
    super(code, remedy === "" ? found : `${found}: ${remedy}`);
    this.found = found;
    this.remedy = remedy;
  }
}

/** Where the backups and the archive are, according to `agent.toml`, the flags, or both. Paths are absolute. */
export interface RecoverySource {
  engine: EngineName;
  /** The server of this host's agent, or null on a spare host. It may be stopped, or lost with its disk. */
  member: ServerConfig | null;
  /** The account that runs every job. Null means this process's own account, which is then not root. */
  runAs: RunAs | null;
  /** If absent, the driver looks where packages install the server. */
  binDirectory?: string | undefined;
  /** A superuser that exists in the backup. */
  user?: string | undefined;
  /** The file with the settings needed to read the data, such as keys and libraries. The default is the member's. */
  serverConfig?: string | undefined;
  backupDirectory?: string | undefined;
  /** `backup_restore_command` */
  unpackCommand?: string | undefined;
  stanza?: string | undefined;
  toolConfig?: string | undefined;
  /** The `restore_command`, for PostgreSQL without pgBackRest. The default is the member's. */
  restoreCommand?: string | undefined;
}

/**
 * The paths of a recovery. Only the server's account can access the directories. Any other files that a driver creates
 * go into `directory`.
 */
export interface RecoveryPaths {
  directory: string;
  /**
   * It exists and is empty. It must be the server's working directory, because that is how its processes are found and
   * killed.
   */
  dataDirectory: string;
  /** The directory of the server's Unix socket. Its path is short enough for a socket. */
  socketDirectory: string;
  /** The server's standard output and error. */
  logFile: string;
}

export interface RecoveryWork {
  /** On a member's host, the job's programs have a low priority, and the OOM killer ends them first. */
  job: Job;
  paths: RecoveryPaths;
  /** The directory will be removed afterwards, so nothing needs to be durable, and buffers must be small. */
  isScratch: boolean;
  /** Reports progress. During the step `copying`, the directory's size is reported without any call by the driver. */
  onProgress: (progress: RecoveryProgress) => void;
  /**
   * Runs a server that dies with this process. Resolves to the last lines of its log when it has exited, and never
   * rejects.
   */
  runServer: (args: readonly [string, ...string[]]) => Promise<string>;
  /**
   * Starts a server that outlives this process, unless the recovery fails later. Does not wait until it accepts
   * connections.
   */
  startDetachedServer: (args: readonly [string, ...string[]]) => Promise<void>;
}

export interface TableCheckResult {
  databases: number;
  tables: number;
  /** `name` is the table with its database, as people write it. `detail` is the server's message. */
  damaged: { name: string; detail: string }[];
}

/** A server that has reached the target, and was started by `runServer`. Either `check` or `keep` is called next. */
export interface RecoveredServer {
  lastTransaction: LastTransaction | null;
  /** Reads every table and index with the server's own checks. The server is killed afterwards. */
  check: () => Promise<TableCheckResult>;
  /** Makes the data durable, and leaves a server that accepts clients and outlives this process. */
  keep: () => Promise<{ socket: string; advice: RestoreAdvice }>;
}

export interface RecoveryPlan {
  backup: ChosenBackup;
  /** The most disk space that the directory will need, as far as is known. */
  diskBytes: number;
  /** The memory that the server will need. */
  memoryBytes: number;
  /** Rejects with `ended-early` unless the server was seen to reach the target. */
  recover: (work: RecoveryWork) => Promise<RecoveredServer>;
  /** Called after a check has found no damage. */
  markVerified?: (job: Job) => Promise<void>;
}

export interface RecoveryRequest {
  target: RecoveryTarget;
  /** The label of the backup to start from. The default is the newest that reaches the target. */
  backup?: string | undefined;
  /** PostgreSQL: the timeline to follow; by default the dataservice's. */
  timeline?: number | undefined;
  isScratch: boolean;
  /**
   * Receives the chosen backup's label. The driver calls this before it rejects because of a problem with that
   * particular backup.
   */
  onBackup?: (label: string) => void;
}

/**
 * Chooses the backup, and verifies that the log reaches the target without a gap. Rejects with `no-backup`, or with
 * `not-recoverable` and the times that can be recovered. `latest` is not recoverable if the archive continues after a
 * gap.
 */
export type RecoveryDriver = (source: RecoverySource, job: Job, request: RecoveryRequest) => Promise<RecoveryPlan>;
