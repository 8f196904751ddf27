/**
 * The driver for one PostgreSQL server. It carries out the supervisor's tasks, and owns the connections, the probe and
 * the background watchers.
 */
import type { Endpoint, LogNeed, LogPoint, SyncSet } from "#shared/domain/messages.ts";
import { commonPoint, parseLsn } from "#shared/domain/position.ts";
import type {
  Engine,
  EngineOutcome,
  MayOpen,
  Observation,
  ObserveOptions,
  BlockTask,
  TailRange,
  ClusterContext,
} from "../engine.ts";
import type {
  CopyTask,
  Driver,
  OpenTransactions,
  Supervision,
  SyncTask,
  TakeTailOptions,
  TaskContext,
  BackgroundWork,
} from "../driver.ts";
import { StartProgress } from "../start-progress.ts";
import { recoveryBytes } from "./host/recovery-progress.ts";
import { Supervisor } from "../supervisor.ts";
import { ConditionMonitor } from "../conditions.ts";
import { type PostgresRestoreActions, POSTGRES_CONDITIONS } from "./conditions.ts";
import type { ProbeFacts } from "./probe/facts.ts";
import { countRequiredAcks } from "./probe/foreign-standbys.ts";
import { withCleanupWatchdog } from "./server/cleanup-command.ts";
import { withoutArchiveCommands } from "./archive/command.ts";
import { readSourcePosition } from "./rebuild/source.ts";
import { closeGapsBefore } from "./archive/gap-closer.ts";
import { ArchiveGate } from "./replication/archive-gate.ts";
import { ArchiveKeeper } from "./archive/keeper.ts";
import { saveLeftoverWal } from "./archive/leftover-wal.ts";
import { retainWal, archiveReceived } from "./archive/received.ts";
import { PostgresConfigurer } from "./config/configurer.ts";
import { checkServer } from "./check/check.ts";
import {
  configuredConninfo,
  separateSettings,
  writeConfiguration,
  ensureStandbySignal,
} from "./files/configuration.ts";
import {
  parseConninfoEndpoint,
  saveOperatorConninfo,
  getOperatorConninfoParams,
  hasOwnBinding,
  needsBinding,
  sourceLogin,
} from "./connection/conninfo.ts";
import { UpstreamWatch } from "../watches.ts";
import {
  getErrorCode,
  isServerError,
  ServerConnection,
  type ConnectionTarget,
  type Row,
} from "./connection/connection.ts";
import { Deadline, OutOfTime, withTimeout } from "../../os/deadline.ts";
import { SpaceWatch } from "../space.ts";
import { fenceServer, type FenceLimits } from "./server/fence.ts";
import { isListening } from "../../os/sockets.ts";
import { withPages } from "./wal/pages.ts";
import { assertOptions, serverDirectories, getSocketPath, type PostgresOptions } from "./options.ts";
import { TornRecordDetector } from "./wal/torn-record.ts";
import { raiseStandbyLimits, restartStandby } from "./replication/standby-limits.ts";
import { tryOwnLogin, tryReplicaLogin } from "./check/new-logins.ts";
import { Probe } from "./probe/probe.ts";
import { isServerPid } from "../../os/processes.ts";
import { isReceiver, findRunningPostmaster } from "./host/postmaster.ts";
import { restoreAfterRewind, unfinishedRewind } from "./rebuild/unfinished-rewind.ts";
import { provision, type Provisioning } from "./rebuild/provision.ts";
import { rebuild } from "./rebuild/rebuild.ts";
import { awaitOldProcesses } from "./server/old-processes.ts";
import { SlotKeeper, memberSlotName, type SlotServer } from "./replication/slots.ts";
import { isWaitingForSnapshot } from "./server/awaits-snapshot.ts";
import { restart } from "./server/restart.ts";
import { removeRecoverySignal } from "./server/recovery-target.ts";
import { startServer } from "./server/start.ts";
import { assertStartable, StartWatch } from "./server/start-refusal.ts";
import { checkpointUntilShort } from "./server/stop.ts";
import { assertOk, Refusal } from "../refusal.ts";
import { queryOne, waitUntilResponding, type Control } from "./connection/control.ts";
import { adopt, follow, freeze, streamWithoutSlot, restoreFixedSettings, useSlot } from "./replication/follow.ts";
import { findBlockingReaders, mayWaitForReader, terminateReaders } from "./replication/blocking-readers.ts";
import { promote } from "./replication/promote.ts";
import { listPossibleWriters } from "./server/stopping.ts";
import { SlotTrial, StreamCheck } from "./replication/stream-check.ts";
import { ShutdownCheckpoint } from "./server/shutdown-checkpoint.ts";
import { SessionBlock } from "./server/session-block.ts";
import { openTransactions } from "./server/transactions.ts";
import { applySyncSet, renderStandbyNames } from "./replication/sync.ts";
import { followWithoutSql, freezeWithoutSql, syncWithoutSql } from "./replication/without-sql.ts";
import { takeTail } from "./replication/take-tail.ts";
import { FormerSlots, createUpstreamSlot } from "./replication/upstream-slot.ts";
import { queryUpstreamWritability } from "./replication/upstream-writability.ts";
import { tryPassword } from "./connection/upstream-login.ts";
import { configureControldata } from "./files/controldata.ts";
import { readMajorVersion, assertSupportedVersion } from "./server/version.ts";
import type { ServerAccount } from "./connection/authentication.ts";
import { until } from "../../os/wait.ts";
import { SessionInspector } from "./probe/session-state.ts";
import { makeSubscriptionsWait } from "./probe/subscriptions.ts";
import { UnloggedWatch } from "./probe/unlogged-tables.ts";
import { readProfile } from "./probe/profile.ts";
import type { RawProfile } from "../raw-profile.ts";
import { localTarget, remoteTarget } from "./server/targets.ts";
import type { EngineCheck } from "../requirements.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

const POSITION_POLL_MS = 10;
const POSITION_TIMEOUT_MS = 1_000;
/** How often a start whose login hangs looks for a lock that the server has replayed. */
const LOCK_CHECK_EVERY_MS = 500;
/**
 * The checkpoint after a promotion is delayed this long, so that it does not compete for the disk with the clients that
 * were waiting.
 */
const CHECKPOINT_AFTER_MS = 1_000;
const CHECKPOINT_DEADLINE_MS = 600_000;
/** A standby whose settings are too low is restarted at most this often. */
const RAISE_LIMITS_EVERY_MS = 60_000;
const RESTART_DEADLINE_MS = 60_000;
const PASSWORD_TEST_TIMEOUT_MS = 2_000;
const BINDING_REVIEW_MS = 2_000;
const UNLOGGED_TIMEOUT_MS = 2_000;
const SLOTS_TIMEOUT_MS = 5_000;
/**
 * Slot maintenance pauses this long when the primary is lost. Most failovers finish within that time, and each check of
 * the slots costs the server a new process.
 */
const SLOTS_PAUSE_MS = 600;
const SEPARATE_AFTER_MS = 5_000;
const RELOAD_TIMEOUT_MS = 5_000;
/**
 * Timeouts for restoring a condition. Applying a sync set needs a checkpoint. The other repairs block the next task, so
 * they must be short.
 */
const RESTORE_TIMEOUT_MS = { sync: 120_000, other: 2_000 };

/** Creates the engine without touching the server or its files. Throws a RangeError if the options are invalid. */
export function postgresEngine(options: PostgresOptions): Engine {
  assertOptions(options);
  configureControldata(options);
  return new Supervisor(options.log, (supervisor) => new PostgresDriver(options, supervisor));
}

function isMember(getDesired: ObserveOptions["getDesired"]): boolean {
  return (getDesired?.()?.role ?? "unfounded") !== "unfounded";
}

/**
 * Whether the coordinator has told the server to follow an upstream. False in MAINTENANCE, where a replica is left to
 * its operator.
 */
function isOrderedToFollow(getDesired: ObserveOptions["getDesired"]): boolean {
  const { upstream = null, isMaintenance = false } = getDesired?.() ?? {};
  return upstream !== null && !isMaintenance;
}

class PostgresDriver implements Driver {
  readonly endpoint: Endpoint;
  readonly configurer: PostgresConfigurer;
  readonly sessions: SessionInspector;
  readonly conditions = this.#watchConditions();
  readonly #supervisor: Supervision;
  readonly #options: PostgresOptions;
  readonly #probe: Probe;
  readonly #control: ServerConnection;
  readonly #checkpoint: ServerConnection;
  readonly #unlogged: UnloggedWatch;
  readonly #spaceWatch: SpaceWatch;
  readonly #startProgress = new StartProgress(({ report }) =>
    report.state === "starting" ? recoveryBytes(this.#options.dataDirectory) : null,
  );
  readonly #upstreamWatch: UpstreamWatch;
  readonly #streamCheck: StreamCheck;
  readonly #slotTrial = new SlotTrial((upstream) => this.#remoteTarget(upstream, "check"));
  readonly #startWatch: StartWatch;
  readonly #slots: SlotKeeper;
  readonly #archive: ArchiveKeeper;
  readonly #archiveGate: ArchiveGate;
  readonly #formerSlots: FormerSlots;
  readonly #sessionBlock: SessionBlock;
  readonly #account: ServerAccount | null;
  readonly #onExit = () => this.#supervisor.hint("server-lost");
  /** Connections to this server that were opened for one task. */
  readonly #shortConnections = new Set<ServerConnection>();
  /** No standby is restarted to raise its settings until this has expired. */
  #raiseLimitsCooldown = new Deadline(0);
  readonly #tornRecords = new TornRecordDetector();
  /** Whether the coordinator's last reply gave, for at least one other member, the position from which it needs WAL. */
  #hadContinuingMember = false;
  #slotsPause = new Deadline(0);
  #nextBindingReview = new Deadline(0);
  #syncing: Promise<unknown> = Promise.resolve();
  /** What the last sync task has put into force, as `#describeSync` writes it. Null if that task did not succeed. */
  #syncInForce: string | null = null;
  /** The pid of this server's WAL receiver, as `#hasReceiverEnded` last saw it. */
  #receiverPid: number | null = null;
  #settingsStamp = "";
  #checkpointTimer: NodeJS.Timeout | undefined;

  constructor(options: PostgresOptions, supervisor: Supervision) {
    this.#supervisor = supervisor;
    this.#options = options;
    this.#spaceWatch = new SpaceWatch(options.stateDirectory);
    this.endpoint = { host: options.listenHost, port: options.port };
    const { dataDirectory, runAs } = options;
    this.#account = runAs && { uid: runAs.uid, isRequired: false };
    this.configurer = new PostgresConfigurer(options, this.#localTarget("interrex-config"));
    this.#control = new ServerConnection(this.#localTarget("interrex-control"));
    this.#checkpoint = new ServerConnection(this.#localTarget("interrex-checkpoint"));
    this.sessions = new SessionInspector(new ServerConnection(this.#localTarget("interrex-cancel")));
    this.#unlogged = new UnloggedWatch(dataDirectory, new ServerConnection(this.#localTarget("interrex-check")));
    this.#probe = new Probe({
      dataDirectory,
      target: this.#localTarget("interrex-probe"),
      timeoutMs: options.probeTimeoutMs,
      keys: options.keys,
      onLost: () => supervisor.connectionLost(),
    });
    this.#sessionBlock = new SessionBlock({
      connection: new ServerConnection(this.#baseTarget("interrex-block")),
      own: () => this.#ownConnections(),
      postmaster: () => findRunningPostmaster(dataDirectory)?.pid ?? null,
    });
    this.#streamCheck = new StreamCheck({
      getTarget: (upstream) => this.#remoteTarget(upstream, "check"),
      logFile: options.logFile,
      isReplayDelayed: () => this.#probe.isReplayDelayed,
      onSlotUnavailable: () => void this.#runExclusively(SLOTS_TIMEOUT_MS, streamWithoutSlot),
    });
    this.#archive = new ArchiveKeeper(options, () => this.#isHalfRewound);
    this.#archiveGate = new ArchiveGate({
      dataDirectory,
      observe: async () => {
        const observation = await this.#probe.observe();
        return {
          ...observation,
          receiver: { ...observation.receiver, streaming: observation.receiver.streaming && this.#probe.isStreaming },
        };
      },
      connect: (upstream) => new ServerConnection(this.#remoteTarget(upstream, "check")),
      exclusively: async (work) => supervisor.isIdle && this.#runExclusively(RESTORE_TIMEOUT_MS.other, work),
    });
    this.#startWatch = new StartWatch(options);
    this.#slots = new SlotKeeper({ options, withServer: (work) => this.#withSlots(work) });
    this.#formerSlots = new FormerSlots({
      connectTo: (upstream) => new ServerConnection(this.#remoteTarget(upstream, "slot")),
      isInUse: (slot) => this.#probe.slot === slot,
    });
    this.#upstreamWatch = new UpstreamWatch({
      // The loss of the upstream is detected through an idle replication connection to it. That needs no privilege
      // beyond those of the stream, and does not count toward a sync set. It is also not a client session, which a
      // switch would wait for or terminate.
      connectionTo: (upstream, onEnd) => new ServerConnection(this.#remoteTarget(upstream, "watch"), onEnd),
      hasReceiverEnded: () => this.#hasReceiverEnded(),
      onLost: () => {
        this.#slotsPause = new Deadline(SLOTS_PAUSE_MS);
        this.#supervisor.hint("upstream-lost");
      },
    });
  }

  *backgroundWork(observation: Observation, { mayRestart, getDesired }: ObserveOptions): Iterable<BackgroundWork> {
    const { health } = observation;
    if (this.#supervisor.isIdle && health.troubles.some(({ code }) => code === "server-stopping"))
      yield { start: () => this.#closeIdleSessions(), risk: "the server's shutdown waits for its agent" };
    if (this.#isAtRest && isMember(getDesired))
      yield { start: () => this.#separateSettings(), risk: "base backups still hold the member's settings" };
    if (this.#isAtRest && this.#unlogged.isDue && getDesired?.()?.role === "primary")
      yield { start: () => this.#unlogged.search(), risk: "unlogged tables may be emptied without a report" };
    if (mayRestart && health.troubles.some(({ code }) => code === "replay-paused"))
      yield { start: () => this.#raiseLimitsOnce(), risk: "the standby with too low settings was not restarted" };
    if (mayRestart && this.#isAtRest && observation.receiver.configured)
      yield {
        start: () => this.#restartIfRecordIsTorn(observation),
        risk: "the standby may wait for the rest of a torn record",
      };
    if (this.#isAtRest && this.#options.memberSlots === true)
      yield { start: () => this.#slots.watch(), risk: "replication slots may fill the disk" };
    if (this.#isAtRest && this.#options.memberSlots === true && isOrderedToFollow(getDesired))
      yield {
        start: () => this.#returnToSlot(observation, getDesired),
        risk: "this replica may stream without its slot",
      };
    if (this.#isAtRest && observation.receiver.configured)
      yield { start: () => this.#reviewBinding(observation, getDesired), risk: "the stream may not be verified" };
  }

  /** Restarts a stream that is verified less than its upstream allows, or more. Spec: TLS-6 */
  async #reviewBinding({ receiver, latencyMs }: Observation, getDesired: ObserveOptions["getDesired"]): Promise<void> {
    const { configured: upstream, streaming } = receiver;
    const desired = getDesired?.();
    if (!upstream || !this.#options.keys?.find(upstream) || desired?.role !== "replica" || desired.isFrozen) return;
    if (!this.#nextBindingReview.isExpired) return;
    this.#nextBindingReview = new Deadline(BINDING_REVIEW_MS);
    const isNeeded = needsBinding(upstream, this.#options);
    if (isNeeded === undefined) return this.#tryStreamLogin(upstream).catch(() => {});
    if (hasOwnBinding(this.#options.dataDirectory, this.#probe.conninfo) !== !isNeeded) return;
    // A lagging standby starts no new stream until it has replayed what it has.
    const isCalm = streaming && latencyMs !== null && latencyMs < BINDING_REVIEW_MS && !desired.isMaintenance;
    if (isNeeded ? isCalm : !streaming) await assertOk(this.#supervisor.follow(upstream, SLOTS_TIMEOUT_MS));
  }

  async #returnToSlot(observation: Observation, getDesired: ObserveOptions["getDesired"]): Promise<void> {
    const own = memberSlotName(this.#options.applicationName);
    const isFree = await this.#slotTrial.isFree(observation, { used: this.#probe.slot, own });
    // A failover may have begun while the slot was being tested.
    if (!isFree || !this.#isAtRest || !isOrderedToFollow(getDesired)) return;
    await assertOk(this.#runExclusively(RESTORE_TIMEOUT_MS.other, (control) => useSlot(control, own)));
    this.#options.log.info({ slot: own }, "this replica streams by its slot again");
  }

  /**
   * Closes the agent's ordinary sessions. After SIGTERM (a smart shutdown) the server refuses new clients and waits for
   * every session to end, including the agent's. Spec: FENCE-8
   */
  #closeIdleSessions(): void {
    this.#control.discard();
    this.#probe.closeOrdinarySession();
  }

  #separateSettings(): void {
    this.#settingsStamp = separateSettings(this.#options.dataDirectory, SEPARATE_AFTER_MS, this.#settingsStamp);
  }

  #watchConditions(): ConditionMonitor<ProbeFacts, ProbeFacts, PostgresRestoreActions> {
    const getFacts = () => {
      const { applicationName: member, streamTag } = this.#options;
      return this.#probe.facts && { ...this.#probe.facts, member, streamTag };
    };
    const actions: PostgresRestoreActions = {
      sync: (set) => assertOk(this.#supervisor.sync(set, RESTORE_TIMEOUT_MS.sync)),
      follow: (upstream) => assertOk(this.#supervisor.follow(upstream, RESTORE_TIMEOUT_MS.other)),
      freeze: () => assertOk(this.#supervisor.freeze(RESTORE_TIMEOUT_MS.other)),
      settle: () => assertOk(this.#runExclusively(RESTORE_TIMEOUT_MS.other, restoreFixedSettings)),
      reload: async () =>
        void (await this.#queryOnNewConnection(
          "interrex-restore",
          "SELECT pg_reload_conf()",
          RESTORE_TIMEOUT_MS.other,
        )),
      terminateReaders: () => assertOk(this.#runExclusively(RESTORE_TIMEOUT_MS.other, terminateReaders)),
      makeWait: (all) => makeSubscriptionsWait(all, new ServerConnection(this.#localTarget("interrex-restore"))),
    };
    const survey = async () => {
      const facts = getFacts();
      if (!facts) throw new Error("the server has not answered");
      const blockingReaders = await findBlockingReaders(facts, {
        here: (sql) => this.#queryOnNewConnection("interrex-restore", sql, RESTORE_TIMEOUT_MS.other),
        upstream: (at, sql) =>
          new ServerConnection(this.#remoteTarget(at, "ask")).queryOnce(sql, RESTORE_TIMEOUT_MS.other),
      });
      return { ...facts, blockingReaders };
    };
    const getStamp = (facts: ProbeFacts) => (mayWaitForReader(facts) ? facts.conninfo : "");
    const isIdle = () => this.#supervisor.isIdle;
    return new ConditionMonitor({
      table: POSTGRES_CONDITIONS,
      actions,
      probeFacts: getFacts,
      survey,
      getStamp,
      isIdle,
    });
  }

  async observe(rights?: ObserveOptions): Promise<Observation> {
    this.#probe.foreignStandbys.addMembers(rights?.getDesired?.()?.sync?.members ?? []);
    const probed = this.#supervisor.isFencing ? this.#probe.observeWithoutQuery() : await this.#probe.observe();
    const observation = this.#spaceWatch.annotate(
      this.#upstreamWatch.annotate(this.#startProgress.annotate(probed)),
      serverDirectories(this.#options.dataDirectory),
    );
    const { report, receiver, health } = observation;
    if (report.state === "running") this.#watchUpstream(report.inRecovery ? receiver.configured : null);
    else if (report.state === "stopped") this.#watchUpstream(null);
    if (report.state === "running" && receiver.configured) this.#archiveGate.watch();
    const problem = this.#streamCheck.update(observation, this.#probe.slot) ?? this.#startWatch.update(report);
    const archive = this.#archive.update(observation, isMember(rights?.getDesired) && this.#supervisor.isIdle);
    const troubles = [...health.troubles, ...(problem ? [problem] : []), ...this.#slots.troubles, ...archive.troubles];
    const archived = archive.archivedTimeline > 0 && { archivedTimeline: archive.archivedTimeline };
    if (report.state === "running" && report.inRecovery) this.#unlogged.forget();
    const unlogged = this.#unlogged.tables && { unloggedTables: this.#unlogged.tables };
    return {
      ...observation,
      health: { ...health, ...archived, ...unlogged, troubles: troubles.slice(0, MAX_HEALTH_REPORT.count) },
    };
  }

  expectDegrade(): void {}

  keepLog(needs: readonly LogNeed[]): void {
    this.#probe.foreignStandbys.applyReports(needs);
    // If the coordinator no longer knows any member's replication position, the primary is being replaced. Slot
    // maintenance then pauses, so that it does not slow down the failover.
    const hasContinuingMember = needs.some(({ from }) => from !== null);
    if (this.#hadContinuingMember && !hasContinuingMember) this.#slotsPause = new Deadline(SLOTS_PAUSE_MS);
    this.#hadContinuingMember = hasContinuingMember;
    if (this.#isAtRest && this.#slotsPause.isExpired) this.#slots.keep(needs);
  }

  /** Whether the server is running and no task is in progress. */
  get #isAtRest(): boolean {
    return this.#supervisor.isIdle && this.isConnected;
  }

  /** Whether the server is a standby that cannot answer queries, and must be controlled through files and signals. */
  get #isWithoutSql(): boolean {
    return this.#probe.isBehindLock || isWaitingForSnapshot(this.#options.dataDirectory);
  }

  get #isHalfRewound(): boolean {
    return unfinishedRewind(this.#options.keepDirectory, this.#options.dataDirectory) !== null;
  }

  get clients(): Driver["clients"] {
    return this.#probe.clients;
  }

  get isConnected(): boolean {
    return this.#probe.isConnected;
  }

  watchProcess(): (() => boolean) | null {
    const { dataDirectory } = this.#options;
    const postmaster = findRunningPostmaster(dataDirectory);
    return postmaster && (() => !isServerPid(postmaster.pid, dataDirectory));
  }

  classify(error: unknown): ReturnType<Driver["classify"]> {
    return { code: getErrorCode(error), isFromServer: isServerError(error) };
  }

  async start(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    assertSupportedVersion(control.options.dataDirectory);
    await assertOk(startServer({ ...control, onExit: this.#onExit }));
    if (!(await this.#isInRecovery(control)))
      throw new Refusal("writable", "the server runs and accepts writes: fence it first");
    await this.#waitForPosition();
  }

  async adopt(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    assertSupportedVersion(control.options.dataDirectory);
    await adopt(control);
    removeRecoverySignal(control.options.dataDirectory);
  }

  async promote(task: TaskContext, timeline: number, mayOpen: MayOpen): Promise<void> {
    const control = this.#createControl(task);
    // Use the position from the last probe if there is one, because clients are waiting and every query takes time.
    const known = this.#probe.reached ?? (await this.observe()).position;
    const isPaused = this.#probe.isReplayPaused;
    this.#saveConninfo();
    const hold = () => retainWal(this.#checkpoint);
    let mayArchive: boolean;
    try {
      mayArchive = await promote(control, {
        timeline,
        known,
        mayOpen,
        holdLog: hold,
        isBehindLock: this.#probe.isBehindLock,
        ...(isPaused !== null && { isPaused }),
      });
    } catch (error) {
      this.#checkpoint.discard();
      throw error;
    }
    // A standby that has more WAL in the segment of the fork may still stream the old timeline. It reports its position
    // there, which would acknowledge every commit before it. Spec: ALONE-12
    if (task.mayLackLog) await queryOne(control, "SELECT pg_switch_wal()");
    removeRecoverySignal(control.options.dataDirectory);
    this.#watchUpstream(null);
    if (mayArchive) void this.#archive.afterPromotion(task.signal);
    this.#scheduleCheckpoint(task, mayArchive ? archiveReceived(control) : Promise.resolve());
  }

  async follow(task: TaskContext, upstream: Endpoint): Promise<void> {
    const control = this.#createControl(task);
    const isWithoutSql = this.#isWithoutSql;
    if (!isWithoutSql) await waitUntilResponding(control);
    await this.#prepareLogin(upstream);
    const { memberSlots, applicationName } = this.#options;
    // The slot usually exists already, so streaming starts without waiting for its creation.
    const slot =
      memberSlots === true
        ? createUpstreamSlot(new ServerConnection(this.#remoteTarget(upstream, "slot")), applicationName)
        : null;
    const own = slot === null ? null : memberSlotName(applicationName);
    if (isWithoutSql) await followWithoutSql(control, upstream, (await slot) === false ? undefined : own);
    else await follow(control, upstream, own);
    if (!isWithoutSql && (await slot) === false) await streamWithoutSlot(control);
    this.#watchUpstream(upstream);
    this.#archiveGate.watch();
  }

  async freeze(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    this.#watchUpstream(null);
    const { dataDirectory } = this.#options;
    this.#saveConninfo();
    if (this.#isWithoutSql) return freezeWithoutSql({ ...control, onExit: this.#onExit });
    // A stopped server receives no WAL. It only has to be kept from streaming when it starts.
    if (listPossibleWriters(dataDirectory).length === 0) {
      // A server that is being restored needs its `restore_command`, which freezing would hide.
      assertStartable(control.options);
      writeConfiguration(dataDirectory, { kind: "frozen" });
    } else {
      await waitUntilResponding(control);
      await freeze(control);
    }
  }

  async fence(limits: FenceLimits): Promise<EngineOutcome> {
    const { successorPid } = this.#sessionBlock;
    this.#cancelBackgroundWork();
    const checkpoint = successorPid === null ? null : new ShutdownCheckpoint(this.#options.dataDirectory);
    if (checkpoint) this.#probe.shutdownCheckpoint = checkpoint;
    const outcome = await fenceServer(this.#options.dataDirectory, limits, successorPid, checkpoint);
    if (!outcome.ok) return outcome;
    // If no process was found but the socket still accepts connections, the server runs in a namespace that the agent
    // cannot see. Spec: PROOF-2
    const socket = getSocketPath(this.#options);
    if (await isListening(socket))
      throw new Refusal("server-still-answers", `${socket} answers, but no process was seen`);
    return { ...outcome, ...this.#ensureReadOnlyStart() };
  }

  /** Makes every later start read-only, including a manual one. The server counts as fenced even if this fails. */
  #ensureReadOnlyStart(): { detail?: string } {
    try {
      ensureStandbySignal(this.#options.dataDirectory);
      return {};
    } catch (error) {
      return { detail: `standby.signal could not be written: ${String(error)}` };
    }
  }

  awaitOldProcesses(deadline: Deadline): Promise<EngineOutcome> {
    this.#cancelBackgroundWork();
    const isInRecovery = async () => {
      const [row] = await this.#queryOnNewConnection(
        "interrex-settle",
        "SELECT pg_is_in_recovery() AS value",
        deadline.remainingMs,
      );
      return row?.["value"] === true;
    };
    return awaitOldProcesses({ dataDirectory: this.#options.dataDirectory, deadline, isInRecovery });
  }

  async prepareStop({ deadline }: TaskContext): Promise<void> {
    const checkpoint = (ms: number) => this.#queryOnNewConnection("interrex-prepare", "CHECKPOINT", ms);
    // The switch names the tables that it will empty, but does not fail or wait long for that.
    await withTimeout(this.#unlogged.search(), UNLOGGED_TIMEOUT_MS, "the search").catch(() => {});
    await withCleanupWatchdog(this.#options, checkpointUntilShort(checkpoint, deadline));
    await this.#sessionBlock.prepare(deadline.remainingMs);
  }

  async withTransactions<T>(deadline: Deadline, use: (open: OpenTransactions) => Promise<T>): Promise<T> {
    const connection = new ServerConnection(this.#localTarget("interrex-prepare"));
    this.#shortConnections.add(connection);
    try {
      return await use(openTransactions({ connection, own: () => this.#ownConnections() }, deadline));
    } finally {
      connection.discard();
      this.#shortConnections.delete(connection);
    }
  }

  blockSessions(task: BlockTask): Promise<EngineOutcome> {
    return this.#sessionBlock.begin(task);
  }

  unblockSessions(deadlineMs: number): Promise<void> {
    return this.#sessionBlock.end(deadlineMs);
  }

  async probeUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return {
      ok: true,
      ...(await queryUpstreamWritability(new ServerConnection(this.#remoteTarget(upstream, "ask")), deadlineMs)),
    };
  }

  tryLogin(...[server, ms]: Parameters<Engine["tryLogin"]>): ReturnType<Engine["tryLogin"]> {
    if (server === null) return tryOwnLogin(this.#localTarget("interrex-check"), this.#options.dataDirectory, ms);
    return tryReplicaLogin({ ...this.#remoteTarget(server, "ask"), member: server.member }, this.#options, ms);
  }

  rebuild(task: CopyTask, log: Parameters<Driver["rebuild"]>[1]): Promise<string> {
    return this.#replaceData(task, log.fork, (control) => rebuild({ ...control, ...log }));
  }

  provision(task: CopyTask): Promise<string> {
    return this.#replaceData(task, null, provision);
  }

  async #replaceData(
    task: CopyTask,
    fork: LogPoint | null,
    work: (control: Provisioning) => Promise<string>,
  ): Promise<string> {
    this.#watchUpstream(null);
    await restoreAfterRewind(this.#options.keepDirectory, this.#options.dataDirectory);
    await this.#prepareLogin(task.upstream);
    const options = { ...this.#options, ...sourceLogin(task.upstream, this.#options) };
    // After an unfinished rewind, the WAL was already saved, and `pg_wal` may now hold a partial segment from the
    // source.
    const saved = this.#isHalfRewound ? Promise.resolve() : saveLeftoverWal({ ...task, options }, fork);
    await saved.catch(({ message }: Error) => {
      const found = `WAL that the archive lacks cannot be kept (${message})`;
      // A clone keeps the old data directory, so the WAL is not lost and a warning is enough. A rewind would discard
      // that WAL, and is refused.
      if (!fork || options.rebuild?.kind !== "rewind") return options.log.warn(`${found}: it stays in the old pg_wal`);
      throw new Refusal("log-not-kept", `${found}: repair the archive or make room, then recover the member again`);
    });
    const findFork = async () => fork ?? this.#findFork(task.upstream, options);
    if (!this.#isHalfRewound) await closeGapsBefore({ ...task, options }, findFork);
    const control = { ...task, options, connection: this.#control, onExit: this.#onExit };
    const method = await withoutArchiveCommands(options.dataDirectory, () => work(control));
    this.#probe.forget();
    return method;
  }

  /** Returns the point up to which this server's WAL is known to match the source's, or null if unknown. */
  async #findFork(source: Endpoint, options: PostgresOptions): Promise<LogPoint | null> {
    const { position, receiver } = await this.observe();
    const sourcePosition = position && (await readSourcePosition(source, options));
    const common = sourcePosition && commonPoint(position, sourcePosition);
    // A shared timeline proves nothing unless the server is streaming: a server that was started writable by hand has
    // its own WAL on the source's timeline.
    return common && (receiver.streaming || common.timeline < sourcePosition.timeline) ? common : null;
  }

  async restart(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    assertSupportedVersion(control.options.dataDirectory);
    await restart({ ...control, onExit: this.#onExit });
    await this.#waitForPosition();
  }

  async sync({ deadline, isSuperseded }: SyncTask, set: SyncSet): Promise<void> {
    this.#probe.foreignStandbys.addMembers(set.members);
    const previousSync = this.#syncing;
    const connection = new ServerConnection(this.#localTarget("interrex-sync"));
    const thisSync = (async () => {
      await previousSync;
      this.#shortConnections.add(connection);
      const { dataDirectory } = this.#options;
      // One slow probe makes the member ask for the same set again. A restart for that could end a promotion.
      if (this.#isWithoutSql && this.#syncInForce === this.#describeSync(set)) return;
      this.#syncInForce = null;
      if (this.#isWithoutSql) await this.#syncWithoutSql(set, deadline);
      if (this.#syncInForce !== null) return;
      const query = (sql: string) => connection.queryWithin(sql, deadline.remainingMs);
      const k = countRequiredAcks(set, this.#probe.foreignStandbys.contested);
      await withCleanupWatchdog(
        this.#options,
        applySyncSet({ dataDirectory, deadline, query, isSuperseded }, { ...set, k }),
      );
      this.#syncInForce = this.#describeSync({ ...set, k });
    })();
    this.#syncing = thisSync.catch(() => {});
    try {
      await thisSync;
    } finally {
      connection.discard();
      this.#shortConnections.delete(connection);
    }
  }

  async readTail({ timeline, from, bytes }: Omit<TailRange, "withinMs">): Promise<Buffer> {
    const start = Number(parseLsn(from));
    const tail = withPages(this.#options.dataDirectory, timeline, (pages) => pages.raw(start, start + bytes));
    return tail ?? Buffer.alloc(0);
  }

  takeTail(task: TaskContext, tail: TakeTailOptions): Promise<number> {
    return takeTail(this.#createControl(task), tail);
  }

  readProfile(ms: number): Promise<RawProfile> {
    const major = readMajorVersion(this.#options.dataDirectory);
    return readProfile(this.#localTarget("interrex-check"), { options: this.#options, major, ms });
  }

  check(among?: Promise<ClusterContext | null>): Promise<EngineCheck[]> {
    return checkServer(this.#options, this.#localTarget("interrex-check"), among);
  }

  async close(): Promise<void> {
    this.#cancelBackgroundWork();
    this.#upstreamWatch.close();
    this.#streamCheck.close();
    this.#archive.close();
    this.#archiveGate.close();
    this.#formerSlots.close();
    this.#probe.close();
    this.#control.discard();
    this.#checkpoint.discard();
    this.sessions.connection.discard();
    for (const connection of this.#shortConnections) connection.discard();
  }

  /**
   * Applies a sync set to a standby that answers no queries. No other task may run meanwhile, because this may restart
   * the server. It does nothing if the task before it, such as a promotion, has made the server answer.
   */
  async #syncWithoutSql(set: SyncSet, { remainingMs }: Deadline): Promise<void> {
    const work = async (control: Control) => {
      if (!this.#isWithoutSql) return;
      await syncWithoutSql({ ...control, onExit: this.#onExit }, set);
      this.#syncInForce = this.#describeSync(set);
    };
    await assertOk(this.#runExclusively(remainingMs, work));
  }

  /** Names the set together with the running server, because a server that was restarted may have other settings. */
  #describeSync(set: SyncSet): string {
    return `${findRunningPostmaster(this.#options.dataDirectory)?.pid} ${renderStandbyNames(set)}`;
  }

  async #isInRecovery({ deadline }: Control): Promise<boolean> {
    if (this.#isWithoutSql) return true;
    const query = this.#control.queryWithin("SELECT pg_is_in_recovery() AS in_recovery", deadline.remainingMs);
    // The start may have replayed a lock that makes this login hang. Only a probe finds that out. Spec: OPEN-12
    for (;;) {
      try {
        const [row] = await withTimeout(query, LOCK_CHECK_EVERY_MS, "the server");
        return row?.["in_recovery"] === true;
      } catch (error) {
        if (!(error instanceof OutOfTime) || deadline.isExpired) throw error;
      }
      await this.observe();
      if (this.#isWithoutSql) break;
    }
    this.#control.discard();
    return true;
  }

  /**
   * Waits briefly for the server to replay its WAL and report a position, so that the first report after the start is
   * complete. This also connects the probe.
   */
  async #waitForPosition(): Promise<void> {
    const deadline = new Deadline(POSITION_TIMEOUT_MS);
    await until({ everyMs: POSITION_POLL_MS, deadline }, async () => (await this.observe()).position);
  }

  /**
   * Restarts a standby whose settings are too low to replay its primary's WAL. It never queues behind another task,
   * because after that task a restart may no longer be allowed.
   */
  async #raiseLimitsOnce(): Promise<void> {
    if (!this.#supervisor.isIdle || !this.#raiseLimitsCooldown.isExpired) return;
    this.#raiseLimitsCooldown = new Deadline(RAISE_LIMITS_EVERY_MS);
    const work = (control: Control) => raiseStandbyLimits({ ...control, onExit: this.#onExit });
    await assertOk(this.#runExclusively(RESTART_DEADLINE_MS, work));
  }

  /**
   * Restarts a standby that is waiting for the rest of a WAL record that its upstream has discarded. The start then
   * creates the segment that lets replay continue (see `wal/torn-record.ts`).
   */
  async #restartIfRecordIsTorn({ applied }: Observation): Promise<void> {
    if (!this.#tornRecords.isRestartDue(this.#options.dataDirectory, applied)) return;
    this.#options.log.warn(
      {},
      "the server is restarted: it waits for the rest of a record that its primary has discarded",
    );
    const work = (control: Control) => restartStandby({ ...control, onExit: this.#onExit });
    await assertOk(this.#runExclusively(RESTART_DEADLINE_MS, work));
  }

  /**
   * Saves the parameters of `primary_conninfo`. They are needed again later, and every task overwrites or clears the
   * setting.
   */
  #saveConninfo(): void {
    const { dataDirectory, memberSlots } = this.#options;
    const conninfo = this.#probe.conninfo || (configuredConninfo(dataDirectory) ?? "");
    saveOperatorConninfo(dataDirectory, conninfo);
    const upstream = parseConninfoEndpoint(conninfo);
    if (memberSlots === true && upstream) this.#formerSlots.scheduleDrop(this.#probe.slot, upstream);
  }

  /** Runs `work` with dedicated connections for its slot queries. */
  async #withSlots(work: (server: SlotServer) => Promise<void>): Promise<void> {
    const target = this.#localTarget("interrex-slots");
    const connection = new ServerConnection(target);
    // This connection is opened only if it is used.
    const replication = new ServerConnection({ ...target, replication: "database" });
    const both = [connection, replication];
    for (const each of both) this.#shortConnections.add(each);
    try {
      await work({ query: (sql) => connection.queryWithin(sql, SLOTS_TIMEOUT_MS), replication });
    } finally {
      for (const each of both) {
        each.discard();
        this.#shortConnections.delete(each);
      }
    }
  }

  /** Cancels the pending checkpoint and the session block, which would otherwise continue in the background. */
  #cancelBackgroundWork(): void {
    clearTimeout(this.#checkpointTimer);
    this.#sessionBlock.abandon();
  }

  /**
   * Runs a query on a new connection. An existing one may be busy, or lead to a leftover backend of a server that has
   * exited.
   */
  async #queryOnNewConnection(applicationName: string, sql: string, ms: number): Promise<Row[]> {
    const connection = new ServerConnection(this.#localTarget(applicationName));
    this.#shortConnections.add(connection);
    try {
      return await connection.queryOnce(sql, ms);
    } finally {
      this.#shortConnections.delete(connection);
    }
  }

  /** The agent's own sessions, which a switch never terminates. */
  #ownConnections(): ServerConnection[] {
    return [
      ...this.#probe.connections,
      this.#control,
      this.#checkpoint,
      this.sessions.connection,
      ...this.#shortConnections,
    ];
  }

  #watchUpstream(upstream: Endpoint | null): void {
    if (!this.#supervisor.isClosed) this.#upstreamWatch.watch(upstream);
  }

  /**
   * Whether this server no longer has a WAL receiver. During a switch this is called repeatedly until the primary has
   * stopped, so it first checks the known process, which is cheaper than a query.
   */
  async #hasReceiverEnded(): Promise<boolean> {
    if (this.#receiverPid !== null && isReceiver(this.#receiverPid)) return false;
    const [row] = await this.#control.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'");
    this.#receiverPid = row ? Number(row["pid"]) : null;
    return this.#receiverPid === null;
  }

  /**
   * Schedules the checkpoint after a promotion, which pg_rewind and a fast next start need. It is delayed so that no
   * client has to wait for it. It also waits for `walSecured`, which resolves once the segments that the archive lacks
   * are queued for archiving. Until then, a temporary slot on the checkpoint's connection retains them (see
   * `archive/received.ts`).
   */
  #scheduleCheckpoint({ signal }: TaskContext, walSecured: Promise<void>): void {
    const checkpoint = async () => {
      // The promotion cleared `primary_conninfo`, which a primary does not use. So the reload could be put off until
      // now: it makes every server process reread all settings.
      await this.#control.queryWithin("SELECT pg_reload_conf()", RELOAD_TIMEOUT_MS).catch(() => {});
      await walSecured;
      if (!signal.aborted && !this.#supervisor.isClosed) this.#checkpointNow();
    };
    this.#checkpointTimer = setTimeout(() => void checkpoint(), CHECKPOINT_AFTER_MS);
  }

  #checkpointNow(): void {
    withCleanupWatchdog(this.#options, this.#checkpoint.queryWithin("CHECKPOINT", CHECKPOINT_DEADLINE_MS))
      .catch((error: unknown) =>
        this.#options.log.warn({ code: getErrorCode(error) }, "no checkpoint after the promotion"),
      )
      .finally(() => this.#checkpoint.discard());
  }

  async #prepareLogin(upstream: Endpoint): Promise<void> {
    this.#saveConninfo();
    await tryPassword(upstream, this.#options, () => this.#tryStreamLogin(upstream));
    if (needsBinding(upstream, this.#options) === undefined) await this.#tryStreamLogin(upstream).catch(() => {});
  }

  async #tryStreamLogin(upstream: Endpoint): Promise<void> {
    const connection = new ServerConnection(this.#remoteTarget(upstream, "check"));
    await connection.queryOnce("IDENTIFY_SYSTEM", PASSWORD_TEST_TIMEOUT_MS);
  }

  #runExclusively(deadlineMs: number, work: (control: Control) => Promise<void>): Promise<EngineOutcome> {
    return this.#supervisor.run(deadlineMs, (task) => work(this.#createControl(task)));
  }

  #createControl(task: TaskContext): Control {
    return { ...task, options: this.#options, connection: this.#control };
  }

  /**
   * The target for every local connection except that of the session block, which terminates client sessions during a
   * switch. The connection is opened between two of the block's scans for sessions, so that it is not terminated too.
   */
  #localTarget(applicationName: string): ConnectionTarget {
    return { ...this.#baseTarget(applicationName), beforeConnect: () => this.#sessionBlock.waitBetweenScans() };
  }

  #baseTarget(applicationName: string): ConnectionTarget {
    return { ...localTarget(this.#options, applicationName), account: this.#account };
  }

  #remoteTarget(upstream: Endpoint, purpose: "watch" | "ask" | "check" | "slot"): ConnectionTarget {
    const params = getOperatorConninfoParams(this.#options.dataDirectory, this.#probe.conninfo);
    return {
      ...remoteTarget(upstream, this.#options, { words: params, purpose }),
      // The password file and `pg_hba.conf` have entries for the `replication` pseudo-database, and those also admit
      // this connection.
      database: "replication",
      replication: "true",
    };
  }
}
