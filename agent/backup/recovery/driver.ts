/** What an engine supplies to go back to a time. `./` owns the directory, the limits and the end of the server. */
import type { EngineName } from "#shared/domain/position.ts";
import type {
  Advice,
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

/** Any other error of a driver is reported as `tool-failed`. */
export class RecoveryFailure extends Refusal {
  readonly found: string;
  readonly remedy: string;

  constructor(code: RecoveryCode, found: string, remedy: string) {
    super(code, remedy === "" ? found : `${found}: ${remedy}`);
    this.found = found;
    this.remedy = remedy;
  }
}

/** Where backups and archive are: from `agent.toml`, from flags, or both. Paths are absolute. */
export interface RecoverySource {
  engine: EngineName;
  /** The server of this host's agent; null on a spare host. It may be stopped, or lost with its disk. */
  member: ServerConfig | null;
  /** The account of every job. Null: that of this process, which is not root. */
  runAs: RunAs | null;
  /** If absent, the driver looks where packages install the server. */
  binDirectory?: string | undefined;
  /** A superuser of the backup. */
  user?: string | undefined;
  /** Settings that the data needs, such as keys and libraries. By default the member's. */
  serverConfig?: string | undefined;
  backupDirectory?: string | undefined;
  /** `backup_restore_command` */
  unpackCommand?: string | undefined;
  stanza?: string | undefined;
  toolConfig?: string | undefined;
  /** PostgreSQL without pgBackRest. By default the member's. */
  restoreCommand?: string | undefined;
}

/** All directories belong to the server's account alone. Whatever else a driver makes goes into `directory`. */
export interface RecoveryPlace {
  directory: string;
  /** Exists, and is empty. The server must work in it: that is how its processes are found and ended. */
  dataDirectory: string;
  /** Short enough for a socket's path. */
  socketDirectory: string;
  /** The server's standard output and error. */
  logFile: string;
}

export interface RecoveryWork {
  /** Its programs have a low priority beside a member, and are the first that the kernel ends when memory runs out. */
  job: Job;
  place: RecoveryPlace;
  /** The directory is removed afterwards, so nothing needs to be durable, and buffers must be small. */
  isScratch: boolean;
  /** While the step is `copying`, the directory's size is reported without the driver's help. */
  onProgress: (progress: RecoveryProgress) => void;
  /** Runs a server that dies with this process. Resolves when it has ended, to the last lines of its log; never rejects. */
  runServer: (words: readonly [string, ...string[]]) => Promise<string>;
  /** Starts a server that outlives this process, unless the command still fails. Does not wait until it accepts clients. */
  leaveServer: (words: readonly [string, ...string[]]) => Promise<void>;
}

export interface Checked {
  databases: number;
  tables: number;
  /** `name` as people write it, with its database; `detail` in the server's words. */
  damaged: { name: string; detail: string }[];
}

/** A server that has reached the target, and runs by `runServer`. One of `check` and `keep` follows. */
export interface Recovered {
  lastTransaction: LastTransaction | null;
  /** Reads every table and index with the server's own checks. The server is killed afterwards. */
  check: () => Promise<Checked>;
  /** Makes the data durable, and leaves a server that accepts clients and outlives this process. */
  keep: () => Promise<{ socket: string; advice: Advice }>;
}

export interface RecoveryPlan {
  backup: ChosenBackup;
  /** What the directory will hold at most, as far as that is known. */
  diskBytes: number;
  /** What the server will take. */
  memoryBytes: number;
  /** Rejects with `ended-early` unless the server was seen to reach the target. */
  recover: (work: RecoveryWork) => Promise<Recovered>;
  /** Called after a check has found no damage. */
  markProved?: (job: Job) => Promise<void>;
}

export interface RecoveryRequest {
  target: RecoveryTarget;
  /** The label of the backup to begin with; by default the newest that leads to the target. */
  backup?: string | undefined;
  /** PostgreSQL: the timeline to follow; by default the dataservice's. */
  timeline?: number | undefined;
  isScratch: boolean;
  /** To be called before the plan is rejected for a fault of this backup itself. */
  onBackup?: (label: string) => void;
}

/**
 * Chooses the backup, and proves that the log reaches the target without a gap. Rejects with `no-backup`, or with
 * `not-recoverable` and the times that can be recovered. `latest` is not recoverable if the archive continues behind a gap.
 */
export type RecoveryDriver = (source: RecoverySource, job: Job, request: RecoveryRequest) => Promise<RecoveryPlan>;
