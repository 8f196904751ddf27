/**
 * The interface between an agent and one database server. An engine runs tasks, and makes no decisions about the
 * cluster. Every method settles within its timeout, and none rejects unless its comment says so. An expected failure is
 * returned as a value with a stable code.
 */
import type { Writable } from "node:stream";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { ServerView } from "#shared/core/member/state.ts";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import type {
  Endpoint,
  LogNeed,
  LogPoint,
  SwitchStopOptions,
  SyncSet,
  Upstream,
  ProblemReport,
  InPlace,
  Transaction,
  TransactionOrder,
  Transactions,
  ReachFinding,
} from "#shared/domain/messages.ts";
import type { Lsn } from "#shared/domain/position.ts";
import type { GetDesiredState } from "./conditions.ts";
import type { ConfigDriver } from "./config-driver.ts";
import type { ServerProblemCode } from "#shared/domain/problems/servers.ts";
import type { EngineCheck } from "./requirements.ts";
import type { RawProfile } from "./raw-profile.ts";
import type { Restore } from "./restore.ts";
import type { SessionQuestion, SessionState } from "./session-state.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/** The state of the server at one moment. It is passed to the member's state machine unchanged. */
export type Observation = ServerView;

/** What an engine may do on its own initiative while it observes the server. */
export interface ObserveOptions {
  mayRestart: boolean;
  getDesired?: GetDesiredState;
  /** The primary's address, for as long as the coordinator reports that this server has diverged from it. */
  divergedFrom?: Endpoint | undefined;
  /** What the coordinator has last said in `Reply.hasOldAgents`. */
  hasOldAgents?: boolean | undefined;
}

/** An event after which the server should be observed at once. */
export type EngineHint =
  /** The server's process exited, or the agent lost its connection to the server. */
  | "server-lost"
  /** The replication stream ended, or the idle connection with which the agent monitors the upstream was closed. */
  | "upstream-lost";

export type EngineOutcome =
  /** `value` is a result for the coordinator, and `detail` is for the operator. */
  | { ok: true; value?: string; detail?: string; transactions?: Transactions }
  /** `code` is a stable identifier in kebab case, and `detail` is for the operator. */
  | { ok: false; code: TaskCode; detail: string; transactions?: Transactions };

export interface OtherMember {
  name: string;
  role: "primary" | "replica";
  /** Null until its agent has reported for the first time. */
  server: Endpoint | null;
}

/** The other members, as the coordinator knows them. Any of them may become this server's primary or replica. */
export interface ClusterContext {
  durability: "async" | "sync";
  others: OtherMember[];
}

/** A range of a server's log. */
export interface TailRange {
  timeline: number;
  from: Lsn;
  bytes: number;
  /** For engines whose positions do not count bytes: how many bytes after `from` the range begins. */
  offset?: number | undefined;
  /** How long to wait for the data. */
  withinMs: number;
}

export interface BlockTask {
  drainMs: number;
  /**
   * The `application_name` of the replica that will become the primary. Its stream is watched briefly, because it may
   * be about to catch up.
   */
  successor: string;
  /** If a transaction has been idle for this long, the block ends and reports a stall (`drain-watch.ts`). */
  stallMs?: number | undefined;
  deadlineMs: number;
}

/**
 * Checks whether the server may be opened for writes now. The check takes time, during which the engine prepares the
 * rest of the promotion.
 */
export type MayOpen = () => Promise<EngineOutcome>;

export interface PromotionDetails {
  /** If set, a promotion appends the sessions of readers that it has terminated. */
  terminated?: Transaction[] | undefined;
  /** A replica that is configured to follow this server may have more log. */
  mayLackLog?: true | undefined;
}

/** Always gives permission. For an engine that runs without an agent that could refuse. */
export const alwaysAllow: MayOpen = async () => ({ ok: true });

/**
 * The callbacks with which an automatic rebuild tells `Retention` about the old data that it saves, so that this data
 * can be deleted later.
 */
export interface RetentionHooks {
  /** Called before anything is saved at `path`. */
  register: (path: string) => Promise<void>;
  /** Throws the Refusal `clone-failed` unless there is space for a second copy next to the data directory. */
  ensureSpace: (data: string) => Promise<void>;
}

/** The callbacks and options for copying another server. */
export interface CopyOptions {
  onProgress: (progress: CopyProgress) => void;
  /** Passes a warning on to the transcript of the operation. The copy continues. */
  warn?: (text: string) => void;
  /** Called just before the server's data is replaced. If it refuses, nothing is changed. */
  mayReplace: () => Promise<EngineOutcome>;
  /** Edits the files of a PostgreSQL copy for a new host, before its first start. */
  editCopy?: ((directory: string) => void) | undefined;
  /**
   * Whether a rebuild may keep the data of a server whose errant transactions changed nothing. Such a server is left
   * running.
   */
  mayRepair?: boolean;
  /** Whether the old data may be overwritten. Spec: RECOVER-6 */
  inPlace?: InPlace | undefined;
  /** Set for an automatic rebuild, whose saved data is deleted later. Absent if an operator requested the copy. */
  saving?: RetentionHooks;
  /** Set if the data is to come from a backup. The upstream is then the primary. */
  restore?: Restore;
  /**
   * Asks the source server's agent to send the copy. Rejects with a message for the operator unless the copy arrives
   * complete.
   */
  fetchCopy?: (request: CopyRequest) => Promise<void>;
}

export type CopyRequest = CopyTransferRequest | CopyCheckRequest;

/** A request that transfers nothing, and only checks whether a copy would be complete. */
export interface CopyCheckRequest {
  into: null;
  signal: AbortSignal;
  /** Called if the source's agent reports why the copy would be incomplete. */
  onBlocker: (why: string) => void;
}

export interface CopyTransferRequest {
  /** The replication account's password. Both sides prove that they know it. */
  password: string;
  /** Receives the copy. This stream is ended only if the copy is complete. */
  into: Writable;
  signal: AbortSignal;
  /** Called every few seconds while the source is busy with an earlier copy. */
  onWait: () => void;
  /** Called for each chunk, with the bytes copied so far and the source's estimate of the total. */
  onBytes: (copiedBytes: number, totalBytes: number) => void;
  /** Called for each warning from the source's backup tool. */
  onWarning?: ((text: string) => void) | undefined;
}

/** Makes copies of this host's server, for engines whose servers cannot send a copy themselves. */
export interface CopySource {
  /**
   * Returns why a copy would be incomplete, no matter which member sent it. Returns null if there is no such reason.
   */
  findBlocker: () => Promise<string | null>;
  /** Returns the replication account's password, or an empty string if it has none. */
  password: () => Promise<string>;
  /** Estimates the size of a copy in bytes. Rejects with a message for the operator if no copy can be made. */
  prepare: () => Promise<number>;
  /**
   * Writes a copy for the host `requester`, and leaves `into` open. Returns the backup tool's warnings. Rejects unless
   * the copy is complete.
   */
  write: (requester: string, into: Writable, signal: AbortSignal) => Promise<string[] | void>;
}

/** Options for a copy whose progress nobody watches. */
export const UNWATCHED_COPY: CopyOptions = { onProgress: () => {}, mayReplace: alwaysAllow };

export interface Engine {
  /** Where clients and replicas reach this server. */
  readonly endpoint: Endpoint;
  readonly config?: ConfigDriver;
  /** Absent if a cancel cannot end a commit's wait. `inspect` is like `InspectSession`, and may reject. */
  readonly sessions?: { inspect(question: SessionQuestion): Promise<SessionState | null> } | undefined;
  /**
   * Probes the server, and returns within the probe timeout. A server that has not responded by then is `unresponsive`.
   * Only one probe may run at a time.
   *
   * `mayRestart` allows restarting a standby whose replay is stuck until a restart, for example because its settings
   * are too low. With `getDesired`, the engine's conditions are evaluated too (`conditions.ts`).
   */
  observe(options?: ObserveOptions): Promise<Observation>;
  /** Calls `listener` on every hint, until `close`. */
  onHint(listener: (hint: EngineHint) => void): void;
  /**
   * Starts a stopped server read-only. Succeeds when it accepts connections in recovery, or can be promoted without
   * accepting any (see OPEN-12). Also succeeds if the server is already running read-only.
   */
  start(deadlineMs: number): Promise<EngineOutcome>;
  /** Takes over a running primary, and makes its next start read-only. No client session is affected. */
  adopt(deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Makes a read-only server writable. Its log continues on `timeline` or a higher one. Succeeds when the server
   * accepts writes and its next start would be read-only again.
   *
   * `mayOpen` is checked last; if it refuses, the server stays read-only. Reader sessions that the promotion terminates
   * are added to `details.terminated`.
   */
  promote(timeline: number, deadlineMs: number, mayOpen?: MayOpen, details?: PromotionDetails): Promise<EngineOutcome>;
  /**
   * Makes the server stream from `upstream`, including after a restart. Succeeds once the server is configured and told
   * to start; it may not be streaming yet.
   */
  follow(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome>;
  /** Stops receiving log. Succeeds when the receiver is down and will stay down, even across a restart. */
  freeze(deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Makes certain that the server cannot write, by escalating from a fast stop to an immediate stop to SIGKILL. Only
   * succeeds when none of the server's processes is left. They are found by their working directory, not by their
   * parent, and zombies do not count.
   *
   * With `mayDemote`, a MariaDB or MySQL server may instead keep running as a replica, and the outcome's `value` is
   * then `DEMOTED`. If it had to be stopped anyway, `detail` says why.
   */
  fence(limits: { fastMs: number; killMs: number; deadlineMs: number }, mayDemote?: boolean): Promise<EngineOutcome>;
  /**
   * Waits until no old process of the server can write any more, without disturbing a server that has been restarted.
   * Succeeds when no process is left, or only those of a postmaster in recovery. Kills the orphans of a dead
   * postmaster.
   */
  awaitOldProcesses(deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Writes a checkpoint while clients keep working, so that a clean stop soon afterwards is quick, and reports long
   * transactions. `order` is the coordinator's instruction for those transactions: wait for them, terminate them, or
   * wait for their rollback. The next call cancels such a wait.
   */
  prepareStop(deadlineMs: number, order?: TransactionOrder, stop?: SwitchStopOptions): Promise<EngineOutcome>;
  /**
   * Blocks client sessions for a switch. New and idle sessions are terminated at once, and the others when their
   * transaction ends or after `drainMs`. Replication continues. Succeeds when no client session is left; the value
   * comes from `encodeBlockResult`.
   *
   * The block lasts until `unblockSessions`, the server's exit, or `deadlineMs`, and never outlives this process. If it
   * fails with `sessions-left`, new sessions are admitted again.
   */
  blockSessions(task: BlockTask): Promise<EngineOutcome>;
  /** Ends the session block, if there is one. */
  unblockSessions(deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Checks whether another server accepts writes. The value is `writable`, `read-only` or `no-answer`. A server that
   * responds with an error is alive, and so counts as writable; `detail` has its message.
   */
  probeUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Logs in anew, as a replica on another member's server, or with null as the agent on its own, and checks the login's
   * privileges. It starts no stream, and logs out properly. Never rejects. Spec: REACH-4
   */
  tryLogin(server: Upstream | null, deadlineMs: number): Promise<ReachFinding>;
  /**
   * Rebuilds the data directory from `upstream`, with pg_rewind or the configured clone command. The server's own log
   * beyond `fork` is saved first. Leaves the server stopped, with this host's configuration, and read-only at its next
   * start.
   *
   * Fails with `rebuild-not-allowed`, `rewind-not-possible`, `rewind-failed`, `clone-failed`, `log-not-kept`, or
   * `clone-stuck` (the clone was put in place, does not work, and could not be removed again). After
   * `rebuild-not-allowed` and `log-not-kept`, nothing has been changed.
   */
  rebuild(upstream: Endpoint, fork: LogPoint, deadlineMs: number, options?: CopyOptions): Promise<EngineOutcome>;
  /**
   * Replaces the data directory, whatever it contains, with a copy of `upstream`, which may be a primary or a replica.
   * The old content is kept next to it, and this host's configuration is preserved. Leaves the server stopped, and
   * read-only at its next start.
   *
   * The timeout restarts whenever the copy makes progress. Fails with `clone-failed` or `called-off` (nothing was
   * changed), or with `clone-stuck`.
   */
  provision(upstream: Endpoint, deadlineMs: number, options?: CopyOptions): Promise<EngineOutcome>;
  /**
   * Cancels the copy in a running `provision`, `rebuild` or `takeTail`, or the wait in a `follow`. That task fails with
   * `called-off`.
   */
  cancelCopy(): void;
  /** Stops a read-only server cleanly, and starts it again. Succeeds when it accepts connections in recovery. */
  restart(deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Makes every process of the running server wait for `set.k` of `set.members` before it acknowledges a commit,
   * including after a restart. Succeeds when no process uses another set. Runs concurrently with other tasks. A newer
   * call makes an older one fail with `superseded`.
   */
  sync(set: SyncSet, deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Copies the replication account's current password to the accounts that acknowledge commits. PostgreSQL has no such
   * accounts.
   */
  copyAccounts?(): Promise<EngineOutcome>;
  /** Lets the replication account log in from the members' addresses. For PostgreSQL that is a matter of files. */
  admit?(admissions: Admissions): Promise<void>;
  /**
   * Makes the server retain the log that the other members need, and no more. Runs concurrently with other tasks. Never
   * throws.
   */
  keepLog(needs: readonly LogNeed[]): void;
  /** Says after how long the coordinator will let waiting commits continue; null if it will not. Never throws. */
  expectDegrade(afterMs: number | null): void;
  /**
   * Reads a range of the log from a dead server's files. The result is shorter than requested if the log ends earlier.
   * Rejects if the log cannot be read.
   */
  readTail(range: Omit<TailRange, "withinMs">): Promise<Buffer>;
  /**
   * Gives a standby the end of a dead primary's log that it is missing (the tail), up to `until`, in chunks from
   * `fetch`. The standby must not be receiving. Succeeds when the tail is replayed; the value is its length in bytes.
   * After any failure the standby is still at some position of the same log, and may be promoted there.
   */
  takeTail(until: LogPoint, fetch: (range: TailRange) => Promise<Buffer>, deadlineMs: number): Promise<EngineOutcome>;
  /**
   * Checks the server and its configuration, without changing anything. `among` has the other members, if they are
   * known.
   */
  check(among?: Promise<ClusterContext | null>): Promise<EngineCheck[]>;
  /**
   * Queries the running server's configuration. Runs concurrently with other tasks. Rejects if the server does not
   * respond.
   */
  readProfile(deadlineMs: number): Promise<RawProfile>;
  /** Closes connections, watches and timers. The server keeps running. */
  close(): Promise<void>;
}

/**
 * Builds a problem report. `detail` and `names` are truncated to their limits, because the coordinator would otherwise
 * reject the whole poll.
 */
export function problemReport(code: ServerProblemCode, detail: string, names?: readonly string[]): ProblemReport {
  const facts = names && {
    names: names.slice(0, MAX_HEALTH_REPORT.names).map((name) => name.slice(0, MAX_HEALTH_REPORT.name)),
  };
  return { code, detail: detail.slice(0, MAX_HEALTH_REPORT.detail), ...facts };
}

/** `cause` says whether the fault is in the account, which replicates, or in this one server's login rules. */
export function refusedStreamReport(
  { found, remedy = "" }: { found: string; remedy?: string | undefined },
  cause: "account" | "rule" | "other",
): ProblemReport {
  const [detail, advice] = [found, remedy && `${remedy.charAt(0).toUpperCase()}${remedy.slice(1)}`];
  const { detail: max } = MAX_HEALTH_REPORT;
  return { code: "replication-refused", detail: detail.slice(0, max), remedy: advice.slice(0, max), names: [cause] };
}

/** A delayed replica only switches to another upstream after its delay has passed. */
export const DELAYED_REPLICA_PROBLEM = problemReport(
  "not-streaming",
  "it is a delayed replica, and first applies what it has received",
  ["delay"],
);

/** What is known of the other members' addresses. */
export interface Admissions {
  /** Each one's address, or null while that is not known. Null if it is not known which members there are. */
  members: ReadonlyMap<string, string | null> | null;
  /** The address from which a member's connections arrive. Behind NAT, or on a host with several, it is another. */
  sources?: ReadonlyMap<string, string>;
}
