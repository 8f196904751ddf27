/** Observes the server over a persistent connection, one query at a time. */
import type { Endpoint, ServerHealth, ServerReport, ProblemReport } from "#shared/domain/messages.ts";
import { parseLsn, formatLsn, type Position } from "#shared/domain/position.ts";
import { type Observation, problemReport } from "../../engine.ts";
import { configuredConninfo } from "../files/configuration.ts";
import type { AcceptWatch } from "../../watches.ts";
import { getSocketPath } from "../options.ts";
import { watchPostmaster, CommitWatch } from "./commit-watch.ts";
import {
  getErrorCode,
  isServerError,
  ServerConnection,
  type ConnectionTarget,
  type Row,
} from "../connection/connection.ts";
import { parseConninfoEndpoint } from "../connection/conninfo.ts";
import { isInShutdownCheckpoint, readControlFile, type ControlFile } from "../files/control-file.ts";
import { unfinishedUpgrade } from "../files/unfinished-upgrade.ts";
import { WalEndScanner } from "../wal/end-scanner.ts";
import { OutOfTime, withTimeout } from "../../../os/deadline.ts";
import {
  ArchiveReceptionWatch,
  computeWalEnd,
  hasReplayedLocalWal,
  isWalEndCertain,
  isWaitingForWal,
  type LogFacts,
  type LogPoint,
} from "../wal/end-of-log.ts";
import { TimelineHistories } from "../wal/history.ts";
import { ReplayIdleTimer } from "../wal/replay-idle.ts";
import { LogExtent } from "../wal/extent.ts";
import {
  parseAckSample,
  parseLogFacts,
  hasEndOfWal,
  numberOrNull,
  parseIdentifySystem,
  PROBE_SQL,
  textOrNull,
  parseWritePositions,
} from "./query.ts";
import {
  type CommitDefault,
  type ProbeFacts,
  type LoadedSettings,
  LOADED_SQL,
  parseLoadedSettings,
  withServerDefaults,
} from "./facts.ts";
import { AckTimer } from "../../ack-timer.ts";
import { ClientWatch } from "../../client-watch.ts";
import { CancelledWaits } from "./cancelled-waits.ts";
import { CLIENTS_SQL } from "./clients.ts";
import { StaleDefaults, SESSIONS_SQL } from "./session-defaults.ts";
import { Subscriptions, SUBSCRIPTIONS_SQL } from "./subscriptions.ts";
import { ForeignStandbys, STREAMS_SQL } from "./foreign-standbys.ts";
import { findRunningPostmaster, type PostmasterLockFile } from "../host/postmaster.ts";
import { isArchiveBlocked, RestoreWatch } from "../archive/restore-command.ts";
import { ArchiveBacklog } from "../archive/backlog.ts";
import { ServerCertificate } from "./server-certificate.ts";
import { WraparoundWatch } from "./wraparound.ts";
import { findEndIfWaitingForSnapshot, findEndIfBehindLock } from "../server/awaits-snapshot.ts";
import type { ShutdownCheckpoint } from "../server/shutdown-checkpoint.ts";
import { isWithoutCluster } from "../server/version.ts";
import {
  diagnoseConnectionLimit,
  findDeletedData,
  missingLockFile,
  diagnoseReplayPause,
  diagnoseRefusal,
  diagnoseLockFile,
  diagnoseStandbyNames,
} from "./problems.ts";
import { ReplacedProgramWatch } from "../../replaced-program.ts";
import type { KnownKeys } from "../../known-keys.ts";

/** How long to wait before trying a replication connection again after one was rejected. */
const REPLICATION_RETRY_MS = 10_000;

type ProbeResult = { kind: "answered"; observation: Observation } | { kind: "failed"; error: unknown };

export class Probe {
  readonly foreignStandbys = new ForeignStandbys();
  /** The shutdown checkpoint of the last switch. It is cleared once the server answers as a standby. */
  shutdownCheckpoint: ShutdownCheckpoint | null = null;
  readonly #dataDirectory: string;
  readonly #timeoutMs: number;
  readonly #replicationConnection: ServerConnection;
  readonly #plainConnection: ServerConnection;
  readonly #histories: TimelineHistories;
  readonly #deadLog: WalEndScanner;
  #program: ReplacedProgramWatch | undefined;
  readonly #certificate: ServerCertificate;
  readonly #wraparound: WraparoundWatch;
  readonly #archiver: ArchiveBacklog;
  readonly #extent: LogExtent;
  readonly #target: ConnectionTarget;
  readonly clients = new ClientWatch();
  readonly #staleDefaults = new StaleDefaults();
  readonly #subscriptions = new Subscriptions();
  readonly #archive = new ArchiveReceptionWatch();
  readonly #restores: RestoreWatch;
  readonly #rest: ReplayIdleTimer;
  readonly #commits: CommitWatch;
  readonly #acks = new AckTimer();
  readonly #cancelledWaits = new CancelledWaits();
  readonly #accepts: AcceptWatch;
  #pending: Promise<ProbeResult> | null = null;
  #last: Observation | null = null;
  #hbaFile: string | null = null;
  #slot = "";
  #isReplayDelayed = false;
  #isStreaming = false;
  #conninfo = "";
  /**
   * Whether the server has replayed its local WAL or paused its replay, and whether it has run out of WAL to replay.
   * Both stay true until the connection is lost, because not every probe catches the startup process waiting.
   */
  #hasReadLocalWal = false;
  #hasReachedTheEnd = false;
  /**
   * The timeline of the most recently streamed WAL. It is cached because the row in `pg_stat_wal_receiver` disappears
   * with the stream, and the control file lags behind.
   */
  #streamedTimeline = 0;
  #refusedAtMs = 0;
  #wasBehindLock = false;
  #loaded: LoadedSettings = { at: "", pending: "", settings: {} };
  #facts: Omit<ProbeFacts, "member"> | null = null;

  /** `onLost` is called when the server ends the connection. */
  constructor(options: {
    dataDirectory: string;
    target: ConnectionTarget;
    timeoutMs: number;
    keys?: KnownKeys | undefined;
    onLost: () => void;
    /** Whether the probe may run a test commit. The default is true. */
    mayCommit?: boolean;
  }) {
    this.#dataDirectory = options.dataDirectory;
    this.#timeoutMs = options.timeoutMs;
    this.#histories = new TimelineHistories(options.dataDirectory);
    this.#deadLog = new WalEndScanner(options.dataDirectory);
    this.#extent = new LogExtent(options.dataDirectory);
    this.#archiver = new ArchiveBacklog(options.dataDirectory);
    this.#certificate = new ServerCertificate(options.dataDirectory, options.keys);
    this.#wraparound = new WraparoundWatch(options.target);
    this.#restores = new RestoreWatch(options.dataDirectory);
    this.#rest = new ReplayIdleTimer(options.dataDirectory);
    this.#target = options.target;
    this.#commits = new CommitWatch({ ...options.target, applicationName: "interrex-commit" }, options.mayCommit);
    const socketPath = getSocketPath({ socketDirectory: options.target.host, port: options.target.port });
    this.#accepts = watchPostmaster(options.dataDirectory, socketPath);
    const onLost = () => {
      this.#histories.forget();
      this.#hasReadLocalWal = false;
      this.#hasReachedTheEnd = false;
      this.#streamedTimeline = 0;
      this.#archive.forget();
      this.#rest.forget();
      options.onLost();
    };
    const target = { ...options.target, options: () => withServerDefaults(options.target.options?.() ?? "") };
    this.#replicationConnection = new ServerConnection({ ...target, replication: "database" }, onLost);
    this.#plainConnection = new ServerConnection(target, onLost);
  }

  get isConnected(): boolean {
    return this.#replicationConnection.isUp || this.#plainConnection.isUp;
  }

  /** The end of the WAL at the last successful probe. */
  get reached(): LogPoint | null {
    return this.#last?.position ?? null;
  }

  /** Whether replay was paused when the server last answered, or null if it never has. */
  get isReplayPaused(): boolean | null {
    return this.#last && this.#last.health.troubles.some(({ code }) => code === "replay-paused");
  }

  /** Whether replay was waiting for `recovery_min_apply_delay` when the server last answered. */
  get isReplayDelayed(): boolean {
    return this.#isReplayDelayed;
  }

  /**
   * Whether the WAL receiver was streaming when the server last answered. In contrast, `receiver.streaming` of an
   * observation is also true while the archive may still deliver WAL. That ends only when the server was seen to pause
   * after asking the archive. Spec: FREEZE-1
   */
  get isStreaming(): boolean {
    return this.#isStreaming;
  }

  /**
   * Whether the server is a standby that was found blocked by a lock replayed from its primary, and has not answered
   * since.
   */
  get isBehindLock(): boolean {
    return this.#wasBehindLock && readControlFile(this.#dataDirectory)?.runsAs === "standby";
  }

  /** The server's `primary_slot_name`, or an empty string if it has none. */
  get slot(): string {
    return this.#slot;
  }

  /**
   * The `primary_conninfo` that was in effect when the server last answered, whichever file set it. Empty if there is
   * none.
   */
  get conninfo(): string {
    return this.#conninfo;
  }

  /** The facts for the conditions from the last probe, or null if the server did not answer it. */
  get facts(): Omit<ProbeFacts, "member"> | null {
    return this.#facts;
  }

  get connections(): ServerConnection[] {
    return [this.#replicationConnection, this.#plainConnection, this.#commits.connection];
  }

  /** Call this after the data directory was replaced, so that nothing about the old one is reported again. */
  forget(): void {
    this.#last = null;
    this.#wasBehindLock = false;
    this.#histories.forget();
    this.#deadLog.forget();
    this.#extent.forget();
  }

  /** Resolves within the probe timeout and never rejects. While an earlier query hangs, no second one is sent. */
  async observe(): Promise<Observation> {
    try {
      return this.#accepts.annotate(await this.#observe());
    } catch {
      // A failed probe does not prove that the server has stopped. Spec: PROOF-2
      return this.#observeUnanswered({ state: "unresponsive" });
    }
  }

  /**
   * Returns what is known without querying the server. Use it during a shutdown, when each connection attempt would
   * make the postmaster fork a process.
   */
  observeWithoutQuery({ wasAsked = false } = {}): Observation {
    const state = findLiveLockFile(this.#dataDirectory) === null ? "stopped" : "unresponsive";
    return this.#observeUnanswered({ state }, { wasAsked });
  }

  async #observe(): Promise<Observation> {
    const startMs = performance.now();
    try {
      // If an earlier query still hangs, wait for it, and then send a new one. The old result is too stale to use, and
      // only shows that the server responds again.
      if (this.#pending) await withTimeout(this.#pending, this.#timeoutMs, "the server");
      const leftMs = this.#timeoutMs - (performance.now() - startMs);
      this.#pending ??= this.#runProbe();
      const result = await withTimeout(this.#pending, leftMs, "the server");
      if (result.kind === "answered") return result.observation;
      const report = classifyProbeError(result.error, this.#dataDirectory);
      const end = report.state === "starting" ? findEndIfWaitingForSnapshot(this.#dataDirectory, this.#deadLog) : null;
      return end === null ? this.#observeUnanswered(report, { error: result.error }) : this.#observeFromFiles(end);
    } catch (error) {
      if (!(error instanceof OutOfTime)) throw error;
      const end = findEndIfBehindLock(this.#dataDirectory, this.#deadLog, this.reached);
      this.#wasBehindLock ||= end !== null;
      if (end !== null) return this.#observeFromFiles(end);
      // A connection to a stopped server can also hang for a while. The process table shows whether the server is
      // stopped or unresponsive.
      return this.observeWithoutQuery({ wasAsked: true });
    }
  }

  /**
   * Closes the probe's ordinary connection, unless a query is running. A smart shutdown waits for ordinary sessions,
   * but not for replication connections.
   */
  closeOrdinarySession(): void {
    if (this.#pending === null) this.#plainConnection.discard();
  }

  close(): void {
    this.#commits.close();
    this.#accepts.close();
    this.#replicationConnection.discard();
    this.#plainConnection.discard();
  }

  async #runProbe(): Promise<ProbeResult> {
    try {
      const observation = await this.#queryServer();
      this.#last = observation;
      this.#wasBehindLock = false;
      this.#deadLog.forget();
      return { kind: "answered", observation };
    } catch (error) {
      return { kind: "failed", error };
    } finally {
      this.#pending = null;
    }
  }

  async #queryServer(): Promise<Observation> {
    const connection = await this.#getConnection();
    const [row] = await connection.queryPrepared(PROBE_SQL);
    if (!row) throw new Error("the probe returned no row");
    // IDENTIFY_SYSTEM must run after the query that decides whether the WAL is complete. An end position read before
    // that query could be too low.
    const mustIdentify = connection === this.#replicationConnection && !hasEndOfWal(row);
    const identified = mustIdentify ? parseIdentifySystem(await connection.query("IDENTIFY_SYSTEM")) : null;
    const loaded = String(row["loaded"]);
    if (loaded !== this.#loaded.at)
      this.#loaded = parseLoadedSettings((await connection.query(LOADED_SQL))[0], loaded, this.#dataDirectory);
    if (row["in_recovery"] === true) this.foreignStandbys.forget();
    else
      await this.foreignStandbys.update(textOrNull(row["senders"])?.split("\n") ?? [], () =>
        connection.query(STREAMS_SQL),
      );
    if (row["in_recovery"] === true) this.#subscriptions.forget();
    else await this.#subscriptions.update(() => connection.queryLast(SUBSCRIPTIONS_SQL));
    if (row["in_recovery"] === true) this.#wraparound.forget();
    else await this.#wraparound.update((sql) => connection.query(sql));
    if (row["in_recovery"] !== true) await this.clients.update(() => connection.query(CLIENTS_SQL));
    const commitDefaults = (row["commit_defaults"] ?? []) as CommitDefault[];
    await this.#staleDefaults.update(commitDefaults, () => connection.query(SESSIONS_SQL));
    this.#facts = this.#buildFacts(row, commitDefaults);
    return this.#buildObservation(row, identified);
  }

  #buildFacts(row: Row, commitDefaults: CommitDefault[]): Omit<ProbeFacts, "member"> {
    return {
      dataDirectory: this.#dataDirectory,
      isInRecovery: row["in_recovery"] === true,
      standbyNames: textOrNull(row["standby_names"]) ?? "",
      conninfo: textOrNull(row["conninfo"]) ?? "",
      slot: textOrNull(row["slot"]) ?? "",
      loaded: this.#loaded,
      commitDefaults,
      staleDefaults: this.#staleDefaults.stale,
      subscriptions: this.#subscriptions.all,
      contested: this.foreignStandbys.contested,
      replayWait: row["streams"] === true ? null : textOrNull(row["startup_waits_for"]),
    };
  }

  /**
   * Prefers a replication connection, and falls back to an ordinary one if no WAL sender is free or the login is
   * rejected.
   */
  async #getConnection(): Promise<ServerConnection> {
    if (this.#plainConnection.isUp && performance.now() - this.#refusedAtMs < REPLICATION_RETRY_MS)
      return this.#plainConnection;
    try {
      await this.#replicationConnection.connect();
      this.#plainConnection.discard();
      return this.#replicationConnection;
    } catch (error) {
      if (!isServerError(error) || getErrorCode(error) === "57P03") throw error;
      this.#refusedAtMs = performance.now();
      await this.#plainConnection.connect();
      return this.#plainConnection;
    }
  }

  #buildObservation(row: Row, identified: LogPoint | null): Observation {
    const seen = parseLogFacts(row, identified);
    this.#streamedTimeline = seen.stream?.timeline ?? this.#streamedTimeline;
    const facts = { ...seen, controlTimeline: Math.max(seen.controlTimeline, this.#streamedTimeline) };
    if (facts.inRecovery) this.shutdownCheckpoint = null;
    this.#hbaFile = textOrNull(row["hba_file"]);
    this.#slot = textOrNull(row["slot"]) ?? "";
    this.#isReplayDelayed = facts.startupWaitsFor === "RecoveryApplyDelay";
    const streams = row["streams"] === true;
    // Once a freeze has blocked the archive, `restore_command` delivers no more WAL.
    const usesArchive = facts.inRecovery && row["restore_command"] !== "" && !isArchiveBlocked(this.#dataDirectory);
    if (streams || !usesArchive) this.#rest.forget();
    const idleMs = this.#rest.update(facts);
    this.#hasReadLocalWal ||= hasReplayedLocalWal(facts) || idleMs !== null;
    this.#hasReachedTheEnd ||= isWaitingForWal(facts.startupWaitsFor) || idleMs !== null;
    const end = this.#hasReadLocalWal ? computeWalEnd(facts) : null;
    const systemId = String(row["system_id"]);
    const position = end && this.#buildPosition(systemId, end);
    const conninfo = textOrNull(row["conninfo"]) ?? "";
    const configured = parseConninfoEndpoint(conninfo);
    const isArchiveHeld = facts.inRecovery && configured !== null && isArchiveBlocked(this.#dataDirectory);
    if (isArchiveHeld && conninfo !== this.#conninfo) this.#archive.forget();
    this.#conninfo = conninfo;
    this.#isStreaming = streams;
    const hasArchive = usesArchive && configured !== null;
    const hanging = this.#restores.check(hasArchive && !streams);
    const reception = {
      streams,
      hasArchive,
      isArchiveHeld,
      idleMs: hanging ? null : idleMs,
      startupWaitsFor: facts.startupWaitsFor,
      retryMs: Number(row["retry_ms"]),
    };
    return {
      engine: "postgres",
      report: { state: "running", inRecovery: facts.inRecovery, writable: !facts.inRecovery },
      engineVersion: String(row["version"]).split(" ")[0] ?? "",
      systemId,
      position,
      isWhole: isWalEndCertain(facts, end, this.#hasReachedTheEnd),
      applied: computeApplied(facts, end),
      latencyMs: computeLatency(facts, { end, streams, replayAgeMs: numberOrNull(row["replay_age_ms"]) }),
      receiver: {
        streaming: this.#archive.mayReceive(reception),
        configured,
      },
      shutdownLsn: null,
      tail: null,
      health: {
        ...this.#buildHealth(position, [
          diagnoseConnectionLimit(row),
          hanging,
          missingLockFile(this.#dataDirectory),
          findDeletedData(this.#dataDirectory),
          diagnoseReplayPause(row, this.#dataDirectory),
          diagnoseStandbyNames(row, this.#dataDirectory),
          this.#wraparound.problem,
          this.#loaded.isReadOnlyByDefault === true
            ? problemReport("read-only-default", "", row["has_writing_default"] === true ? ["overridden"] : [])
            : null,
          this.#certificate.checkExpiry(row),
          this.#archiver.getProblem(!facts.inRecovery && row["archive_mode"] !== "off"),
          this.#loaded.pending === ""
            ? (this.#program ??= new ReplacedProgramWatch(this.#dataDirectory)).problem
            : problemReport("restart-pending", this.#loaded.pending, this.#loaded.pending.split(", ")),
        ]),
        ...(facts.inRecovery && this.#extent.partialRecord(position)),
        ...(facts.inRecovery &&
          row["is_delayed"] === true && { delay: this.#isReplayDelayed && !streams ? "awaited" : "set" }),
        logicalSlots: row["logical_slots"] as string[],
        commitWaitMs: this.#commits.update(parseWritePositions(row) ?? "none"),
        ...this.#acks.update(parseAckSample(row)),
        ...this.#cancelledWaits.update(row),
      },
    };
  }

  #buildPosition(systemId: string, { timeline, lsn }: LogPoint): Position {
    return { engine: "postgres", systemId, timeline, lsn, history: this.#histories.ancestors(timeline) };
  }

  #buildHealth(position: Position | null, seen: (ProblemReport | null)[]): Omit<ServerHealth, "commitWaitMs"> {
    const troubles = [...seen, diagnoseLockFile(this.#dataDirectory)].filter((problem) => problem !== null);
    return { troubles, ...this.#extent.measure(position) };
  }

  /** Builds the observation of a server that does not answer, from its last answer and its files. */
  #observeUnanswered(
    report: ServerReport,
    { error, wasAsked = true }: { error?: unknown; wasAsked?: boolean } = {},
  ): Observation {
    const last = this.#last;
    this.#facts = null;
    const seen: Omit<Observation, "health"> = {
      engine: "postgres",
      report,
      engineVersion: last?.engineVersion ?? "",
      systemId: last?.systemId ?? null,
      position: last?.position ?? null,
      isWhole: false,
      applied: last?.applied ?? null,
      latencyMs: last?.latencyMs ?? null,
      receiver: { streaming: false, configured: configuredUpstream(this.#dataDirectory) },
      shutdownLsn: null,
      tail: null,
    };
    const found = report.state === "stopped" ? { ...seen, ...this.#readStoppedState() } : seen;
    const hasServer = report.state === "unresponsive";
    const login = { ...this.#target, hbaFile: this.#hbaFile };
    const problem = hasServer && error !== undefined ? diagnoseRefusal(error, login, this.#dataDirectory) : null;
    const sample = !wasAsked || problem !== null || isServerError(error) ? "refused" : "silent";
    const commitWaitMs = this.#commits.update(hasServer ? sample : "none");
    const partial = last?.health.partialBytes === undefined ? {} : this.#extent.partialRecord(found.position);
    const unfinished = report.state === "stopped" ? unfinishedUpgrade(this.#dataDirectory) : null;
    const deleted = problem && findDeletedData(this.#dataDirectory);
    const health = { ...this.#buildHealth(found.position, [deleted, problem, unfinished]), ...partial, commitWaitMs };
    const isEmpty = report.state === "stopped" && isWithoutCluster(this.#dataDirectory);
    return { ...found, health, ...(isEmpty && { isEmpty }) };
  }

  /**
   * Builds the observation of a standby that answers no queries, from the end of its WAL on disk. Such a standby can
   * still be elected, and can follow a new primary. Spec: OPEN-12
   */
  #observeFromFiles(end: LogPoint): Observation {
    const systemId = readControlFile(this.#dataDirectory)?.systemId ?? "";
    const history = new TimelineHistories(this.#dataDirectory).ancestors(end.timeline);
    const position: Position = { engine: "postgres", systemId, ...end, history };
    const seen = this.#observeUnanswered({ state: "running", inRecovery: true, writable: false });
    const health = { ...seen.health, ...this.#extent.measure(position) };
    const applied = Number(parseLsn(end.lsn));
    this.#last = { ...seen, systemId, position, isWhole: true, applied, latencyMs: null, health };
    return this.#last;
  }

  #readStoppedState(): Partial<Observation> {
    try {
      return this.#describeStopped(readControlFile(this.#dataDirectory));
    } catch {
      // The server is stopped either way, but the end of its WAL is unknown until its files can be read.
      return { position: null };
    }
  }

  #describeStopped(file: ControlFile | null): Partial<Observation> {
    switch (file?.state) {
      case "stopped":
        return this.#describeCleanShutdown(file);
      case "other":
        return this.#describeCrashed(file);
      case "stopped-in-recovery":
        return { ...this.#describeCrashed(file), tail: null };
      case undefined:
        return {};
    }
  }

  /**
   * Describes a crashed server from its files. Its position is the end of its WAL files, which contain every commit
   * that it acknowledged.
   */
  #describeCrashed({ systemId }: ControlFile): Partial<Observation> {
    const tail = this.#deadLog.findEnd(this.#last?.position ?? null);
    if (!tail) return {};
    const history = new TimelineHistories(this.#dataDirectory).ancestors(tail.timeline);
    const isOrderly = this.shutdownCheckpoint?.isNeedless === true && isInShutdownCheckpoint(this.#dataDirectory);
    // If a switch has skipped the shutdown checkpoint, an LSN inside the last record stands in for it. A successor that
    // is beyond this LSN has all of the WAL.
    const shutdownLsn = isOrderly ? formatLsn(parseLsn(tail.lsn) - 1n) : null;
    return { systemId, position: { engine: "postgres", systemId, ...tail, history }, isWhole: true, tail, shutdownLsn };
  }

  /** Describes a primary that was shut down cleanly. Its WAL ends with its shutdown checkpoint. */
  #describeCleanShutdown({ systemId, checkpoint }: ControlFile): Partial<Observation> {
    // The history is read again, because the data directory may have been rebuilt while the server was down.
    const history = new TimelineHistories(this.#dataDirectory).ancestors(checkpoint.timeline);
    return {
      systemId,
      position: { engine: "postgres", systemId, ...checkpoint, history },
      applied: Number(parseLsn(checkpoint.lsn)),
      shutdownLsn: checkpoint.lsn,
      // The end of the WAL files is reported even after a clean shutdown, so that a lagging replica can fetch the WAL
      // that it did not receive.
      tail: this.#deadLog.findEnd(checkpoint),
    };
  }
}

/**
 * Returns the upstream named in the server's configuration file, or null if there is none or the file cannot be read.
 */
export function configuredUpstream(dataDirectory: string): Endpoint | null {
  try {
    return parseConninfoEndpoint(configuredConninfo(dataDirectory) ?? "");
  } catch {
    return null;
  }
}

/**
 * Derives the server's state from a failed query. If the postmaster is dead, the server counts as stopped even if some
 * of its processes remain.
 */
function classifyProbeError(error: unknown, dataDirectory: string): ServerReport {
  const lock = findLiveLockFile(dataDirectory);
  if (lock === null) return { state: "stopped" };
  const isOpening = getErrorCode(error) === "57P03" || !isServerError(error);
  const isStarting = lock !== "unclear" && (lock.status === "starting" || lock.status === "");
  return { state: isOpening && isStarting ? "starting" : "unresponsive" };
}

/**
 * Returns the lock file of the running postmaster, null if none is running, or `unclear` if the check itself failed.
 */
function findLiveLockFile(dataDirectory: string): PostmasterLockFile | "unclear" | null {
  try {
    return findRunningPostmaster(dataDirectory);
  } catch {
    return "unclear";
  }
}

function computeApplied({ inRecovery, replayed }: LogFacts, end: LogPoint | null): number | null {
  const lsn = inRecovery ? replayed : (end?.lsn ?? null);
  return lsn === null ? null : Number(parseLsn(lsn));
}

function computeLatency(
  facts: LogFacts,
  at: { end: LogPoint | null; streams: boolean; replayAgeMs: number | null },
): number | null {
  if (!facts.inRecovery) return 0;
  if (at.streams && facts.replayed !== null && at.end?.lsn === facts.replayed) return 0;
  return at.replayAgeMs;
}
