/** Observes a server: by queries while it runs, and from its files when it is dead. */
import { dirname, resolve } from "node:path";
import { POSITION_REFUSED } from "#shared/domain/engines.ts";
import { type LogPoint, MAX_TROUBLES, NOTHING_SAID, type ProblemReport } from "#shared/domain/messages.ts";
import { lsnBytes, lsnOf, positionNumber, type Position } from "#shared/domain/position.ts";
import { Deadline, OutOfTime, within } from "../../../os/deadline.ts";
import type { Supervision } from "../../driver.ts";
import { type Observation, AWAITS_ITS_DELAY, problemReport } from "../../engine.ts";
import { isDiskFull } from "../../space.ts";
import { bytesMovedBy } from "../../../os/disks.ts";
import { processSeen, serverProcesses } from "../../../os/processes.ts";
import { listeningSocketsOf } from "../../../os/sockets.ts";
import { StartProgress } from "../../start-progress.ts";
import { isLogClosed, LogStart } from "../log/files.ts";
import type { Place } from "../log/newest-file.ts";
import type { Look } from "../conditions/table.ts";
import { lookAtSemiSync, OwnSemiSync, TooFew, Unacknowledged } from "../conditions/semi-sync.ts";
import type { AcceptWatch } from "../../watches.ts";
import { watchListener, CommitWatch, StoppedApplier } from "./watches.ts";
import {
  codeOf,
  type ConnectionTarget,
  isEnabled,
  isServerRefusal,
  type Row,
  ServerConnection,
  textOf,
  TOO_MANY_CONNECTIONS,
} from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import { LogHistory } from "../errant/history.ts";
import { isLoginRefused, PLUGIN_NOT_LOADED } from "../replication/login.ts";
import { connectionsOf, isRunning, namedTroubles, outsideTroubles } from "../replication/named-connections.ts";
import { watchFilters } from "../replication/filters.ts";
import { relayIndexOf, replicaStatus } from "../replication/status.ts";
import { updateMetadata, readMetadata, isWithoutTables } from "../server/metadata.ts";
import { CommitWork } from "./commit-work.ts";
import { GlobalLockWatch } from "./global-lock.ts";
import type { LogReader, Remote } from "./log-reader.ts";
import type { PendingSettings } from "./pending-settings.ts";
import { replayFailure } from "./replay-failure.ts";
import { ReplacedProgram } from "../../replaced-program.ts";
import { retry } from "../../../os/wait.ts";

const PURGE = { times: 10, everyMs: 10 };
const LOGIN_CHECK_MS = 2_000;
const LONG_COMMIT_MS = 500;
const FACTS_SQL = `
  SELECT @@global.read_only AS read_only, @@version AS version, @@global.log_bin_index AS log_index,
    @@global.relay_log_index AS relay_index, @@global.innodb_read_only AS innodb_read_only`;

const NO_SUCH_TABLE = 1_146;
const NO_SUCH_DATABASE = 1_049;
const ACCESS_DENIED = 1_045;

type Answer = { kind: "answered"; observation: Observation } | { kind: "failed"; error: unknown };

interface Ends {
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
  remote: Remote;
  timeoutMs: number;
  /** Called when the server ends the connection. */
  onLost: () => void;
  tasks: Pick<Supervision, "isAtRest" | "lastTaskEndMs">;
  /** Whether the server is only watched, not managed. It then has no `interrex.service` table. */
  isWatched?: boolean;
}

export class Probe {
  readonly #options: ProbeOptions;
  readonly #connection: ServerConnection;
  #last: Observation | null = null;
  #pending: Promise<Answer> | null = null;
  /** When the latest probe began. */
  #beganMs = 0;
  #systemId: string | null = null;
  readonly #log: LogReader;
  readonly #logStart: LogStart;
  readonly #commits = new CommitWatch();
  readonly #work: CommitWork;
  #lock = new GlobalLockWatch();
  readonly #accepts: AcceptWatch;
  readonly #start = new StartProgress(() => this.#startBytes());
  readonly #applier = new StoppedApplier();
  readonly #tooFew = new TooFew();
  readonly #ownSemiSync = new OwnSemiSync();
  readonly unacknowledged = new Unacknowledged();
  readonly history: LogHistory;
  /** What the last probe read for the conditions; null if a task ran during that probe. */
  look: Look | null = null;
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
  #dead: Promise<Ends> | null = null;
  /** The account with which the replica logs in to its upstream; null if it has no upstream. */
  login: { user: string; isRefused: boolean } | null = null;
  #program: ReplacedProgram | undefined;
  /** Set while commits wait for an acknowledgement, and otherwise null. `streams` lists the ids of the dump threads. */
  waiting: { streams: string; areTooFew: boolean } | null = null;
  /** Whether commits should wait for a replica, but return at once because the binary log has stopped. */
  acknowledgesAlone = false;
  /** Set while the agent starts the server. A server that does not respond is then reported as starting. */
  isStarting = false;
  /** Set while the agent prepares a stop. No new session is opened then, because it would delay the stop. */
  isStopping = false;

  constructor(options: ProbeOptions) {
    this.#options = options;
    this.#work = new CommitWork(options);
    this.history = new LogHistory(options.dialect.gtids, options.dataDirectory);
    this.#accepts = watchListener(options.target);
    this.#log = options.dialect.logReader(options.member, options.remote);
    this.#logStart = new LogStart(options.dialect.numberBefore);
    this.#connection = new ServerConnection(options.target, options.onLost);
  }

  get isConnected(): boolean {
    return this.#connection.isUp;
  }

  /**
   * A counter that grows whenever the server may have restarted. It counts logins, because no session survives a
   * restart, whereas a probe can miss the stop.
   */
  get life(): number {
    return this.#connection.logins;
  }

  get session(): number | null {
    return this.#connection.id;
  }

  /** Call this when the data directory has been replaced, so that nothing about the old one is reported again. */
  forget(): void {
    this.#last = null;
    this.#systemId = null;
    this.#log.forget();
    this.history.forget();
    this.#hasLogStopped = false;
    this.#dead = null;
  }

  /**
   * Whether the binary log should be rotated, because its newest file would take long to read: for the agent after a
   * stop, or for a replica's dump thread, which scans it from the start. Returns false on a full disk, because a server
   * that fails to rotate stops logging.
   */
  async needsNewLogFile(reader: "agent" | "dump-thread"): Promise<boolean> {
    const { dataDirectory } = this.#options;
    const { logIndex } = readMetadata(dataDirectory);
    if (logIndex === null || (await this.#log.newest.isSoonRead(logIndex, dataDirectory, reader === "dump-thread")))
      return false;
    return !isDiskFull(dirname(logIndex));
  }

  /** Resolves when the probe that is currently running, if any, has ended. */
  async settled(): Promise<void> {
    await this.#pending;
  }

  /** Probes anew, and returns whether the option files or the executable have changed since the server's start. */
  async awaitsRestart(): Promise<boolean> {
    await this.settled();
    this.#options.pending.expire();
    return (await this.observe()).health.troubles.some(({ code }) => code === "restart-pending");
  }

  /** Call this when the server has been made writable. It may hang before any probe has seen it as a primary. */
  expectPrimary(): void {
    this.#commits.committing([], "");
    this.#lock = new GlobalLockWatch();
  }

  /**
   * Returns where to start searching the binary log for the transactions after a sequence number, or null if that is
   * unknown.
   */
  placeBefore(sequence: number): Place | null {
    return this.#log.newest.placeBefore(sequence);
  }

  /** Whether the replica's I/O thread has noticed the end of its stream. Rejects if the query fails. */
  async hasReceiverEnded(): Promise<boolean> {
    if (this.isStopping) return true;
    const slave = await replicaStatus((sql) => this.#connection.ask(sql));
    return !receiverOf(slave).streaming;
  }

  /**
   * Runs a statement on the probe's connection. Use it only for statements that never block. Rejects if the query
   * fails.
   */
  async ask(sql: string): Promise<Row[]> {
    if (this.isStopping) throw new Error("the server is being stopped");
    return this.#connection.ask(sql);
  }

  close(): void {
    this.#accepts.close();
    this.#work.close();
    this.#log.close?.();
    this.#connection.discard();
  }

  /** Resolves within the probe timeout and never rejects. While an earlier probe hangs, no second one is started. */
  async observe(): Promise<Observation> {
    const joins = this.#pending !== null && !this.#isOutdated;
    const seen = await this.#observe();
    const isLate = joins && seen.report.state !== "stopped";
    const observation: Observation = isLate ? { ...seen, isLate } : seen;
    if ((observation.health.commitWaitMs ?? 0) >= LONG_COMMIT_MS && !this.isStopping)
      void this.#work.isAtWork().then((isSo) => isSo && this.#commits.progress());
    // The replicas that the commits wait for may be unable to log in, so a login is tested soon.
    if (this.waiting?.areTooFew === true) this.#accepts.checkWithin(LOGIN_CHECK_MS);
    return this.isStopping ? observation : this.#start.after(this.#accepts.after(observation));
  }

  /**
   * Returns the bytes that a starting server has read and written, or null if no server is starting. Whoever started
   * it, a server listens only after crash recovery.
   */
  #startBytes(): number | null {
    const pid = processSeen(this.#options.dataDirectory);
    return pid === null || (!this.isStarting && listeningSocketsOf(pid).length > 0) ? null : bytesMovedBy(pid);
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
      if (this.#pending && this.#isOutdated) await within(this.#pending, deadline.remainingMs, "the server");
      this.#pending ??= this.#question();
      const answer = await within(this.#pending, deadline.remainingMs, "the server");
      return answer.kind === "answered" ? answer.observation : await this.#unanswered(answer.error);
    } catch (error) {
      // A failed check does not prove that the server has exited.
      return error instanceof OutOfTime && this.#isGone()
        ? this.#stopped()
        : this.#unseen({ state: this.isStarting ? "starting" : "unresponsive" }, error);
    }
  }

  async #question(): Promise<Answer> {
    this.#beganMs = performance.now();
    try {
      const observation = await this.#lookPastPurges();
      this.#last = observation;
      this.#dead = null;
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
  #lookPastPurges(): Promise<Observation> {
    const isPurged = ({ code, syscall }: NodeJS.ErrnoException) => code === "ENOENT" && syscall !== "connect";
    return retry(PURGE, () => this.#look(), isPurged);
  }

  async #look(): Promise<Observation> {
    const { dataDirectory, dialect, tasks } = this.#options;
    if (this.isStopping) throw new Error("the server is being stopped");
    const columns = `${dialect.columns}, ${this.#log.columns}, @@global.${dialect.gtids.variable} AS history`;
    const facts = await this.#connection.askOne(`${FACTS_SQL}, ${columns}`);
    const connections = await connectionsOf((sql) => this.#connection.ask(sql), dialect.engine);
    const slave = connections.steered;
    this.login = slave ? loginOf(slave) : null;
    const missing = await this.#identify();
    const isReadOnly = isEnabled(facts["read_only"]);
    // Semi-synchronous replication that an operator has set up is not part of the dataservice's guarantees.
    const isSet = this.acknowledgesAlone || readMetadata(dataDirectory).awaited > 0;
    const sync = await lookAtSemiSync((sql) => this.ask(sql), { isSet, isReadOnly });
    if (!isSet) missing.push(...(await this.#ownSemiSync.troubles((sql) => this.ask(sql))));
    const { semiSync } = sync;
    const tooFewMs = this.#tooFew.after(sync);
    this.waiting =
      Number(semiSync?.["wait_sessions"]) > 0 ? { ...(await this.#streams()), areTooFew: tooFewMs > 0 } : null;
    const unacknowledged = this.unacknowledged.after(semiSync);
    const isAtRest = tasks.isAtRest && !this.#isOutdated;
    this.look = isAtRest ? { settings: facts, ...sync, unacknowledged, tooFewMs } : null;
    this.replica = slave;
    const relayIndex = relayIndexOf(facts["relay_index"], slave, dataDirectory);
    const logIndex = facts["log_index"] ? resolve(dataDirectory, textOf(facts["log_index"])) : null;
    // If the start of the log cannot be read, nothing counts as purged.
    const firstKept = logIndex === null ? null : await this.#logStart.find(logIndex, dataDirectory).catch(() => null);
    if (isReadOnly) this.#commits.end();
    const commitWaitMs = isReadOnly ? null : await this.#commitWait(logIndex);
    const systemId = this.#systemId;
    const kept = updateMetadata(dataDirectory, { systemId, logIndex, relayIndex, purged: textOf(facts["purged"]) });
    const log = await this.#log.look({
      life: this.life,
      facts,
      isReadOnly,
      replica: slave,
      systemId: systemId ?? "0",
      dataDirectory,
      relayIndex,
      kept,
      ask: (sql) => this.#connection.ask(sql),
    });
    if (logIndex !== null) void this.#log.newest.readAhead(logIndex, dataDirectory);
    const logStart = firstKept ?? log.start ?? null;
    const version = textOf(facts["version"]);
    const logsAll = isEnabled(facts["logs_all"]);
    this.#hasLogStopped = logsAll && logIndex !== null && (await this.#isLogStopped(logIndex, version));
    if (this.#hasLogStopped && isReadOnly) updateMetadata(dataDirectory, { hasLogGap: true });
    this.acknowledgesAlone = this.#hasLogStopped && semiSync !== null;
    const isUnsteered = isReadOnly && connections.named.some(isRunning);
    // A MySQL server that is only watched may replicate without GTIDs.
    const isCounted = this.#options.isWatched !== true || (log.position !== null && positionNumber(log.position) > 0);
    const isKnown = systemId !== null && logsAll && isCounted && !this.#hasLogStopped && !isUnsteered;
    const position = isKnown ? log.position : null;
    // The history is not tracked for a watched server, because its own manager may reset it.
    if (this.#options.isWatched !== true) {
      const isLasting = tasks.isAtRest && !this.#isOutdated && position !== null && position.own === undefined;
      this.history.note({ gtids: textOf(facts["history"]), life: this.life, isLasting });
      if (!isReadOnly && (!logsAll || this.#hasLogStopped)) this.history.noteUnlogged();
      if (isReadOnly) missing.push(...watchFilters(dataDirectory, slave));
    }
    missing.push(...this.history.troubles, ...namedTroubles(connections, this.#options.member));
    if (!isReadOnly) missing.push(...outsideTroubles(connections), ...readOnlyTroubles(facts));
    if (!isReadOnly && !this.acknowledgesAlone) missing.push(...(await this.#lock.troubles((sql) => this.ask(sql))));
    if (this.#hasLogStopped) missing.push(problemReport("log-stopped", "the server could not rotate it"));
    if (!logsAll) missing.push(problemReport("log-incomplete", "log_bin and log_slave_updates are not both on"));
    missing.push(...log.troubles, ...this.#applier.troubles(isReadOnly ? slave : undefined, isAtRest));
    if (isReadOnly) missing.push(...(await replayFailure((sql) => this.#connection.ask(sql), slave)));
    const pending = await this.#options.pending.look((sql) => this.#connection.ask(sql), version);
    const replaced = pending ?? (this.#program ??= new ReplacedProgram(dataDirectory)).trouble;
    const isBehind = isReadOnly && position !== null && (log.passed ?? log.applied) < positionNumber(position);
    const streaming = this.#replicationTroubles(isReadOnly ? slave : undefined);
    // A lock is reported only if nothing else explains the stop. A delay, or a position that the primary refuses, would
    // remain without the lock.
    const isUnexplained = slave?.["Slave_IO_Running"] === "No" && !streaming.some(({ names }) => names);
    const heldUp = isBehind && isUnexplained ? await this.#heldUpByLock() : null;
    const troubles = [...missing, ...(heldUp ? [heldUp] : streaming)];
    if (replaced) troubles.push(replaced);
    return {
      engine: dialect.engine,
      report: { state: "running", inRecovery: isReadOnly, writable: !isReadOnly },
      engineVersion: version.replace(/-MariaDB.*$/, ""),
      systemId,
      position,
      isWhole: true,
      applied: log.applied,
      latencyMs: isReadOnly ? latencyOf(slave, log.passed ?? log.applied, position) : 0,
      receiver: receiverOf(isReadOnly ? slave : undefined),
      shutdownLsn: null,
      tail: null,
      health: {
        ...NOTHING_SAID,
        commitWaitMs,
        ...(isReadOnly && streamOffsetOf(slave)),
        ...(isReadOnly &&
          Number(slave?.["SQL_Delay"]) > 0 && { delay: troubles.includes(AWAITS_ITS_DELAY) ? "awaited" : "set" }),
        ...(log.unlogged ? { unlogged: log.unlogged } : {}),
        logStart: logStart === null ? null : lsnOf(BigInt(logStart)),
        troubles: troubles.slice(0, MAX_TROUBLES.count),
      },
    };
  }

  /** A server that fails to rotate its binary log keeps serving without one until it is restarted. */
  async #isLogStopped(logIndex: string, version: string): Promise<boolean> {
    // The file is checked first, because the query could block on a hanging disk. An unreadable file counts as closed,
    // because whatever stops a log can also make its files unreadable.
    const isClosed =
      this.#hasLogStopped || (await isLogClosed(logIndex, this.#options.dataDirectory).catch(() => true));
    return isClosed && (await this.#connection.ask(this.#options.dialect.logStatus(version))).length === 0;
  }

  /**
   * Reads the id of the dataservice that the server belongs to. It is cached, because it never changes while the server
   * runs.
   */
  async #identify(): Promise<ProblemReport[]> {
    if (this.#options.isWatched === true) this.#systemId = "0";
    if (this.#systemId !== null) return [];
    try {
      const [row] = await this.#connection.ask("SELECT id FROM interrex.service");
      this.#systemId = row ? String(row["id"]) : null;
    } catch (error) {
      if (codeOf(error) !== NO_SUCH_TABLE && codeOf(error) !== NO_SUCH_DATABASE) throw error;
    }
    return this.#systemId === null ? [problemReport("no-service-table", "there is no row in interrex.service")] : [];
  }

  #replicationTroubles(slave: Row | undefined): ProblemReport[] {
    const isUnreachable = slave !== undefined && UNREACHABLE.has(Number(slave["Last_IO_Errno"]));
    this.#unreachableSince = isUnreachable ? (this.#unreachableSince ?? performance.now()) : null;
    const isNew = this.#unreachableSince !== null && performance.now() - this.#unreachableSince < UNREACHABLE_MS;
    const troubles = slave ? troublesOf(slave) : [];
    return isNew ? troubles.filter(({ code }) => code !== "not-streaming") : troubles;
  }

  /**
   * Reports an SQL thread that waits for a client's lock. A replica applies its relay log before it follows a new
   * primary, and until then its status still shows the error of the old stream.
   */
  async #heldUpByLock(): Promise<ProblemReport | null> {
    const [waiting] = await this.#connection.ask(
      "SELECT id AS id FROM information_schema.processlist WHERE user = 'system user' AND state LIKE 'Waiting for % lock'",
    );
    const detail = "it must first apply its relay log, which waits for a client's lock, such as a dump's or a backup's";
    return waiting ? problemReport("not-streaming", detail, ["lock"]) : null;
  }

  async #commitWait(logIndex: string | null): Promise<number | null> {
    const rows = await this.#connection.ask(this.#options.dialect.committing);
    const statements = rows.map((row) => String(row["id"]));
    return this.#commits.committing(statements, JSON.stringify(await this.#work.flush.note(logIndex, statements)));
  }

  async #streams(): Promise<{ streams: string }> {
    const streams = await this.#connection.ask(
      "SELECT id AS id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' ORDER BY id",
    );
    return { streams: streams.map(({ id }) => String(id)).join() };
  }

  async #unanswered(error: unknown): Promise<Observation> {
    if (this.#isGone()) return this.#stopped();
    return this.#unseen({ state: this.isStarting ? "starting" : "unresponsive" }, error);
  }

  /** Whether no server process exists. Throws if that cannot be determined. */
  #isGone(): boolean {
    return serverProcesses(this.#options.dataDirectory).length === 0;
  }

  async #stopped(): Promise<Observation> {
    this.#commits.end();
    this.#applier.forget();
    this.acknowledgesAlone = false;
    const seen = this.#unseen({ state: "stopped" });
    if (isWithoutTables(this.#options.dataDirectory)) return { ...seen, isEmpty: true };
    if (this.#hasLogStopped) return { ...seen, isWhole: true };
    this.#dead ??= this.#readDead();
    // If the log is long, reading continues in the background, and a later probe reports the result.
    const ends = await within(this.#dead, this.#options.timeoutMs, "its log").catch(() => null);
    if (!ends?.position) return seen;
    return { ...seen, ...ends, systemId: ends.position.systemId, isWhole: true };
  }

  /** Reads the final position from the dead server's binary log. Spec: CHOOSE-10, SWITCH-4 */
  async #readDead(): Promise<Ends> {
    const { dataDirectory } = this.#options;
    const kept = readMetadata(dataDirectory);
    const { logIndex, systemId } = kept;
    if (logIndex === null || systemId === null) return { position: null, shutdownLsn: null, tail: null };
    const { position, isClosed } = await this.#log.readDead({ ...kept, dataDirectory, logIndex, systemId });
    const { timeline, lsn } = position;
    // There can be a tail even after a clean shutdown, which does not wait for replicas.
    const tail = { timeline, lsn };
    if (!isClosed) return { position, shutdownLsn: null, tail };
    // `shutdownLsn` is where the last record begins, so a replica that is past it has everything.
    const end = lsnBytes(lsn);
    return { position, shutdownLsn: lsnOf(end === 0n ? 0n : end - 1n), tail };
  }

  /** Builds the observation of a server that does not respond, from what the last successful probe saw. */
  #unseen(report: Observation["report"], error?: unknown): Observation {
    const last = this.#last;
    const unlogged = last?.health.unlogged;
    const refusal = error === undefined ? null : refusalOf(error);
    if (refusal !== null) this.#commits.forget();
    const commitWaitMs = report.state === "unresponsive" && refusal === null ? this.#commits.silent() : null;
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
        ...NOTHING_SAID,
        commitWaitMs,
        ...(unlogged && { unlogged }),
        troubles: [...(refusal === null ? [] : [refusal]), ...this.history.troubles],
      },
    };
  }
}

/**
 * Reports the settings that make a primary refuse writes although `read_only` is off. The two engines have different
 * names for the default access mode of transactions.
 */
function readOnlyTroubles(facts: Row): ProblemReport[] {
  const defaults = ["tx_read_only", "transaction_read_only"].filter((name) => isEnabled(facts[name]));
  return [
    ...(isEnabled(facts["innodb_read_only"]) ? [problemReport("storage-read-only", "")] : []),
    ...defaults.map((name) => problemReport("read-only-default", name)),
  ];
}

function loginOf(slave: Row): NonNullable<Probe["login"]> {
  return { user: textOf(slave["Master_User"]), isRefused: isLoginRefused(slave) };
}

/** A replica whose I/O thread is stopped is reported without an upstream, so that it gets a command to follow. */
function receiverOf(slave: Row | undefined): Observation["receiver"] {
  const state = slave?.["Slave_IO_Running"];
  if (!slave || state === "No") return { streaming: false, configured: null };
  const configured = { host: textOf(slave["Master_Host"]), port: Number(slave["Master_Port"]) };
  return { streaming: state === "Yes", configured };
}

/** Combines the number of the upstream's binary log file and the position in it into one number. */
function streamOffsetOf(slave: Row | undefined): { streamOffset: number } | null {
  const file = Number(textOf(slave?.["Master_Log_File"]).split(".").at(-1));
  const streamOffset = (file % 2 ** 20) * 2 ** 32 + Number(slave?.["Read_Master_Log_Pos"]);
  return file > 0 && Number.isSafeInteger(streamOffset) ? { streamOffset } : null;
}

/**
 * `Seconds_Behind_Master` has whole seconds, and can be 0 while something is not yet applied. Such a lag is reported as
 * 1 ms.
 */
function latencyOf(slave: Row | undefined, applied: number, position: Position | null): number | null {
  if (position !== null && applied >= positionNumber(position)) return 0;
  const seconds = slave?.["Seconds_Behind_Master"];
  return seconds === null || seconds === undefined ? null : Math.max(1, Number(seconds) * 1_000);
}

/** The client errors for an upstream that cannot be reached, or whose connection was lost. */
const UNREACHABLE = new Set([2_002, 2_003, 2_013]);
/**
 * The upstream cannot send its binary log from the replica's position. MySQL reports the source's error 1236 as 13114.
 */
const LOG_UNREADABLE = new Set([1_236, 13_114]);
/**
 * After a change of the primary, a replica is told within this time whom to follow. An unreachable upstream is not
 * reported sooner.
 */
const UNREACHABLE_MS = 3_000;

function troublesOf(slave: Row): ProblemReport[] {
  // The I/O thread never stops because of a refused login, so somebody has stopped it since, and the error is outdated.
  const isOutdated = slave["Slave_IO_Running"] === "No" && isLoginRefused(slave);
  const ioError = isOutdated ? 0 : Number(slave["Last_IO_Errno"]);
  const hint = ioError === PLUGIN_NOT_LOADED ? " (MySQL also says so of an account that does not exist)" : "";
  const names = LOG_UNREADABLE.has(ioError) ? [POSITION_REFUSED] : undefined;
  // The error of the stream from the old primary remains in the status after the I/O thread is stopped.
  const isStopped = slave["Slave_IO_Running"] === "No" && (ioError === 0 || UNREACHABLE.has(ioError));
  if (isStopped && Number(slave["SQL_Remaining_Delay"]) > 0) return [AWAITS_ITS_DELAY];
  return ioError > 0
    ? [problemReport("not-streaming", `${ioError} ${textOf(slave["Last_IO_Error"])}${hint}`, names)]
    : [];
}

function refusalOf(error: unknown): ProblemReport | null {
  if (!isServerRefusal(error)) return null;
  const words = error instanceof Error ? error.message : String(error);
  if (codeOf(error) === TOO_MANY_CONNECTIONS) return problemReport("no-connection-free", words);
  return problemReport(codeOf(error) === ACCESS_DENIED ? "login-refused" : "question-refused", words);
}
