/** Observes a server: by queries while it runs, and from its files when it is dead. */
import { dirname, resolve } from "node:path";
import { POSITION_REFUSED } from "#shared/domain/engines.ts";
import { type LogPoint, UNKNOWN_HEALTH, type ProblemReport } from "#shared/domain/messages.ts";
import { parseLsn, formatLsn, positionNumber, type Position } from "#shared/domain/position.ts";
import { Deadline, OutOfTime, withTimeout } from "../../../os/deadline.ts";
import { AckTimer } from "../../ack-timer.ts";
import type { Supervision } from "../../driver.ts";
import { type Observation, DELAYED_REPLICA_PROBLEM, problemReport } from "../../engine.ts";
import { isDiskFull } from "../../space.ts";
import { readProcessIoBytes } from "../../../os/disks.ts";
import { tryFindServerProcess, serverProcesses } from "../../../os/processes.ts";
import { listListeningSockets } from "../../../os/sockets.ts";
import { StartProgress } from "../../start-progress.ts";
import { isLogClosed, LogStart } from "../log/files.ts";
import type { LogBookmark } from "../log/newest-file.ts";
import type { ProbeSample } from "../conditions/table.ts";
import {
  readSemiSyncState,
  UnmanagedSemiSyncWatch,
  ReplicaShortageTimer,
  toAckSample,
  UnacknowledgedCommits,
} from "../conditions/semi-sync.ts";
import type { AcceptWatch } from "../../watches.ts";
import { watchListener, CommitWatch, StoppedApplier } from "./watches.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  isEnabled,
  isServerError,
  type QueryFn,
  type Row,
  ServerConnection,
  columnText,
  TOO_MANY_CONNECTIONS,
} from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import { findServiceFault, readServiceRows } from "../service-table.ts";
import { LogHistory } from "../errant/history.ts";
import { isLoginRefused, PLUGIN_NOT_LOADED } from "../replication/login.ts";
import {
  readReplicationConnections,
  isConnectionRunning,
  findNamedConnectionProblems,
  findOutsideSourceProblems,
} from "../replication/named-connections.ts";
import { watchFilters } from "../replication/filters.ts";
import { resolveRelayIndex, replicaStatus } from "../replication/status.ts";
import { updateMetadata, readMetadata, isWithoutTables } from "../server/metadata.ts";
import { CommitProgress } from "./commit-work.ts";
import { GlobalLockWatch } from "./global-lock.ts";
import type { LogReader, RemoteTargetFactory } from "./log-reader.ts";
import type { PendingSettings } from "./pending-settings.ts";
import { findReplayFailure } from "./replay-failure.ts";
import { StatusSession } from "./status-session.ts";
import { ReplacedProgramWatch } from "../../replaced-program.ts";
import { retry } from "../../../os/wait.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

const PURGE_RETRY = { times: 10, everyMs: 10 };
const LOGIN_CHECK_MS = 2_000;
const LONG_COMMIT_MS = 500;
const FACTS_SQL = `
  SELECT @@global.read_only AS read_only, @@version AS version, @@global.log_bin_index AS log_index,
    @@global.relay_log_index AS relay_index, @@global.innodb_read_only AS innodb_read_only`;

const ACCESS_DENIED = 1_045;
const LOG_STOPPED = problemReport("log-stopped", "the server could not rotate it");

type ProbeResult = { kind: "answered"; observation: Observation } | { kind: "failed"; error: unknown };

interface FinalPositions {
  position: Position | null;
  shutdownLsn: Observation["shutdownLsn"];
  tail: LogPoint | null;
}

export interface ProbeOptions {
  dialect: Dialect;
  /** The member's name. */
  member: string;
  dataDirectory: string;
  pending: PendingSettings;
  target: ConnectionTarget;
  remote: RemoteTargetFactory;
  timeoutMs: number;
  /** Called when the server ends the connection. */
  onLost: () => void;
  tasks: Pick<Supervision, "isIdle" | "lastTaskEndMs">;
  /** Whether the server is only watched, not managed. It then has no `interrex.service` table. */
  isWatched?: boolean;
  isBootstrapped?: () => boolean;
}

export class Probe {
  /** `@@version`, once the server has responded. */
  version = "";
  readonly #options: ProbeOptions;
  readonly #connection: ServerConnection;
  #last: Observation | null = null;
  #pending: Promise<ProbeResult> | null = null;
  /** When the latest probe began. */
  #beganMs = 0;
  #systemId: string | null = null;
  /** While this is set, each probe reads `interrex.service`. Otherwise a client's lock on it could block the probes. */
  #isServiceTableInDoubt = true;
  readonly #log: LogReader;
  readonly #logStart: LogStart;
  readonly #commits = new CommitWatch();
  readonly #commitProgress: CommitProgress;
  #globalLock = new GlobalLockWatch();
  readonly #accepts: AcceptWatch;
  readonly #start = new StartProgress(() => this.#startBytes());
  readonly #applier = new StoppedApplier();
  readonly #acks = new AckTimer();
  readonly #status: StatusSession;
  readonly #shortage = new ReplicaShortageTimer();
  readonly #unmanagedSemiSync = new UnmanagedSemiSyncWatch();
  readonly unacknowledged = new UnacknowledgedCommits();
  readonly history: LogHistory;
  /**
   * The values that the last probe read for the continuous checks in `../conditions/`; null if a task ran during that
   * probe.
   */
  sample: ProbeSample | null = null;
  /** The row of `SHOW REPLICA STATUS` at the last probe. */
  replica: Row | undefined;
  /**
   * Whether the server was seen to have stopped writing its binary log. Its files then do not show all of its
   * transactions.
   */
  #hasLogStopped = false;
  /** Since when the replica has been unable to reach its upstream. */
  #unreachableSince: number | null = null;
  /** The positions read from the dead server's files; null while the server runs. */
  #finalPositions: Promise<FinalPositions> | null = null;
  /** The account with which the replica logs in to its upstream; null if it has no upstream. */
  login: { user: string; isRefused: boolean } | null = null;
  #program: ReplacedProgramWatch | undefined;
  /** Set while commits wait for an acknowledgement, and otherwise null. `streams` lists the ids of the dump threads. */
  waiting: { streams: string; areTooFew: boolean } | null = null;
  /** Whether commits should wait for a replica, but return at once because the binary log has stopped. */
  commitsBypassReplicas = false;
  /** Set while the agent starts the server. A server that does not respond is then reported as starting. */
  isStarting = false;
  /** Set while the agent prepares a stop. No new session is opened then, because it would delay the stop. */
  isStopping = false;

  constructor(options: ProbeOptions) {
    this.#options = options;
    this.#commitProgress = new CommitProgress(options);
    this.history = new LogHistory(options.dialect.gtids, options.dataDirectory);
    this.#accepts = watchListener(options.target);
    this.#log = options.dialect.logReader(options.member, options.remote);
    this.#logStart = new LogStart(options.dialect.numberBefore);
    this.#connection = new ServerConnection(options.target, options.onLost);
    this.#status = new StatusSession(options.target, (sql) => this.#connection.query(sql));
  }

  get isConnected(): boolean {
    return this.#connection.isUp;
  }

  /**
   * Identifies one run of the server: the number changes whenever the server may have restarted. It is the count of the
   * probe's logins. No session survives a restart, so this also catches a restart between two probes.
   */
  get life(): number {
    return this.#connection.logins;
  }

  get sessions(): (number | null)[] {
    return [this.#connection.id, this.#status.connection.id];
  }

  /** Pass a session other than the probe's. The next probe reports what this has found. */
  async checkServiceTable(query: QueryFn): Promise<void> {
    const fault = await findServiceFault(query, this.#systemId ?? "0", this.#options.dialect.queryTimeline);
    this.#isServiceTableInDoubt ||= fault !== null;
  }

  /** Call this when the data directory has been replaced, so that nothing about the old one is reported again. */
  forget(): void {
    this.#last = null;
    this.#systemId = null;
    this.#isServiceTableInDoubt = true;
    this.#log.forget();
    this.history.forget();
    this.#hasLogStopped = false;
    this.#finalPositions = null;
  }

  /**
   * Whether the binary log should be rotated, because its newest file would take long to read: for the agent after a
   * stop, or for a replica's dump thread, which scans it from the start. Returns false on a full disk, because a server
   * that fails to rotate stops logging.
   */
  async needsNewLogFile(reader: "agent" | "dump-thread"): Promise<boolean> {
    const { dataDirectory } = this.#options;
    const { logIndex } = readMetadata(dataDirectory);
    if (logIndex === null || (await this.#log.newest.isQuickToRead(logIndex, dataDirectory, reader === "dump-thread")))
      return false;
    return !isDiskFull(dirname(logIndex));
  }

  /** Resolves when the probe that is currently running, if any, has ended. */
  async settled(): Promise<void> {
    await this.#pending;
  }

  /** Probes anew, and returns whether the option files or the executable have changed since the server's start. */
  async isRestartPending(): Promise<boolean> {
    await this.settled();
    this.#options.pending.expire();
    return (await this.observe()).health.troubles.some(({ code }) => code === "restart-pending");
  }

  /**
   * Call this when the server has been made writable. If it hangs before any probe has seen it as a primary, the hang
   * is then still reported as blocking commits.
   */
  expectPrimary(): void {
    this.#commits.recordCommitting([], "");
    this.#globalLock = new GlobalLockWatch();
  }

  /**
   * Returns where to start searching the binary log for the transactions after a sequence number, or null if that is
   * unknown.
   */
  findBookmarkBefore(sequence: number): LogBookmark | null {
    return this.#log.newest.findBookmarkBefore(sequence);
  }

  /** Whether the replica's I/O thread has noticed the end of its stream. Rejects if the query fails. */
  async hasReceiverEnded(): Promise<boolean> {
    if (this.isStopping) return true;
    const replica = await replicaStatus((sql) => this.#connection.query(sql));
    return !parseReceiver(replica).streaming;
  }

  /**
   * Runs a statement on the probe's connection. Use it only for statements that never block. Rejects if the query
   * fails.
   */
  async query(sql: string): Promise<Row[]> {
    if (this.isStopping) throw new Error("the server is being stopped");
    return this.#status.query(sql);
  }

  close(): void {
    this.#accepts.close();
    this.#commitProgress.close();
    this.#log.close?.();
    this.#status.connection.discard();
    this.#connection.discard();
  }

  /** Resolves within the probe timeout and never rejects. While an earlier probe hangs, no second one is started. */
  async observe(): Promise<Observation> {
    const joins = this.#pending !== null && !this.#isOutdated;
    const seen = await this.#observe();
    const isLate = joins && seen.report.state !== "stopped";
    const observation: Observation = isLate ? { ...seen, isLate } : seen;
    if ((observation.health.commitWaitMs ?? 0) >= LONG_COMMIT_MS && !this.isStopping)
      void this.#commitProgress.isProgressing().then((hasProgress) => hasProgress && this.#commits.recordProgress());
    // The replicas that the commits wait for may be unable to log in, so a login is tested soon.
    if (this.waiting?.areTooFew === true) this.#accepts.checkWithin(LOGIN_CHECK_MS);
    return this.isStopping ? observation : this.#start.annotate(this.#accepts.annotate(observation));
  }

  /**
   * Returns the bytes that a starting server has read and written, or null if no server is starting. A server counts as
   * starting while the agent starts it, or while it does not listen yet, because it listens only after crash recovery.
   */
  #startBytes(): number | null {
    const pid = tryFindServerProcess(this.#options.dataDirectory);
    return pid === null || (!this.isStarting && listListeningSockets(pid).length > 0) ? null : readProcessIoBytes(pid);
  }

  /**
   * Whether a task has ended since the latest probe began. Such a probe could report a server as read-only that has
   * just been promoted.
   */
  get #isOutdated(): boolean {
    return this.#beganMs < this.#options.tasks.lastTaskEndMs;
  }

  async #observe(): Promise<Observation> {
    const deadline = new Deadline(this.#options.timeoutMs);
    try {
      if (this.#pending && this.#isOutdated) await withTimeout(this.#pending, deadline.remainingMs, "the server");
      this.#pending ??= this.#runProbe();
      const result = await withTimeout(this.#pending, deadline.remainingMs, "the server");
      return result.kind === "answered" ? result.observation : await this.#observeAfterError(result.error);
    } catch (error) {
      // After a timeout, the server is reported as stopped if its process is gone. Any other error here means that the
      // check for processes failed, which does not prove that the server has exited.
      return error instanceof OutOfTime && this.#isGone()
        ? this.#observeStopped()
        : this.#lastKnownObservation({ state: this.isStarting ? "starting" : "unresponsive" }, error);
    }
  }

  async #runProbe(): Promise<ProbeResult> {
    this.#beganMs = performance.now();
    try {
      const observation = await this.#inspectWithRetry();
      this.#last = observation;
      this.#finalPositions = null;
      return { kind: "answered", observation };
    } catch (error) {
      return { kind: "failed", error };
    } finally {
      this.#pending = null;
    }
  }

  /**
   * Retries when a file has vanished. A server deletes its relay log when its upstream changes, even while the probe
   * reads it, and that is no sign of a failure.
   */
  #inspectWithRetry(): Promise<Observation> {
    const isPurged = ({ code, syscall }: NodeJS.ErrnoException) => code === "ENOENT" && syscall !== "connect";
    return retry(PURGE_RETRY, () => this.#inspect(), isPurged);
  }

  async #inspect(): Promise<Observation> {
    const { dataDirectory, dialect, tasks } = this.#options;
    if (this.isStopping) throw new Error("the server is being stopped");
    const columns = `${dialect.columns}, ${this.#log.columns}, @@global.${dialect.gtids.variable} AS history`;
    const facts = await this.#connection.queryOne(`${FACTS_SQL}, ${columns}`);
    const connections = await readReplicationConnections((sql) => this.#connection.query(sql), dialect.engine);
    const replica = connections.managed;
    this.login = replica ? parseReplicaLogin(replica) : null;
    const problems = await this.#identify();
    const isReadOnly = isEnabled(facts["read_only"]);
    // Whether the agent has set up semi-synchronous replication. If an operator has set it up instead, it is not part
    // of the dataservice's guarantees.
    const stored = readMetadata(dataDirectory);
    const isSet = this.commitsBypassReplicas || stored.awaited > 0;
    const mayBlock = isSet && !isReadOnly && dialect.engine === "mariadb";
    const { isStale, ...sync } = mayBlock
      ? await this.#status.read()
      : { ...(await readSemiSyncState((sql) => this.query(sql), { isSet, isReadOnly })), isStale: false };
    if (!isSet) problems.push(...(await this.#unmanagedSemiSync.findProblems((sql) => this.query(sql))));
    const { semiSync } = sync;
    const tooFewMs = this.#shortage.update(sync);
    this.waiting =
      Number(semiSync?.["wait_sessions"]) > 0 ? { ...(await this.#listDumpThreads()), areTooFew: tooFewMs > 0 } : null;
    const unacknowledged = this.unacknowledged.update(sync);
    const isAtRest = tasks.isIdle && !this.#isOutdated;
    this.sample =
      isAtRest && !isStale ? { settings: facts, ...sync, metadata: stored, unacknowledged, tooFewMs } : null;
    this.replica = replica;
    const relayIndex = resolveRelayIndex(facts["relay_index"], replica, dataDirectory);
    const logIndex = facts["log_index"] ? resolve(dataDirectory, columnText(facts["log_index"])) : null;
    // If the start of the log cannot be read, nothing counts as purged.
    const firstKept = logIndex === null ? null : await this.#logStart.find(logIndex, dataDirectory).catch(() => null);
    if (isReadOnly) this.#commits.end();
    const commitWaitMs = isReadOnly ? null : await this.#measureCommitWait(logIndex);
    const systemId = this.#systemId;
    const metadata = updateMetadata(dataDirectory, {
      systemId,
      logIndex,
      relayIndex,
      purged: columnText(facts["purged"]),
    });
    const log = await this.#log.readRunning({
      life: this.life,
      facts,
      isReadOnly,
      replica,
      systemId: systemId ?? "0",
      dataDirectory,
      relayIndex,
      metadata,
      query: (sql) => this.#connection.query(sql),
    });
    if (logIndex !== null) void this.#log.newest.readAhead(logIndex, dataDirectory);
    const logStart = firstKept ?? log.start ?? null;
    const version = (this.version = columnText(facts["version"]));
    const logsAll = isEnabled(facts["logs_all"]);
    this.#hasLogStopped = logsAll && logIndex !== null && (await this.#isLogStopped(logIndex, version));
    if (this.#hasLogStopped && isReadOnly) updateMetadata(dataDirectory, { hasLogGap: true });
    this.commitsBypassReplicas = this.#hasLogStopped && semiSync !== null;
    const hasUnmanagedConnection = isReadOnly && connections.named.some(isConnectionRunning);
    // A MySQL server that is only watched may replicate without GTIDs.
    const hasGtids = this.#options.isWatched !== true || (log.position !== null && positionNumber(log.position) > 0);
    const isKnown = systemId !== null && logsAll && hasGtids && !this.#hasLogStopped && !hasUnmanagedConnection;
    const position = isKnown ? log.position : null;
    // Lost GTIDs are not tracked for a server that is only watched, because whoever manages it may reset its binary
    // log.
    if (this.#options.isWatched !== true) {
      const isLasting = tasks.isIdle && !this.#isOutdated && position !== null && position.own === undefined;
      this.history.record({ gtids: columnText(facts["history"]), life: this.life, isLasting });
      if (!isReadOnly && (!logsAll || this.#hasLogStopped)) this.history.recordUnloggedWrites(this.#hasLogStopped);
      if (isReadOnly) problems.push(...watchFilters(dataDirectory, replica));
    }
    problems.push(...this.history.problems, ...findNamedConnectionProblems(connections, this.#options.member));
    if (!isReadOnly) problems.push(...findOutsideSourceProblems(connections), ...findReadOnlyProblems(facts));
    if (!isReadOnly && !this.commitsBypassReplicas)
      problems.push(...(await this.#globalLock.findProblems((sql) => this.query(sql))));
    // The server can go on for hours in the files that it has open.
    if (isWithoutTables(dataDirectory)) problems.unshift(problemReport("data-deleted", ""));
    if (this.#hasLogStopped) problems.push(isReadOnly ? LOG_STOPPED : { ...LOG_STOPPED, breaks: ["G2", "G5"] });
    if (!logsAll) problems.push(problemReport("log-incomplete", "log_bin and log_slave_updates are not both on"));
    problems.push(...log.troubles, ...this.#applier.findProblems(isReadOnly ? replica : undefined, isAtRest));
    if (isReadOnly) problems.push(...(await findReplayFailure((sql) => this.#connection.query(sql), replica)));
    const pending = await this.#options.pending.check((sql) => this.#connection.query(sql), version);
    const replaced = pending ?? (this.#program ??= new ReplacedProgramWatch(dataDirectory)).problem;
    const isBehind = isReadOnly && position !== null && (log.passed ?? log.applied) < positionNumber(position);
    const streamProblems = this.#findReplicationProblems(isReadOnly ? replica : undefined);
    // A client's lock is reported only if nothing else explains why the I/O thread is stopped. A replication delay, or
    // a position that the primary refuses, would still stop the replica without the lock.
    const isUnexplained = replica?.["Slave_IO_Running"] === "No" && !streamProblems.some(({ names }) => names);
    const lockProblem = isBehind && isUnexplained ? await this.#findBlockingLock() : null;
    const troubles = [...problems, ...(lockProblem ? [lockProblem] : streamProblems)];
    if (replaced) troubles.push(replaced);
    return {
      engine: dialect.engine,
      report: { state: "running", inRecovery: isReadOnly, writable: !isReadOnly },
      engineVersion: version.replace(/-MariaDB.*$/, ""),
      systemId,
      position,
      isWhole: true,
      applied: log.applied,
      latencyMs: isReadOnly ? computeLatency(replica, log.passed ?? log.applied, position) : 0,
      receiver: parseReceiver(isReadOnly ? replica : undefined),
      shutdownLsn: null,
      tail: null,
      health: {
        ...UNKNOWN_HEALTH,
        commitWaitMs,
        ...this.#acks.update(this.commitsBypassReplicas ? null : toAckSample(sync)),
        ...(isReadOnly && parseStreamOffset(replica)),
        ...(isReadOnly &&
          Number(replica?.["SQL_Delay"]) > 0 && {
            delay: troubles.includes(DELAYED_REPLICA_PROBLEM) ? "awaited" : "set",
          }),
        ...(log.unlogged ? { unlogged: log.unlogged } : {}),
        logStart: logStart === null ? null : formatLsn(BigInt(logStart)),
        troubles: troubles.slice(0, MAX_HEALTH_REPORT.count),
      },
    };
  }

  /**
   * Whether the server has stopped writing its binary log. That happens when a rotation fails: the server then keeps
   * serving without a log until it is restarted.
   */
  async #isLogStopped(logIndex: string, version: string): Promise<boolean> {
    // The file is checked first, because the query could block on a hanging disk. An unreadable file counts as closed,
    // because whatever stops a log can also make its files unreadable.
    const isClosed =
      this.#hasLogStopped || (await isLogClosed(logIndex, this.#options.dataDirectory).catch(() => true));
    return isClosed && (await this.#connection.query(this.#options.dialect.logStatusSql(version))).length === 0;
  }

  /**
   * Finds the id of the dataservice that the server belongs to. After the bootstrap the recorded id counts, because a
   * dump may replace the table, and the coordinator would then refuse this member. Spec: FOUND-15
   */
  async #identify(): Promise<ProblemReport[]> {
    const { isWatched, isBootstrapped, dataDirectory, dialect } = this.#options;
    if (isWatched === true) this.#systemId = "0";
    if (isWatched === true || !this.#isServiceTableInDoubt) return [];
    const query = (sql: string) => this.#connection.query(sql);
    if (isBootstrapped?.() === true) this.#systemId ??= readMetadata(dataDirectory).systemId;
    if (isBootstrapped?.() !== true || this.#systemId === null)
      this.#systemId = (await readServiceRows(query)).map(({ id }) => String(id))[0] ?? this.#systemId;
    const fault = await findServiceFault(query, this.#systemId ?? "0", dialect.queryTimeline);
    this.#isServiceTableInDoubt = fault !== null || this.#systemId === null;
    return fault === null ? [] : [problemReport("no-service-table", fault)];
  }

  #findReplicationProblems(replica: Row | undefined): ProblemReport[] {
    const isUnreachable = replica !== undefined && UNREACHABLE.has(Number(replica["Last_IO_Errno"]));
    this.#unreachableSince = isUnreachable ? (this.#unreachableSince ?? performance.now()) : null;
    const isNew = this.#unreachableSince !== null && performance.now() - this.#unreachableSince < UNREACHABLE_MS;
    const troubles = replica ? findIoThreadProblems(replica) : [];
    return isNew ? troubles.filter(({ code }) => code !== "not-streaming") : troubles;
  }

  /**
   * Reports an SQL thread that waits for a client's lock. That keeps the replica from following a new primary, because
   * it must apply its relay log first. Its status does not reveal the cause, and still shows the error of the old
   * stream.
   */
  async #findBlockingLock(): Promise<ProblemReport | null> {
    const [waiting] = await this.#connection.query(
      "SELECT id AS id FROM information_schema.processlist WHERE user = 'system user' AND state LIKE 'Waiting for % lock'",
    );
    const detail = "it must first apply its relay log, which waits for a client's lock, such as a dump's or a backup's";
    return waiting ? problemReport("not-streaming", detail, ["lock"]) : null;
  }

  async #measureCommitWait(logIndex: string | null): Promise<number | null> {
    const rows = await this.#connection.query(this.#options.dialect.committingSql);
    const statements = rows.map((row) => String(row["id"]));
    return this.#commits.recordCommitting(
      statements,
      JSON.stringify(await this.#commitProgress.flush.note(logIndex, statements)),
    );
  }

  async #listDumpThreads(): Promise<{ streams: string }> {
    const streams = await this.#connection.query(
      "SELECT id AS id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' ORDER BY id",
    );
    return { streams: streams.map(({ id }) => String(id)).join() };
  }

  async #observeAfterError(error: unknown): Promise<Observation> {
    if (this.#isGone()) return this.#observeStopped();
    return this.#lastKnownObservation({ state: this.isStarting ? "starting" : "unresponsive" }, error);
  }

  /** Whether no server process exists. Throws if that cannot be determined. */
  #isGone(): boolean {
    return serverProcesses(this.#options.dataDirectory).length === 0;
  }

  async #observeStopped(): Promise<Observation> {
    this.#commits.end();
    this.#applier.forget();
    this.commitsBypassReplicas = false;
    const seen = this.#lastKnownObservation({ state: "stopped" });
    if (isWithoutTables(this.#options.dataDirectory)) return { ...seen, isEmpty: true };
    if (this.#hasLogStopped) return { ...seen, isWhole: true };
    this.#finalPositions ??= this.#readDead();
    // If the log is long, reading continues in the background, and a later probe reports the result.
    const positions = await withTimeout(this.#finalPositions, this.#options.timeoutMs, "its log").catch(() => null);
    if (!positions?.position) return seen;
    return { ...seen, ...positions, systemId: positions.position.systemId, isWhole: true };
  }

  /** Reads the final position from the dead server's binary log. Spec: CHOOSE-10, SWITCH-4 */
  async #readDead(): Promise<FinalPositions> {
    const { dataDirectory } = this.#options;
    const kept = readMetadata(dataDirectory);
    const { logIndex, systemId } = kept;
    if (logIndex === null || systemId === null) return { position: null, shutdownLsn: null, tail: null };
    const { position, isClosed } = await this.#log.readDead({ ...kept, dataDirectory, logIndex, systemId });
    const { timeline, lsn } = position;
    // `tail` offers the end of this log to replicas that lack it. They may lack it even after a clean shutdown, which
    // does not wait for them.
    const tail = { timeline, lsn };
    if (!isClosed) return { position, shutdownLsn: null, tail };
    // `shutdownLsn` must be where the last record begins, so that a replica that is past it has everything. Here that
    // is the last sequence number minus one.
    const end = parseLsn(lsn);
    return { position, shutdownLsn: formatLsn(end === 0n ? 0n : end - 1n), tail };
  }

  /** Builds the observation of a server that does not respond, from what the last successful probe saw. */
  #lastKnownObservation(report: Observation["report"], error?: unknown): Observation {
    const last = this.#last;
    const unlogged = last?.health.unlogged;
    const refusal = error === undefined ? null : toRefusalProblem(error);
    if (refusal !== null) this.#commits.forget();
    const commitWaitMs = report.state === "unresponsive" && refusal === null ? this.#commits.recordNoResponse() : null;
    return {
      engine: this.#options.dialect.engine,
      report,
      engineVersion: last?.engineVersion ?? "",
      systemId: last?.systemId ?? null,
      position: last?.position ?? null,
      isWhole: false,
      applied: last?.applied ?? null,
      latencyMs: last?.latencyMs ?? null,
      receiver: { streaming: false, configured: last?.receiver.configured ?? null },
      shutdownLsn: null,
      tail: null,
      health: {
        ...UNKNOWN_HEALTH,
        commitWaitMs,
        ...(unlogged && { unlogged }),
        troubles: [...(refusal === null ? [] : [refusal]), ...this.history.problems],
      },
    };
  }
}

/**
 * Reports the settings that make a primary refuse writes although `read_only` is off. The two engines have different
 * names for the default access mode of transactions.
 */
function findReadOnlyProblems(facts: Row): ProblemReport[] {
  const defaults = ["tx_read_only", "transaction_read_only"].filter((name) => isEnabled(facts[name]));
  return [
    ...(isEnabled(facts["innodb_read_only"]) ? [problemReport("storage-read-only", "")] : []),
    ...defaults.map((name) => problemReport("read-only-default", name)),
  ];
}

function parseReplicaLogin(replica: Row): NonNullable<Probe["login"]> {
  return { user: columnText(replica["Master_User"]), isRefused: isLoginRefused(replica) };
}

/** A replica whose I/O thread is stopped is reported without an upstream, so that it gets a command to follow. */
function parseReceiver(replica: Row | undefined): Observation["receiver"] {
  const state = replica?.["Slave_IO_Running"];
  if (!replica || state === "No") return { streaming: false, configured: null };
  const configured = { host: columnText(replica["Master_Host"]), port: Number(replica["Master_Port"]) };
  return { streaming: state === "Yes", configured };
}

/** Combines the number of the upstream's binary log file and the position in it into one number. */
function parseStreamOffset(replica: Row | undefined): { streamOffset: number } | null {
  const file = Number(columnText(replica?.["Master_Log_File"]).split(".").at(-1));
  const streamOffset = (file % 2 ** 20) * 2 ** 32 + Number(replica?.["Read_Master_Log_Pos"]);
  return file > 0 && Number.isSafeInteger(streamOffset) ? { streamOffset } : null;
}

/**
 * Returns the replica's lag in milliseconds, or null if it is unknown. `Seconds_Behind_Master` has whole seconds, and
 * can be 0 while something is not yet applied. Such a lag is reported as 1 ms.
 */
function computeLatency(replica: Row | undefined, applied: number, position: Position | null): number | null {
  if (position !== null && applied >= positionNumber(position)) return 0;
  const seconds = replica?.["Seconds_Behind_Master"];
  return seconds === null || seconds === undefined ? null : Math.max(1, Number(seconds) * 1_000);
}

/** The client errors for an upstream that cannot be reached, or whose connection was lost. */
const UNREACHABLE = new Set([2_002, 2_003, 2_013]);
/**
 * The upstream cannot send its binary log from the replica's position. MySQL reports the source's error 1236 as 13114.
 */
const LOG_UNREADABLE = new Set([1_236, 13_114]);
/**
 * An unreachable upstream is reported only after this time. After a change of the primary, a replica learns within that
 * time whom to follow.
 */
const UNREACHABLE_MS = 3_000;

function findIoThreadProblems(replica: Row): ProblemReport[] {
  // An I/O thread whose login is refused keeps retrying. If it is stopped, somebody has stopped it since, and the login
  // error is outdated.
  const isOutdated = replica["Slave_IO_Running"] === "No" && isLoginRefused(replica);
  const ioError = isOutdated ? 0 : Number(replica["Last_IO_Errno"]);
  const hint = ioError === PLUGIN_NOT_LOADED ? " (MySQL also says so of an account that does not exist)" : "";
  const names = LOG_UNREADABLE.has(ioError) ? [POSITION_REFUSED] : undefined;
  // The error of the stream from the old primary remains in the status after the I/O thread is stopped.
  const isStopped = replica["Slave_IO_Running"] === "No" && (ioError === 0 || UNREACHABLE.has(ioError));
  if (isStopped && Number(replica["SQL_Remaining_Delay"]) > 0) return [DELAYED_REPLICA_PROBLEM];
  return ioError > 0
    ? [problemReport("not-streaming", `${ioError} ${columnText(replica["Last_IO_Error"])}${hint}`, names)]
    : [];
}

function toRefusalProblem(error: unknown): ProblemReport | null {
  if (!isServerError(error)) return null;
  const message = error instanceof Error ? error.message : String(error);
  if (getErrorCode(error) === TOO_MANY_CONNECTIONS) return problemReport("no-connection-free", message);
  return problemReport(getErrorCode(error) === ACCESS_DENIED ? "login-refused" : "question-refused", message);
}
