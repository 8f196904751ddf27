/** Observes the server over a persistent connection, one query at a time. */
import type { Endpoint, ServerHealth, ServerReport, ProblemReport } from "#shared/domain/messages.ts";
import { lsnBytes, lsnOf, type Position } from "#shared/domain/position.ts";
import { type Observation, problemReport } from "../../engine.ts";
import { configuredConninfo } from "../files/configuration.ts";
import type { AcceptWatch } from "../../watches.ts";
import { socketPathOf } from "../options.ts";
import { watchPostmaster, CommitWatch } from "./commit-watch.ts";
import {
  codeOf,
  isServerRefusal,
  ServerConnection,
  type ConnectionTarget,
  type Row,
} from "../connection/connection.ts";
import { endpointOfConninfo } from "../connection/conninfo.ts";
import { isInShutdownCheckpoint, readControlFile, type ControlFile } from "../files/control-file.ts";
import { unfinishedUpgrade } from "../files/unfinished-upgrade.ts";
import { DeadLog } from "../wal/dead-log.ts";
import { OutOfTime, within } from "../../../os/deadline.ts";
import {
  ArchiveWatch,
  endOfLog,
  hasReadItsLog,
  isLogWhole,
  waitsAtTheEnd,
  type LogFacts,
  type LogPoint,
} from "../wal/end-of-log.ts";
import { TimelineHistories } from "../wal/history.ts";
import { ReplayRest } from "../wal/replay-rest.ts";
import { LogExtent } from "../wal/extent.ts";
import { factsOf, namesItsEnd, numberOrNull, pointOf, PROBE_SQL, textOrNull, writtenOf } from "./query.ts";
import { type CommitDefault, type Facts, type Loaded, LOADED_SQL, loadedOf, withServerDefaults } from "./facts.ts";
import { KeptDefaults, SESSIONS_SQL } from "./session-defaults.ts";
import { Subscriptions, SUBSCRIPTIONS_SQL } from "./subscriptions.ts";
import { Strangers, STREAMS_SQL } from "./foreign-standbys.ts";
import { livingPostmaster, type LockFile } from "../host/postmaster.ts";
import { isArchiveShut, RestoreWatch } from "../archive/restore-command.ts";
import { ArchiveBacklog } from "../archive/backlog.ts";
import { ServerCertificate } from "./server-certificate.ts";
import { WraparoundWatch } from "./wraparound.ts";
import { endAwaitingSnapshot, endBehindLock } from "../server/awaits-snapshot.ts";
import type { ShutdownCheckpoint } from "../server/shutdown-checkpoint.ts";
import { isWithoutCluster } from "../server/version.ts";
import {
  fullTrouble,
  missingLockFile,
  pauseTrouble,
  refusalTrouble,
  lockFileTrouble,
  standbyNamesTrouble,
} from "./troubles.ts";
import { ReplacedProgram } from "../../replaced-program.ts";

/** How long to wait before trying a replication connection again after one was rejected. */
const ASK_AGAIN_MS = 10_000;

type Answer = { kind: "answered"; observation: Observation } | { kind: "failed"; error: unknown };

export class Probe {
  readonly strangers = new Strangers();
  /** The shutdown checkpoint of the last switch. It is cleared once the server answers as a standby. */
  shutdownCheckpoint: ShutdownCheckpoint | null = null;
  readonly #dataDirectory: string;
  readonly #timeoutMs: number;
  readonly #withReplication: ServerConnection;
  readonly #plain: ServerConnection;
  readonly #histories: TimelineHistories;
  readonly #deadLog: DeadLog;
  #program: ReplacedProgram | undefined;
  readonly #certificate: ServerCertificate;
  readonly #wraparound: WraparoundWatch;
  readonly #archiver: ArchiveBacklog;
  readonly #extent: LogExtent;
  readonly #target: ConnectionTarget;
  readonly #keptDefaults = new KeptDefaults();
  readonly #subscriptions = new Subscriptions();
  readonly #archive = new ArchiveWatch();
  readonly #restores: RestoreWatch;
  readonly #rest: ReplayRest;
  readonly #commits: CommitWatch;
  readonly #accepts: AcceptWatch;
  #pending: Promise<Answer> | null = null;
  #last: Observation | null = null;
  #hbaFile: string | null = null;
  #slot = "";
  #isReplayDelayed = false;
  #isStreaming = false;
  #conninfo = "";
  /** Both flags stay true until the connection is lost, because not every probe catches the startup process waiting. */
  #hasReadItsLog = false;
  #hasReachedTheEnd = false;
  /**
   * The timeline of the most recently streamed WAL. It is cached because the row in `pg_stat_wal_receiver` disappears
   * with the stream, and the control file lags behind.
   */
  #streamedTimeline = 0;
  #refusedAtMs = 0;
  #wasBehindLock = false;
  #loaded: Loaded = { at: "", pending: "", settings: {} };
  #facts: Omit<Facts, "member"> | null = null;

  /** `onLost` is called when the server ends the connection. */
  constructor(options: {
    dataDirectory: string;
    target: ConnectionTarget;
    timeoutMs: number;
    onLost: () => void;
    /** Whether the probe may run a test commit. The default is true. */
    mayCommit?: boolean;
  }) {
    this.#dataDirectory = options.dataDirectory;
    this.#timeoutMs = options.timeoutMs;
    this.#histories = new TimelineHistories(options.dataDirectory);
    this.#deadLog = new DeadLog(options.dataDirectory);
    this.#extent = new LogExtent(options.dataDirectory);
    this.#archiver = new ArchiveBacklog(options.dataDirectory);
    this.#certificate = new ServerCertificate(options.dataDirectory);
    this.#wraparound = new WraparoundWatch(options.target);
    this.#restores = new RestoreWatch(options.dataDirectory);
    this.#rest = new ReplayRest(options.dataDirectory);
    this.#target = options.target;
    this.#commits = new CommitWatch({ ...options.target, applicationName: "interrex-commit" }, options.mayCommit);
    const socketPath = socketPathOf({ socketDirectory: options.target.host, port: options.target.port });
    this.#accepts = watchPostmaster(options.dataDirectory, socketPath);
    const onLost = () => {
      this.#histories.forget();
      this.#hasReadItsLog = false;
      this.#hasReachedTheEnd = false;
      this.#streamedTimeline = 0;
      this.#archive.forget();
      this.#rest.forget();
      options.onLost();
    };
    const target = { ...options.target, options: () => withServerDefaults(options.target.options?.() ?? "") };
    this.#withReplication = new ServerConnection({ ...target, replication: "database" }, onLost);
    this.#plain = new ServerConnection(target, onLost);
  }

  get isConnected(): boolean {
    return this.#withReplication.isUp || this.#plain.isUp;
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
   * observation is also true while the archive may still deliver WAL.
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
  get facts(): Omit<Facts, "member"> | null {
    return this.#facts;
  }

  get connections(): ServerConnection[] {
    return [this.#withReplication, this.#plain, this.#commits.connection];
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
      return this.#accepts.after(await this.#observe());
    } catch {
      // A failed probe does not prove that the server has stopped.
      return this.#unseen({ state: "unresponsive" });
    }
  }

  /**
   * Returns what is known without querying the server. Use it during a shutdown, when each connection attempt would
   * make the postmaster fork a process.
   */
  glance({ wasAsked = false } = {}): Observation {
    const state = lockOf(this.#dataDirectory) === null ? "stopped" : "unresponsive";
    return this.#unseen({ state }, { wasAsked });
  }

  async #observe(): Promise<Observation> {
    const startMs = performance.now();
    try {
      // The result of a query that hung is too old for this observation. It only shows that the server responds again.
      if (this.#pending) await within(this.#pending, this.#timeoutMs, "the server");
      const leftMs = this.#timeoutMs - (performance.now() - startMs);
      this.#pending ??= this.#question();
      const answer = await within(this.#pending, leftMs, "the server");
      if (answer.kind === "answered") return answer.observation;
      const report = reportOf(answer.error, this.#dataDirectory);
      const end = report.state === "starting" ? endAwaitingSnapshot(this.#dataDirectory, this.#deadLog) : null;
      return end === null ? this.#unseen(report, { error: answer.error }) : this.#fromFiles(end);
    } catch (error) {
      if (!(error instanceof OutOfTime)) throw error;
      const end = endBehindLock(this.#dataDirectory, this.#deadLog, this.reached);
      this.#wasBehindLock ||= end !== null;
      if (end !== null) return this.#fromFiles(end);
      // A connection to a stopped server can also hang for a while. The process table shows whether the server is
      // stopped or unresponsive.
      return this.glance({ wasAsked: true });
    }
  }

  /** A smart shutdown waits for ordinary sessions, but not for replication connections. */
  closeOrdinarySession(): void {
    if (this.#pending === null) this.#plain.discard();
  }

  close(): void {
    this.#commits.close();
    this.#accepts.close();
    this.#withReplication.discard();
    this.#plain.discard();
  }

  async #question(): Promise<Answer> {
    try {
      const observation = await this.#look();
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

  async #look(): Promise<Observation> {
    const connection = await this.#connected();
    const [row] = await connection.askOften(PROBE_SQL);
    if (!row) throw new Error("the probe returned no row");
    // IDENTIFY_SYSTEM must run after the query that decides whether the WAL is complete. An end position read before
    // that query could be too low.
    const mustIdentify = connection === this.#withReplication && !namesItsEnd(row);
    const identified = mustIdentify ? pointOf(await connection.ask("IDENTIFY_SYSTEM")) : null;
    const loaded = String(row["loaded"]);
    if (loaded !== this.#loaded.at)
      this.#loaded = loadedOf((await connection.ask(LOADED_SQL))[0], loaded, this.#dataDirectory);
    if (row["in_recovery"] === true) this.strangers.forget();
    else await this.strangers.look(textOrNull(row["senders"])?.split("\n") ?? [], () => connection.ask(STREAMS_SQL));
    if (row["in_recovery"] === true) this.#subscriptions.forget();
    else await this.#subscriptions.look(() => connection.askLast(SUBSCRIPTIONS_SQL));
    if (row["in_recovery"] === true) this.#wraparound.forget();
    else await this.#wraparound.look((sql) => connection.ask(sql));
    const commitDefaults = (row["commit_defaults"] ?? []) as CommitDefault[];
    await this.#keptDefaults.look(commitDefaults, () => connection.ask(SESSIONS_SQL));
    this.#facts = this.#factsOf(row, commitDefaults);
    return this.#observationOf(row, identified);
  }

  #factsOf(row: Row, commitDefaults: CommitDefault[]): Omit<Facts, "member"> {
    return {
      dataDirectory: this.#dataDirectory,
      isInRecovery: row["in_recovery"] === true,
      standbyNames: textOrNull(row["standby_names"]) ?? "",
      conninfo: textOrNull(row["conninfo"]) ?? "",
      slot: textOrNull(row["slot"]) ?? "",
      loaded: this.#loaded,
      commitDefaults,
      keptDefaults: this.#keptDefaults.kept,
      subscriptions: this.#subscriptions.enabled,
      contested: this.strangers.contested,
      replayWait: row["streams"] === true ? null : textOrNull(row["startup_waits_for"]),
    };
  }

  /**
   * Prefers a replication connection, and falls back to an ordinary one if no WAL sender is free or the login is
   * rejected.
   */
  async #connected(): Promise<ServerConnection> {
    if (this.#plain.isUp && performance.now() - this.#refusedAtMs < ASK_AGAIN_MS) return this.#plain;
    try {
      await this.#withReplication.connect();
      this.#plain.discard();
      return this.#withReplication;
    } catch (error) {
      if (!isServerRefusal(error) || codeOf(error) === "57P03") throw error;
      this.#refusedAtMs = performance.now();
      await this.#plain.connect();
      return this.#plain;
    }
  }

  #observationOf(row: Row, identified: LogPoint | null): Observation {
    const seen = factsOf(row, identified);
    this.#streamedTimeline = seen.stream?.timeline ?? this.#streamedTimeline;
    const facts = { ...seen, controlTimeline: Math.max(seen.controlTimeline, this.#streamedTimeline) };
    if (facts.inRecovery) this.shutdownCheckpoint = null;
    this.#hbaFile = textOrNull(row["hba_file"]);
    this.#slot = textOrNull(row["slot"]) ?? "";
    this.#isReplayDelayed = facts.startupWaitsFor === "RecoveryApplyDelay";
    const streams = row["streams"] === true;
    // Once a freeze has shut the archive, `restore_command` delivers no more WAL.
    const asksArchive = facts.inRecovery && row["restore_command"] !== "" && !isArchiveShut(this.#dataDirectory);
    if (streams || !asksArchive) this.#rest.forget();
    const restMs = this.#rest.after(facts);
    this.#hasReadItsLog ||= hasReadItsLog(facts) || restMs !== null;
    this.#hasReachedTheEnd ||= waitsAtTheEnd(facts.startupWaitsFor) || restMs !== null;
    const end = this.#hasReadItsLog ? endOfLog(facts) : null;
    const systemId = String(row["system_id"]);
    const position = end && this.#positionOf(systemId, end);
    const conninfo = textOrNull(row["conninfo"]) ?? "";
    const configured = endpointOfConninfo(conninfo);
    const isArchiveHeld = facts.inRecovery && configured !== null && isArchiveShut(this.#dataDirectory);
    if (isArchiveHeld && conninfo !== this.#conninfo) this.#archive.forget();
    this.#conninfo = conninfo;
    this.#isStreaming = streams;
    const hasArchive = asksArchive && configured !== null;
    const hanging = this.#restores.after(hasArchive && !streams);
    const reception = {
      streams,
      hasArchive,
      isArchiveHeld,
      restMs: hanging ? null : restMs,
      startupWaitsFor: facts.startupWaitsFor,
      retryMs: Number(row["retry_ms"]),
    };
    return {
      engine: "postgres",
      report: { state: "running", inRecovery: facts.inRecovery, writable: !facts.inRecovery },
      engineVersion: String(row["version"]).split(" ")[0] ?? "",
      systemId,
      position,
      isWhole: isLogWhole(facts, end, this.#hasReachedTheEnd),
      applied: appliedOf(facts, end),
      latencyMs: latencyOf(facts, { end, streams, replayAgeMs: numberOrNull(row["replay_age_ms"]) }),
      receiver: {
        streaming: this.#archive.receives(reception),
        configured,
      },
      shutdownLsn: null,
      tail: null,
      health: {
        ...this.#healthOf(position, [
          fullTrouble(row),
          hanging,
          missingLockFile(this.#dataDirectory),
          pauseTrouble(row, this.#dataDirectory),
          standbyNamesTrouble(row, this.#dataDirectory),
          this.#wraparound.trouble,
          this.#loaded.isReadOnlyByDefault === true
            ? problemReport("read-only-default", "", row["has_writing_default"] === true ? ["overridden"] : [])
            : null,
          this.#certificate.trouble(row),
          this.#archiver.trouble(!facts.inRecovery && row["archive_mode"] !== "off"),
          this.#loaded.pending === ""
            ? (this.#program ??= new ReplacedProgram(this.#dataDirectory)).trouble
            : problemReport("restart-pending", this.#loaded.pending, this.#loaded.pending.split(", ")),
        ]),
        ...(facts.inRecovery && this.#extent.partialRecord(position)),
        ...(facts.inRecovery &&
          row["is_delayed"] === true && { delay: this.#isReplayDelayed && !streams ? "awaited" : "set" }),
        logicalSlots: row["logical_slots"] as string[],
        commitWaitMs: this.#commits.after(writtenOf(row) ?? "none"),
      },
    };
  }

  #positionOf(systemId: string, { timeline, lsn }: LogPoint): Position {
    return { engine: "postgres", systemId, timeline, lsn, history: this.#histories.before(timeline) };
  }

  #healthOf(position: Position | null, seen: (ProblemReport | null)[]): Omit<ServerHealth, "commitWaitMs"> {
    const troubles = [...seen, lockFileTrouble(this.#dataDirectory)].filter((trouble) => trouble !== null);
    return { troubles, ...this.#extent.of(position) };
  }

  /** Builds the observation of a server that does not answer, from its last answer and its files. */
  #unseen(report: ServerReport, { error, wasAsked = true }: { error?: unknown; wasAsked?: boolean } = {}): Observation {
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
    const found = report.state === "stopped" ? { ...seen, ...this.#stopped() } : seen;
    const hasServer = report.state === "unresponsive";
    const login = { ...this.#target, hbaFile: this.#hbaFile };
    const trouble = hasServer && error !== undefined ? refusalTrouble(error, login, this.#dataDirectory) : null;
    const sign = !wasAsked || trouble !== null || isServerRefusal(error) ? "refused" : "silent";
    const commitWaitMs = this.#commits.after(hasServer ? sign : "none");
    const partial = last?.health.partialBytes === undefined ? {} : this.#extent.partialRecord(found.position);
    const unfinished = report.state === "stopped" ? unfinishedUpgrade(this.#dataDirectory) : null;
    const health = { ...this.#healthOf(found.position, [trouble, unfinished]), ...partial, commitWaitMs };
    const isEmpty = report.state === "stopped" && isWithoutCluster(this.#dataDirectory);
    return { ...found, health, ...(isEmpty && { isEmpty }) };
  }

  /**
   * Builds the observation of a standby that answers no queries, from the end of its WAL on disk. Such a standby can
   * still be elected, and can follow a new primary. Spec: OPEN-12
   */
  #fromFiles(end: LogPoint): Observation {
    const systemId = readControlFile(this.#dataDirectory)?.systemId ?? "";
    const history = new TimelineHistories(this.#dataDirectory).before(end.timeline);
    const position: Position = { engine: "postgres", systemId, ...end, history };
    const seen = this.#unseen({ state: "running", inRecovery: true, writable: false });
    const health = { ...seen.health, ...this.#extent.of(position) };
    const applied = Number(lsnBytes(end.lsn));
    this.#last = { ...seen, systemId, position, isWhole: true, applied, latencyMs: null, health };
    return this.#last;
  }

  #stopped(): Partial<Observation> {
    try {
      return this.#asLeft(readControlFile(this.#dataDirectory));
    } catch {
      // The server is stopped either way, but the end of its WAL is unknown until its files can be read.
      return { position: null };
    }
  }

  #asLeft(file: ControlFile | null): Partial<Observation> {
    switch (file?.state) {
      case "stopped":
        return this.#stoppedCleanly(file);
      case "other":
        return this.#died(file);
      case "stopped-in-recovery":
        return { ...this.#died(file), tail: null };
      case undefined:
        return {};
    }
  }

  /** Every commit that the server acknowledged before it died is in its WAL files, so their end is its position. */
  #died({ systemId }: ControlFile): Partial<Observation> {
    const tail = this.#deadLog.end(this.#last?.position ?? null);
    if (!tail) return {};
    const history = new TimelineHistories(this.#dataDirectory).before(tail.timeline);
    const isOrderly = this.shutdownCheckpoint?.isNeedless === true && isInShutdownCheckpoint(this.#dataDirectory);
    // This LSN lies inside the last record, so a successor that is beyond it has all of the WAL.
    const shutdownLsn = isOrderly ? lsnOf(lsnBytes(tail.lsn) - 1n) : null;
    return { systemId, position: { engine: "postgres", systemId, ...tail, history }, isWhole: true, tail, shutdownLsn };
  }

  /** The WAL of a primary that was shut down cleanly ends with its shutdown checkpoint. */
  #stoppedCleanly({ systemId, checkpoint }: ControlFile): Partial<Observation> {
    // The history is read again, because the data directory may have been rebuilt while the server was down.
    const history = new TimelineHistories(this.#dataDirectory).before(checkpoint.timeline);
    return {
      systemId,
      position: { engine: "postgres", systemId, ...checkpoint, history },
      applied: Number(lsnBytes(checkpoint.lsn)),
      shutdownLsn: checkpoint.lsn,
      // The tail is offered even after a clean shutdown, because a lagging replica may not have received all of the
      // WAL.
      tail: this.#deadLog.end(checkpoint),
    };
  }
}

/**
 * Returns the upstream named in the server's configuration file, or null if there is none or the file cannot be read.
 */
export function configuredUpstream(dataDirectory: string): Endpoint | null {
  try {
    return endpointOfConninfo(configuredConninfo(dataDirectory) ?? "");
  } catch {
    return null;
  }
}

/**
 * Derives the server's state from a failed query. If the postmaster is dead, the server counts as stopped even if some
 * of its processes remain.
 */
function reportOf(error: unknown, dataDirectory: string): ServerReport {
  const lock = lockOf(dataDirectory);
  if (lock === null) return { state: "stopped" };
  const isOpening = codeOf(error) === "57P03" || !isServerRefusal(error);
  const isStarting = lock !== "unclear" && (lock.status === "starting" || lock.status === "");
  return { state: isOpening && isStarting ? "starting" : "unresponsive" };
}

/**
 * Returns the lock file of the running postmaster, null if none is running, or `unclear` if the check itself failed.
 */
function lockOf(dataDirectory: string): LockFile | "unclear" | null {
  try {
    return livingPostmaster(dataDirectory);
  } catch {
    return "unclear";
  }
}

function appliedOf({ inRecovery, replayed }: LogFacts, end: LogPoint | null): number | null {
  const lsn = inRecovery ? replayed : (end?.lsn ?? null);
  return lsn === null ? null : Number(lsnBytes(lsn));
}

function latencyOf(
  facts: LogFacts,
  at: { end: LogPoint | null; streams: boolean; replayAgeMs: number | null },
): number | null {
  if (!facts.inRecovery) return 0;
  if (at.streams && facts.replayed !== null && at.end?.lsn === facts.replayed) return 0;
  return at.replayAgeMs;
}
