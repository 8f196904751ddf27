/**
 * What MariaDB and MySQL do differently. `../mariadb/engine.ts` and `../mysql/engine.ts` each supply a dialect; the driver,
 * the probe and the rebuild in this folder serve both.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { MayOpen, ClusterContext } from "../engine.ts";
import type { LogWalker } from "./log/tail.ts";
import type { ConditionSet } from "./conditions/table.ts";
import type { ConnectionTarget, ServerConnection, QueryFn } from "./connection/connection.ts";
import type { Control } from "./control.ts";
import type { GtidDialect } from "./errant/find.ts";
import type { BinlogOptions } from "./options.ts";
import type { LogReader, RemoteTargetFactory } from "./probe/log-reader.ts";
import type { RebuildContext } from "./rebuild/rebuild.ts";
import type { Login } from "./replication/login.ts";
import type { SemiSyncDialect } from "./replication/semi-sync.ts";
import type { RelayLogApplier } from "./replication/take-tail.ts";
import type { QueryTimeline } from "./service-table.ts";
import type { Program } from "./server/start.ts";
import type { EngineCheck } from "../requirements.ts";

export interface Dialect {
  engine: "mariadb" | "mysql";
  program: Program;
  /** Reads the variables that SET PERSIST has stored, which override the option files. Throws a Refusal. */
  persisted?: (dataDirectory: string) => Record<string, string>;
  /**
   * Columns for the probe's SELECT: those that `conditions.everyProbe` needs, and `logs_all`, which says whether the
   * binary log records everything that the server writes and applies.
   */
  columns: string;
  conditions: ConditionSet;
  /** The privileges that the agent's account needs. */
  rights: readonly string[];
  /**
   * The statement that shows the status of the binary log. It returns no row if the server writes no binary log, and it
   * waits for a write to the log that is in progress.
   */
  logStatusSql: (version: string) => string;
  /** A query for the `id` of each statement that is committing. */
  committingSql: string;
  logReader: (member: string, remote: RemoteTargetFactory) => LogReader;
  /** Returns the function that scans a binary log file of the server with this data directory. */
  walk: (dataDirectory: string) => LogWalker;
  /**
   * Returns the sequence number of the last transaction before this binary log file, as recorded at the file's start.
   */
  numberBefore: (file: string, dataDirectory: string) => Promise<number>;
  receiving: RelayLogApplier;
  gtids: GtidDialect;
  queryTimeline?: QueryTimeline;
  follow: (control: Control, upstream: Endpoint, login: Login) => Promise<void>;
  adopt: (control: Control) => Promise<void>;
  promote: (control: Control, promotion: PromotionContext) => Promise<void>;
  /** Clean-up that runs in the background after a promotion. */
  afterPromotion?: (options: BinlogOptions, connection: ServerConnection, ms: number) => Promise<void>;
  /** Stops a server that a package's script has started, and is waiting for in vain. */
  releasePackageScript?: (options: BinlogOptions) => Promise<void>;
  /** Prepares a running server so that it exits quickly on SIGTERM. Null if it does so anyway. */
  beforeStop: ((connection: ServerConnection, ms: number) => Promise<void>) | null;
  /** Replaces `beforeStop` when a switch stops the server while it is keeping client sessions out. */
  beforeSwitchStop?: (connection: ServerConnection, ms: number) => Promise<void>;
  /**
   * Runs before `beforeStop`, and deals with the commits that wait for a replica. If `isDone` is true, the
   * caller uses SIGKILL, because a clean shutdown would save nothing more, or report a waiting commit as successful.
   */
  endCommits: (
    connection: ServerConnection,
    ms: number,
    stop: { dataDirectory: string; isForSwitch: boolean },
  ) => Promise<{ isDone: boolean }>;
  demotion: DemotionDialect;
  semiSync: SemiSyncDialect;
  /** Frees a primary's hung dump threads, which keep their replicas from reconnecting. Returns how many there were. */
  freeStreams?: (connection: ServerConnection, replica: ServerConnection) => Promise<number>;
  /** What a running replica needs more often than it is probed, and the risk if that fails. */
  replicaDuties: readonly { create: ReplicaDuty; risk: string }[];
  rebuild: (control: RebuildContext) => Promise<string>;
  check: (options: BinlogOptions, targets: CheckTargets) => Promise<EngineCheck[]>;
}

/** Returns the function that does one round of the work. `query` is only for statements that never block. */
export type ReplicaDuty = (means: {
  options: BinlogOptions;
  query: QueryFn;
  remote: (server: Endpoint, user: string) => ConnectionTarget;
  /** Runs `work` as a task of the engine. */
  run: (work: (control: Control) => Promise<void>) => Promise<void>;
}) => () => Promise<void>;

export interface CheckTargets {
  /** The logins to the local server: the agent's own, and the one that replicas use. */
  own: ConnectionTarget;
  replicator: ConnectionTarget;
  /** The other members; null if the coordinator does not report them. */
  among: Promise<ClusterContext | null> | undefined;
}

export interface PromotionContext {
  timeline: number;
  mayOpen: MayOpen;
  /** Whether the server has written while its binary log had stopped. */
  isStopUnmarked: boolean;
  /**
   * Blocks statements such as `CREATE USER` until `k` replicas are connected. Call it once commits are set to wait for
   * `k` replicas, just before clients may write.
   */
  holdAccounts: (k: number) => Promise<void>;
  /** Creates a connection for the promotion's own use. */
  connect: () => ServerConnection;
}

export interface DemotionDialect {
  /** After these statements no commit is in progress, and no account can begin one. */
  barrier: readonly string[];
  /** Whether some accounts are blocked only as long as the session that ran `barrier` stays open. */
  holdsLock: boolean;
  /** Makes `read_only` apply to the later sessions of privileged accounts, and to their routines. */
  revokeExemptions?: (control: Control) => Promise<void>;
}
