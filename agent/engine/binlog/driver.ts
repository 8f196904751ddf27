/** The driver for one MariaDB or MySQL server. Everything that differs between the two is in its `Dialect`. */
import type { Endpoint, LogNeed, SwitchStopOptions, SyncSet } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import { Deadline, withTimeout } from "../../os/deadline.ts";
import { SpaceWatch } from "../space.ts";
import type { ConditionMonitor } from "../conditions.ts";
import type {
  Admissions,
  BlockTask,
  Engine,
  EngineOutcome,
  MayOpen,
  Observation,
  ObserveOptions,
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
import { Supervisor } from "../supervisor.ts";
import { tryFindServerProcess, serverProcesses } from "../../os/processes.ts";
import { assertOk, Refusal } from "../refusal.ts";
import { waitForOldProcess, type FenceLimits } from "./server/stop.ts";
import { UpstreamWatch } from "../watches.ts";
import { listLogFiles } from "./log/files.ts";
import { LogTail } from "./log/tail.ts";
import type { ProbeSample, RestoreActions, PeriodicSample } from "./conditions/table.ts";
import { readSemiSyncState } from "./conditions/semi-sync.ts";
import { watchConditions } from "./conditions/watch.ts";
import {
  type QueryFn,
  getErrorCode,
  isServerError,
  ServerConnection,
  type ConnectionTarget,
} from "./connection/connection.ts";
import { type Control, isReadOnly, assertReadOnly, runQuery } from "./control.ts";
import type { Dialect } from "./dialect.ts";
import { type GtidComparison, findErrant, findOwnWrites } from "./errant/find.ts";
import { repair } from "./errant/repair.ts";
import { ErrantWatch } from "./errant/watch.ts";
import { assertOptions, type BinlogOptions } from "./options.ts";
import { BinlogConfigurer } from "./config/configurer.ts";
import { PendingSettings } from "./probe/pending-settings.ts";
import { tryOwnLogin, tryReplicaLogin } from "./probe/new-logins.ts";
import { Probe } from "./probe/probe.ts";
import type { RebuildContext } from "./rebuild/rebuild.ts";
import { AddressAccounts } from "./replication/address-accounts.ts";
import {
  type AccountContext,
  refreshMemberAccounts,
  createMemberAccounts,
  ownAcknowledger,
} from "./replication/acknowledgers.ts";
import { BlockedCopy } from "./replication/blocked-copy.ts";
import { BlockedFollow } from "./replication/blocked-follow.ts";
import { BlockedLogins } from "./replication/blocked-logins.ts";
import { isRelayLogUnreadable, withUsableRelayLog } from "./replication/broken-relay-log.ts";
import { readReplicaDelay } from "./replication/delay.ts";
import { CommitLock } from "./server/sessions.ts";
import { type Login, tryLogins, queryUpstreamStatus } from "./replication/login.ts";
import { ManualChanges } from "./replication/manual-changes.ts";
import { assertPromotable, assertCanRepoint, stopNamedReceivers } from "./replication/named-connections.ts";
import { ALREADY_PRIMARY, freeze } from "./replication/receiver.ts";
import { applySyncSet, wakeCommits } from "./replication/sync.ts";
import { takeTail } from "./replication/take-tail.ts";
import { ClientWatch } from "../client-watch.ts";
import { ClientCounter } from "./probe/clients.ts";
import { ScheduledEvents, schedulerSetting, stopEventScheduler } from "./server/events.ts";
import { forgetFilters } from "./replication/filters.ts";
import { updateMetadata, readMetadata, serverDirectories } from "./server/metadata.ts";
import { Fence } from "./server/fence.ts";
import { SessionBlock } from "./server/session-block.ts";
import { RunningEvents } from "./server/running-events.ts";
import { withTransactions } from "./server/transactions.ts";
import { startServer } from "./server/start.ts";
import { pause, repeat, until } from "../../os/wait.ts";
import { readProfile } from "./probe/profile.ts";
import type { RawProfile } from "../raw-profile.ts";
import { localTarget, remoteTarget } from "./connection/targets.ts";
import type { EngineCheck } from "../requirements.ts";
import { watchOwnKey } from "./connection/own-key.ts";
import { isTlsOutdated } from "./replication/verified-stream.ts";
import { DEFAULT_REPLICATION_USER } from "../configuration.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/** The timeout of each clean-up step after a promotion. */
const CLEAN_UP_TIMEOUT_MS = 10_000;
const CLEAN_UP_AFTER_MS = 200;

/** The share of a switch's preparation time that recording the scheduled events may take. */
const EVENTS_TIME_SHARE = 1 / 2;

/** How long the stop for a restart may go without progress. A busy replica can take long to flush its tables. */
const STOP_FOR_RESTART = { fastMs: 50_000, killMs: 55_000, deadlineMs: 60_000 };

/**
 * Timing of `#reviewAccount`, which changes a replica's login: the pauses between its attempts, and the timeouts of the
 * test login and of the change. The primary's commits may be waiting during the pauses. The login gets much time,
 * because it needs many round trips on a link that may be slow or lossy.
 */
const REVIEW_MS = { firstPause: 500, longestPause: 8_000, login: 10_000, change: 10_000, poll: 20 };

/** A delayed replica can follow only after its delay has passed. Its start waits at most this long for that. */
const DELAYED_FOLLOW_MS = 5_000;

/** The timeout for locking the table of accounts during a promotion. It is short, because clients are waiting. */
const HOLD_ACCOUNTS_MS = 1_000;

/**
 * The timeout for a repair that the agent starts by itself, such as resetting a changed variable. It is short, because
 * a failover may have to wait for it.
 */
const RESTORE_MS = 3_000;

/**
 * The minimum pause between two attempts to fetch an unreadable relay log again. If the primary's binary log is itself
 * damaged, every attempt fails.
 */
const REFETCH_EVERY_MS = 60_000;
/** How often a replica's agent logs in to an upstream whose key it has not seen, by the state of the stream. */
const SIGHTING_MS = { stopped: 2_000, streaming: 30_000 };
const ACCOUNT_REVIEW_MS = 2_000;

/**
 * How long a primary must be short of acknowledging replicas before the agent checks for hung dump threads, and how
 * often it checks.
 */
const STUCK_STREAMS_MS = 1_000;

const DUTY_EVERY_MS = 250;
/** An attempt that fails may have held commits up for a second. */
const WAIT_POINT_RETRY_MS = 60_000;
/** How long the undoing of a switch waits for an acknowledgement. */
const COVER_MS = 500;

/** Throws a RangeError for invalid options. It does not touch the server or its files. */
export function binlogEngine(options: BinlogOptions, dialect: Dialect): Engine {
  assertOptions(options);
  let driver: BinlogDriver;
  const engine = new Supervisor(options.log, (supervisor) => (driver = new BinlogDriver(options, dialect, supervisor)));
  return Object.assign(engine, {
    copyAccounts: () => driver.copyAccounts(),
    admit: async (admissions: Admissions) => driver.addressAccounts?.admit(admissions),
  });
}

class BinlogDriver implements Driver {
  readonly endpoint: Endpoint;
  readonly configurer: BinlogConfigurer;
  readonly conditions: ConditionMonitor<ProbeSample, PeriodicSample, RestoreActions>;
  readonly #supervisor: Supervision;
  readonly #options: BinlogOptions;
  readonly #dialect: Dialect;
  readonly #probe: Probe;
  readonly #controlConnection: ServerConnection;
  readonly #blockConnection: ServerConnection;
  readonly #sessionBlock: SessionBlock;
  readonly #blockedCopy: BlockedCopy;
  readonly #blockedFollow: BlockedFollow;
  readonly #blockedLogins: BlockedLogins;
  readonly #commitLock: CommitLock;
  readonly #fence: Fence;
  readonly #space: SpaceWatch;
  readonly #upstreamWatch: UpstreamWatch;
  readonly #manualChanges = new ManualChanges();
  readonly clients = new ClientWatch();
  readonly #clientCounter = new ClientCounter();
  readonly #runningEvents = new RunningEvents();
  readonly #events = new ScheduledEvents(
    (use) => this.#withExtraConnection(use),
    (error) => this.#options.log.warn({ error: String(error) }, "scheduled events were not recorded or restored"),
  );
  readonly #errant = new ErrantWatch((primary, isRunning) => findOwnWrites(this.#createComparison(primary, isRunning)));
  /** Connections that were opened for one task. */
  readonly #shortConnections = new Set<ServerConnection>();
  /** The end of the dead server's binary log, which a successor is fetching because it has not received it. */
  #tail: LogTail | null = null;
  #nextRefetch = new Deadline(0);
  #nextReview = new Deadline(0);
  #reviewPauseMs = REVIEW_MS.firstPause;
  #isTryingLogin = false;
  #sightedMs = -Infinity;
  /** Null if replicas log in with an account of the operator's. */
  readonly addressAccounts: AddressAccounts | null;
  readonly #watchOwnKey: ((life: number) => Promise<void>) | undefined;
  /** Set from the moment when the agent stops a healthy stream to change its login, until the new stream runs. */
  #newStream: { wait: Deadline; isStarted: boolean } | null = null;
  /** The members whose acknowledgements count. */
  #acknowledgers: readonly string[] = [];
  /** The dump threads that existed when `#helpWaitingCommits` last acted. */
  #helpedStreams = "";
  #nextAccountReview = new Deadline(0);
  #isUnfounded = false;
  #isManagedReplica = false;
  #nextWaitPoint = new Deadline(0);
  /** When to check next for hung dump threads; null while a check is running. */
  #nextStreamCheck: Deadline | null = new Deadline(0);
  #afterPromotion: Promise<unknown> = Promise.resolve();

  constructor(options: BinlogOptions, dialect: Dialect, supervisor: Supervision) {
    this.#supervisor = supervisor;
    this.#options = options;
    this.#dialect = dialect;
    this.#space = new SpaceWatch(options.stateDirectory);
    this.#blockedCopy = new BlockedCopy(dialect.semiSync);
    this.#blockedLogins = new BlockedLogins({
      semiSync: dialect.semiSync,
      connection: () => new ServerConnection(this.#localTarget()),
    });
    this.endpoint = { host: options.listenHost, port: options.port };
    const { dataDirectory, replicationUser } = options;
    this.#controlConnection = new ServerConnection(this.#localTarget());
    this.#blockConnection = new ServerConnection(this.#localTarget());
    this.#blockedFollow = new BlockedFollow({
      replicationUser,
      ownSessionIds: () => this.#ownSessionIds(),
      withExtraConnection: (use) => this.#withExtraConnection(use),
      connectionTo: (upstream) => new ServerConnection(this.#remoteTarget(upstream)),
    });
    const pending = new PendingSettings(options, dialect);
    const logins = { own: this.#localTarget(), replicator: this.#remoteTarget(this.endpoint) };
    this.configurer = new BinlogConfigurer(
      { options, dialect },
      { ...logins, pending, withExtraConnection: (use) => this.#withExtraConnection(use) },
    );
    this.#probe = new Probe({
      dialect,
      member: options.applicationName,
      dataDirectory,
      pending,
      target: this.#localTarget(),
      remote: (server) => this.#remoteTarget(server),
      timeoutMs: options.probeTimeoutMs,
      onLost: () => supervisor.connectionLost(),
      tasks: supervisor,
      isBootstrapped: () => !this.#isUnfounded,
    });
    this.conditions = watchConditions({
      dialect,
      options,
      probe: this.#probe,
      isAtRest: () => supervisor.isIdle,
      withExtraConnection: (use) => this.#withExtraConnection((connection) => use((sql) => connection.query(sql))),
      means: {
        run: (work) => assertOk(this.#runExclusively(RESTORE_MS, work)),
        follow: async (control, upstream) => this.#follow(control, upstream, await this.#chooseLogin(upstream)),
        wake: () => this.#withExtraConnection((connection) => wakeCommits(connection, this.#dialect.semiSync)),
      },
    });
    this.#sessionBlock = new SessionBlock(
      {
        connection: this.#blockConnection,
        replicationUser,
        ownSessionIds: () => this.#ownSessionIds(),
        events: this.#runningEvents,
      },
      () => serverProcesses(dataDirectory).length === 0,
    );
    this.#commitLock = new CommitLock(new ServerConnection(this.#localTarget()), {
      connection: new ServerConnection(this.#localTarget()),
      replicationUser,
      ownSessionIds: () => this.#ownSessionIds(),
    });
    this.#fence = new Fence({
      dialect,
      options,
      probe: this.#probe,
      holder: new ServerConnection(this.#localTarget()),
      withExtraConnection: (use) => this.#withExtraConnection(use),
      exclusively: (ms, work) => this.#runExclusively(ms, work),
    });
    this.#upstreamWatch = new UpstreamWatch({
      connectionTo: (upstream, onEnd) => new ServerConnection(this.#remoteTarget(upstream), onEnd),
      hasReceiverEnded: () => this.#probe.hasReceiverEnded(),
      onLost: () => this.#supervisor.hint("upstream-lost"),
    });
    this.#watchOwnKey = options.keys && watchOwnKey(options.keys, this.#localTarget(), (sql) => this.#probe.query(sql));
    this.addressAccounts = replicationUser === DEFAULT_REPLICATION_USER ? this.#createAddressAccounts() : null;
    for (const duty of dialect.replicaDuties) void this.#keepDuty(duty);
  }

  #createAddressAccounts(): AddressAccounts {
    return new AddressAccounts({
      user: this.#options.replicationUser,
      ownHost: this.endpoint.host,
      read: async (use) => {
        if (!this.#probe.isConnected || this.#probe.isStopping) return undefined;
        return this.#withExtraConnection(async (connection) => {
          const query = (sql: string) => connection.query(sql, REVIEW_MS.login);
          return (await this.#dialect.semiSync.areAccountsLocked?.(query)) ? undefined : use(query);
        });
      },
      run: (work) => assertOk(this.#changeAccounts(work)),
    });
  }

  #changeAccounts(work: (context: AccountContext, query: QueryFn) => Promise<void>): Promise<EngineOutcome> {
    const more = { semiSync: this.#dialect.semiSync, onChange: () => this.#blockedLogins.release() };
    return this.#runExclusively(RESTORE_MS, (control) =>
      work({ ...control, ...more }, (sql) => runQuery(control, sql)),
    );
  }

  async observe(rights?: ObserveOptions): Promise<Observation> {
    if (rights) this.#isUnfounded = rights.getDesired?.()?.role === "unfounded";
    const probed = await this.#probeAfterNewLogin();
    const { report } = probed;
    // Nothing may be changed before the bootstrap, and the first probe of an agent is not told whether that is over.
    const isManaged = rights ? !this.#isUnfounded : readMetadata(this.#options.dataDirectory).upstream !== null;
    this.#isManagedReplica = isManaged && report.state === "running" && report.inRecovery;
    if (report.state === "stopped") this.#blockedFollow.expect(null);
    if (!this.#probe.commitsBypassReplicas) this.#commitLock.release();
    if (!this.#supervisor.isClosed && report.state !== "unresponsive")
      this.#upstreamWatch.watch(report.state === "running" && report.inRecovery ? probed.receiver.configured : null);
    const observation = this.#space.annotate(
      this.#upstreamWatch.annotate(probed),
      serverDirectories(this.#options.dataDirectory),
    );
    if (report.state !== "running" || !report.writable)
      return rights
        ? this.#errant.annotate(
            this.#manualChanges.annotate(observation),
            rights.divergedFrom,
            () => this.#probe.history.isUnbroken,
          )
        : observation;
    const troubles = [...observation.health.troubles, ...this.#events.problems].slice(0, MAX_HEALTH_REPORT.count);
    return { ...observation, health: { ...observation.health, troubles } };
  }

  *backgroundWork(observation: Observation, rights: ObserveOptions): Iterable<BackgroundWork> {
    const { report } = observation;
    const upstream = observation.receiver.configured;
    const { awaited, dirtyLimits, showsCommits } = readMetadata(this.#options.dataDirectory);
    const isRunning = report.state === "running";
    const isWritable = isRunning && report.writable;
    if (!isRunning || !report.inRecovery)
      yield { start: () => this.#helpWaitingCommits(), risk: "commits may wait although a replica has them" };
    else if (upstream)
      yield {
        start: () => this.#reviewAccount(upstream, observation, { awaited, getDesired: rights.getDesired }),
        risk: "this replica may not acknowledge commits, or not verify its primary",
      };
    if (isRunning && this.#supervisor.isIdle && !this.#probe.isStopping)
      yield { start: () => this.#watchOwnKey?.(this.#probe.life), risk: "other hosts may not know the server's key" };
    if (isRunning && this.#supervisor.isIdle)
      yield { start: () => this.addressAccounts?.reviewIfDue(), risk: "a member may not be admitted to replicate" };
    if (isRunning && upstream)
      yield { start: () => this.#sight(upstream, observation), risk: "this replica may not know its primary's key" };
    if (isRunning && report.inRecovery && this.#supervisor.isIdle)
      yield {
        start: () => this.#manualChanges.recordBaseline((sql) => this.#probe.query(sql)),
        risk: "the agent may interrupt an administrator",
      };
    if (isRunning && this.#supervisor.isIdle)
      yield { start: () => this.#unblockCopy(), risk: "commits that wait for a replica may block a copy" };
    // This runs even while a task is running, because that task may be waiting for the same locks as the logins.
    yield {
      start: () => this.#unblockLogins(report, awaited),
      risk: "commits that wait for a replica may block its login",
    };
    if (isWritable)
      yield { start: () => this.#unblockStreams(), risk: "a dump thread that hangs may keep its replica out" };
    yield { start: () => this.#unblockFollow(awaited), risk: "a lock may keep this replica from its primary" };
    if (isRunning && this.#probe.commitsBypassReplicas)
      yield {
        start: () => this.#commitLock.hold(),
        risk: "the binary log has stopped, and commits may not be held back",
      };
    if (report.state !== "stopped" && !isWritable && !observation.receiver.streaming)
      yield {
        start: async () => this.#dialect.releasePackageScript?.(this.#options),
        risk: "an update of the server's package may hang",
      };
    if (isRunning && dirtyLimits)
      yield {
        start: () => this.#fence.bufferPool.restoreLimits((sql) => this.#probe.query(sql)),
        risk: "innodb_max_dirty_pages_pct may still be 0",
      };
    const desired = rights.getDesired?.();
    const followed = isRunning && desired?.isMaintenance === false ? desired.upstream : null;
    if (followed && this.#supervisor.isIdle && isRelayLogUnreadable(this.#probe.replica))
      yield { start: () => this.#refetchRelayLog(followed), risk: "this replica cannot read its relay log" };
    if (isRunning && desired && desired.role !== "unfounded" && rights.hasOldAgents === !showsCommits)
      yield { start: () => this.#changeWaitPoint(!showsCommits), risk: "the wait point of commits was not changed" };
    if (isWritable && this.#supervisor.isIdle && desired !== null)
      yield {
        start: () => this.#events.watch((sql) => this.#probe.query(sql), desired?.role === "primary"),
        risk: "scheduled events were not recorded",
      };
    if (isWritable && this.#supervisor.isIdle && desired?.role === "primary")
      yield {
        start: () => this.clients.update(() => this.#clientCounter.count(this.#probe, this.#options)),
        risk: "sessions that bypass the connectors may not be named",
      };
  }

  /**
   * Probes the server. If the agent is changing the replica's login, this repeats the probe until the new stream runs.
   * Otherwise the coordinator would take the gap between the two streams for a lost replica, and roll back a switch to
   * that replica.
   */
  #probeAfterNewLogin(): Promise<Observation> {
    return until({ everyMs: REVIEW_MS.poll }, async () => {
      const wasStarted = this.#newStream?.isStarted === true;
      const observation = await this.#probe.observe();
      if (this.#newStream === null) return observation;
      const { report, receiver } = observation;
      const isOver = this.#newStream.wait.isExpired || this.#supervisor.isClosed || report.state !== "running";
      if (isOver || (wasStarted && receiver.streaming)) this.#newStream = null;
      return (isOver || receiver.streaming) && observation;
    });
  }

  get isConnected(): boolean {
    return this.#probe.isConnected;
  }

  watchProcess(): () => boolean {
    return () => tryFindServerProcess(this.#options.dataDirectory) === null;
  }

  classify(error: unknown): ReturnType<Driver["classify"]> {
    return { code: getErrorCode(error), isFromServer: isServerError(error) };
  }

  async start(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    await this.#start(control);
    await this.#supervisor.observe();
  }

  async adopt(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    // A server whose option files let it start writable is adopted anyway, because refusing it would end its sessions.
    // `rex agent --check` reports the option files, and the agent itself always starts the server read-only.
    await this.#dialect.adopt(control);
    this.#acceptLog();
  }

  async promote(task: TaskContext, timeline: number, mayOpen: MayOpen): Promise<void> {
    const control = this.#createControl(task);
    const connect = () => new ServerConnection(this.#localTarget());
    this.#blockedFollow.expect(null);
    await this.#fence.demotion.unlock();
    void this.#warnOnFailure("replicas may need longer to find their position", this.#rotateForReplicas());
    await assertPromotable(control, this.#dialect.engine);
    // The promotion continues even if the table of accounts cannot be locked. If logins then get blocked,
    // `#unblockLogins` frees them.
    const holdAccounts = (k: number) =>
      this.#warnOnFailure(
        "accounts were not locked",
        this.#blockedLogins.holdAccounts(k, Math.min(HOLD_ACCOUNTS_MS, control.deadline.remainingMs)),
      );
    const promotion = { timeline, mayOpen, connect, holdAccounts, isStopUnmarked: this.#probe.history.isStopUnmarked };
    await this.#dialect.promote(control, promotion).catch((error: unknown) => {
      this.#blockedLogins.close();
      throw error;
    });
    this.#probe.expectPrimary();
    this.#isManagedReplica = false;
    this.#acceptLog();
    this.#upstreamWatch.watch(null);
    const resumed = this.#events.resume(() => schedulerSetting(this.#options, this.#dialect));
    this.#afterPromotion = Promise.all([this.#finishPromotion(task), resumed]);
  }

  /**
   * Forgets any recorded defects of the binary log and past replication filters, because the server now begins a reign.
   * It may have had defects if an operator forced the promotion. If the log had none, its record is left alone, which
   * saves a disk write.
   */
  #acceptLog(): void {
    if (!this.#probe.history.isUnbroken) this.#probe.history.forget();
    forgetFilters(this.#options.dataDirectory);
  }

  async follow(task: TaskContext, upstream: Endpoint): Promise<void> {
    if (
      await this.#manualChanges.waitForAdministrator(this.#createControl(task), upstream, this.#remoteTarget(upstream))
    )
      return;
    this.#reviewPauseMs = REVIEW_MS.firstPause;
    this.#blockedFollow.expect(upstream);
    const [login] = await Promise.all([this.#chooseLogin(upstream), this.#fence.demotion.unlock()]);
    await this.#follow(this.#createControl(task), upstream, login);
    this.#blockedFollow.expect(null);
  }

  async freeze(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    this.#upstreamWatch.watch(null);
    this.#blockedFollow.expect(null);
    const isRunning = serverProcesses(this.#options.dataDirectory).length > 0;
    await freeze(control, isRunning);
    if (isRunning) await stopNamedReceivers(control, this.#dialect.engine);
  }

  fence(limits: FenceLimits, mayDemote = false): Promise<EngineOutcome> {
    const isBlocked = this.#sessionBlock.isInForce;
    this.#sessionBlock.abandon();
    this.#blockedLogins.close();
    // Before a demotion, close the agent's extra sessions. They are privileged, and could write in spite of
    // `read_only`.
    if (mayDemote) for (const connection of this.#shortConnections) connection.discard();
    return this.#fence.run(limits, { isBlocked, mayDemote });
  }

  awaitOldProcesses(deadline: Deadline): Promise<EngineOutcome> {
    this.#sessionBlock.abandon();
    return waitForOldProcess(this.#options.dataDirectory, deadline, () =>
      this.#withExtraConnection((connection) => isReadOnly({ connection, deadline })),
    );
  }

  async prepareStop(task: TaskContext, stop: SwitchStopOptions): Promise<void> {
    const recorded = withTimeout(this.#events.record(), task.deadline.remainingMs * EVENTS_TIME_SHARE, "the events");
    await Promise.all([recorded.catch(() => {}), this.#fence.prepare(task, stop)]);
  }

  withTransactions<T>(deadline: Deadline, use: (open: OpenTransactions) => Promise<T>): Promise<T> {
    const clients = { replicationUser: this.#options.replicationUser, ownSessionIds: () => this.#ownSessionIds() };
    const events = this.#runningEvents;
    return this.#withExtraConnection((connection) =>
      withTransactions({ connection, events, ...clients }, deadline, use),
    );
  }

  blockSessions(task: BlockTask): Promise<EngineOutcome> {
    return this.#sessionBlock.begin(task);
  }

  async unblockSessions(deadlineMs: number): Promise<void> {
    this.#fence.forgetSwitch();
    await this.#sessionBlock.end(deadlineMs);
    // The commits of terminated sessions count as unacknowledged, unless a replica acknowledges a later one at once.
    const cover = async (connection: ServerConnection) => {
      const state = await readSemiSyncState((sql) => connection.query(sql), { isSet: true, isReadOnly: false });
      if (this.#probe.unacknowledged.update(state) === 0) return;
      await wakeCommits(connection, this.#dialect.semiSync);
      this.#probe.unacknowledged.reset();
    };
    await this.#withExtraConnection((each) => withTimeout(cover(each), COVER_MS, "a replica")).catch(() => {});
  }

  async probeUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return { ok: true, ...(await queryUpstreamStatus(new ServerConnection(this.#remoteTarget(upstream)), deadlineMs)) };
  }

  tryLogin(...[server, ms]: Parameters<Engine["tryLogin"]>): ReturnType<Engine["tryLogin"]> {
    if (server !== null) return tryReplicaLogin(this.#remoteTarget(server), this.#options, ms);
    return tryOwnLogin(this.#localTarget(), this.#dialect.rights, ms, (query) => this.#probe.checkServiceTable(query));
  }

  rebuild(task: CopyTask): Promise<string> {
    return this.#replaceData(task, "diverged");
  }

  provision(task: CopyTask): Promise<string> {
    return this.#replaceData(task, "replaced");
  }

  async #replaceData(task: CopyTask, oldAs: RebuildContext["oldAs"]): Promise<string> {
    this.#upstreamWatch.watch(null);
    const comparison = this.#createComparison(
      task.upstream,
      tryFindServerProcess(this.#options.dataDirectory) !== null,
    );
    // If the search for errant transactions fails, the server is copied instead of repaired. That loses nothing,
    // because the old data directory is saved with those transactions.
    const found = await findErrant(comparison).catch(() => null);
    const control: RebuildContext = {
      found,
      ...this.#createControl(task),
      ...task,
      oldAs,
      allowed: this.#options.rebuild,
      ownTarget: this.#localTarget(),
      upstreamTarget: this.#remoteTarget(task.upstream),
      onExit: () => this.#supervisor.hint("server-lost"),
      stopServer: (limits) => this.#stop(limits),
    };
    const repaired = found && task.mayRepair === true ? await repair(control, comparison, found) : null;
    const summary = repaired ?? (await this.#dialect.rebuild(control));
    this.#probe.forget();
    // A repaired server is still running. This waits out a probe that began before the repair, so that its result is
    // not reported afterwards.
    if (repaired !== null) await this.#probe.observe();
    return summary;
  }

  #createComparison(primary: Endpoint, isRunning: boolean): GtidComparison {
    return {
      gtids: this.#dialect.gtids,
      dataDirectory: this.#options.dataDirectory,
      query: isRunning ? (sql) => this.#probe.query(sql) : null,
      primary: this.#remoteTarget(primary),
    };
  }

  /** Restarts a read-only server, or starts it if it is down. Spec: RESTART-1 */
  async restart(task: TaskContext): Promise<void> {
    const control = this.#createControl(task);
    const { dataDirectory } = this.#options;
    if (serverProcesses(dataDirectory).length > 0 && !(await isReadOnly(control)))
      throw new Refusal("writable", "the server accepts writes: it is not restarted in place");
    await assertOk(this.#stop({ ...STOP_FOR_RESTART, onProgress: () => control.deadline.restart() }));
    await this.#start(control);
    await this.#supervisor.observe();
  }

  /**
   * Copies the password of the common replication account to those that are derived from it. This is queued like other
   * tasks, because a promotion in progress would miss the change.
   */
  copyAccounts(): Promise<EngineOutcome> {
    return this.#changeAccounts(
      (context, query) => this.addressAccounts?.update(context, query) ?? refreshMemberAccounts(context),
    );
  }

  async sync({ deadline, isSuperseded }: SyncTask, set: SyncSet): Promise<void> {
    this.#reviewPauseMs = REVIEW_MS.firstPause;
    const apply = async (control: Control) => {
      // Refuse while the agent blocks commits because the binary log has stopped. A change of accounts would wait for
      // that lock, and all other tasks would queue behind it.
      if (set.k > 0 && this.#probe.commitsBypassReplicas)
        throw new Refusal("log-stopped", "no replica can acknowledge what is not logged");
      this.#acknowledgers = [];
      const onChange = () => this.#blockedLogins.release();
      if (set.k === 0) onChange();
      // The replica that could acknowledge may need an account first. Spec: SYNC-11
      else while (await this.#areAccountsLocked(control)) await this.#abandonCommits(control);
      await applySyncSet({ ...control, semiSync: this.#dialect.semiSync, isSuperseded, onChange }, set);
      this.#acknowledgers = set.k === 0 ? [] : set.members;
    };
    await this.#fence.demotion.unlocked;
    return assertOk(this.#runExclusively(deadline.remainingMs, apply));
  }

  /**
   * Removes two causes for which a commit could wait forever. It acts once each time the set of streaming replicas has
   * changed.
   *
   * A replica's login may be refused after a change of the replication password, so the members' accounts are updated.
   * A replica may already have the commit, but its acknowledgement was lost with its connection, so an empty
   * transaction is logged for it to acknowledge.
   */
  async #helpWaitingCommits(): Promise<void> {
    const { waiting } = this.#probe;
    if (waiting === null || this.#probe.commitsBypassReplicas) return;
    const isNew = waiting.streams !== this.#helpedStreams;
    // The accounts are tried again, because the common one that they are copied from may have been missing.
    if (!isNew && !(waiting.areTooFew && this.#nextAccountReview.isExpired)) return;
    [this.#helpedStreams, this.#nextAccountReview] = [waiting.streams, new Deadline(ACCOUNT_REVIEW_MS)];
    const { semiSync } = this.#dialect;
    const onChange = () => this.#blockedLogins.release();
    await this.#runExclusively(REVIEW_MS.change, async (control) => {
      if (!(await this.#areAccountsLocked(control)))
        await createMemberAccounts({ ...control, semiSync, onChange }, this.#acknowledgers);
    });
    if (isNew) await this.#withExtraConnection((connection) => wakeCommits(connection, semiSync)).catch(() => {});
  }

  /**
   * Makes the replica follow again, so that an unreadable relay log is fetched anew. The agent does this by itself,
   * because the coordinator sees a running stream and so sends no command.
   */
  async #refetchRelayLog(upstream: Endpoint): Promise<void> {
    if (!this.#nextRefetch.isExpired) return;
    this.#nextRefetch = new Deadline(REFETCH_EVERY_MS);
    const follow = async (control: Control) => this.#follow(control, upstream, await this.#chooseLogin(upstream));
    await assertOk(this.#runExclusively(RESTORE_MS, follow));
  }

  async #unblockCopy(): Promise<void> {
    if (!this.#blockedCopy.isCheckDue(this.#probe.waiting?.areTooFew === true)) return;
    const check = async (control: Control) => {
      if (await this.#blockedCopy.check(control)) await this.#abandonCommits(control);
    };
    await assertOk(this.#runExclusively(REVIEW_MS.change, check));
  }

  async #abandonCommits(control: Control): Promise<void> {
    const sessions = await this.#dialect.semiSync.abandonCommits(control);
    this.#probe.unacknowledged.add(sessions);
    control.options.log.warn(
      { sessions },
      "terminated sessions whose commits kept out the replica that they waited for",
    );
  }

  async #areAccountsLocked(control: Control): Promise<boolean> {
    return (await this.#dialect.semiSync.areAccountsLocked?.((sql) => runQuery(control, sql))) === true;
  }

  /** Spec: ACK-1 */
  async #changeWaitPoint(showsCommits: boolean): Promise<void> {
    const { changeWaitPoint } = this.#dialect.semiSync;
    if (!changeWaitPoint || !this.#nextWaitPoint.isExpired) return;
    this.#nextWaitPoint = new Deadline(WAIT_POINT_RETRY_MS);
    await assertOk(this.#runExclusively(RESTORE_MS, (control) => changeWaitPoint(control, showsCommits)));
    this.#nextWaitPoint = new Deadline(0);
  }

  /** Repeats a duty until the engine is closed. It rests during tasks, which change what it looks at. */
  async #keepDuty({ create, risk }: Dialect["replicaDuties"][number]): Promise<void> {
    const round = create({
      options: this.#options,
      query: (sql) => this.#probe.query(sql),
      remote: (server, user) => this.#remoteTarget(server, user),
      run: (work) => assertOk(this.#runExclusively(RESTORE_MS, work)),
    });
    let lastError = "";
    await repeat({ everyMs: DUTY_EVERY_MS, ref: false, asLongAs: () => !this.#supervisor.isClosed }, async () => {
      if (!this.#isManagedReplica || !this.#probe.isConnected || !this.#supervisor.isIdle) return;
      const error = await round().then(() => "", String);
      if (error !== "" && error !== lastError) this.#options.log.warn({ error }, risk);
      lastError = error || lastError;
    });
  }

  async #unblockLogins(report: Observation["report"], awaited: number): Promise<void> {
    // A new session would delay the stop.
    if (this.#probe.isStopping) return;
    // Spare sessions stay open only on a writable server. A read-only result is ignored if a task ran during the probe
    // (`sample` is null), because that task may have promoted the server.
    if (report.state === "running" && (report.writable || this.#probe.sample !== null))
      void this.#blockedLogins.keepReady(report.writable ? awaited : 0);
    // An unresponsive server is checked too, because some of the probe's own statements wait for the lock on the
    // accounts.
    if (report.state !== "unresponsive" && this.#probe.waiting?.areTooFew !== true) return;
    const sessions = await this.#blockedLogins.check();
    this.#probe.unacknowledged.add(sessions);
    if (sessions > 0)
      this.#options.log.warn({ sessions }, "terminated sessions whose commits blocked the logins of replicas");
  }

  async #unblockStreams(): Promise<void> {
    const { freeStreams } = this.#dialect;
    const isStarved = (this.#probe.sample?.tooFewMs ?? 0) > STUCK_STREAMS_MS;
    if (!freeStreams || !isStarved || this.#probe.isStopping || this.#nextStreamCheck?.isExpired !== true) return;
    this.#nextStreamCheck = null;
    const replica = new ServerConnection(this.#remoteTarget(this.endpoint));
    try {
      const threads = await this.#withExtraConnection((connection) => freeStreams(connection, replica));
      if (threads > 0) this.#options.log.warn({ threads }, "freed dump threads that hung and kept their replicas out");
    } finally {
      replica.discard();
      this.#nextStreamCheck = new Deadline(STUCK_STREAMS_MS);
    }
  }

  async #unblockFollow(awaited: number): Promise<void> {
    const { log } = this.#options;
    if (await this.#blockedFollow.check(awaited))
      log.warn({}, "terminated client sessions: a lock kept this replica from the primary, whose commits wait for it");
  }

  keepLog(_needs: readonly LogNeed[]): void {}

  expectDegrade(afterMs: number | null): void {
    this.#blockedCopy.degradeMs = afterMs;
  }

  async readTail({ from, bytes, offset = 0 }: Omit<TailRange, "withinMs">): Promise<Buffer> {
    const { dataDirectory } = this.#options;
    const { logIndex } = readMetadata(dataDirectory);
    if (logIndex === null) throw new Error("it is not known where the binary log of this server is");
    if (offset === 0) {
      const after = Number(parseLsn(from));
      const files = await listLogFiles(logIndex, dataDirectory);
      this.#tail = await LogTail.find(
        files,
        after,
        this.#dialect.walk(dataDirectory),
        this.#probe.findBookmarkBefore(after),
      );
    }
    return (await this.#tail?.read(offset, bytes)) ?? Buffer.alloc(0);
  }

  takeTail(task: TaskContext, tail: TakeTailOptions): Promise<number> {
    return takeTail(this.#createControl(task), { ...tail, receiving: this.#dialect.receiving });
  }

  /**
   * Variables that the agent has lowered temporarily are reported with their original values, so that they do not
   * appear as a difference between members.
   */
  async readProfile(ms: number): Promise<RawProfile> {
    const originalLimits = () => Object.entries(readMetadata(this.#options.dataDirectory).dirtyLimits ?? {});
    const before = originalLimits();
    const reading = await this.#withExtraConnection((connection) => readProfile(connection, this.#dialect.engine, ms));
    const own = [...before, ...originalLimits()].filter(([name]) => reading.values.has(name));
    return { ...reading, values: new Map([...reading.values, ...own]) };
  }

  check(among?: Promise<ClusterContext | null>): Promise<EngineCheck[]> {
    const targets = { own: this.#localTarget(), replicator: this.#remoteTarget(this.endpoint), among };
    return this.#dialect.check(this.#options, targets);
  }

  async close(): Promise<void> {
    this.#upstreamWatch.close();
    this.#sessionBlock.abandon();
    this.#commitLock.release();
    this.#fence.demotion.abandon();
    this.#blockedLogins.close();
    this.#controlConnection.discard();
    // The work after a promotion must finish, because no later agent would start the server's scheduled events.
    await withTimeout(this.#afterPromotion, CLEAN_UP_TIMEOUT_MS, "the promotion").catch(() => {});
    this.#probe.close();
    for (const connection of this.#shortConnections) connection.discard();
  }

  #stop(limits: FenceLimits): Promise<EngineOutcome> {
    this.#blockedLogins.close();
    this.#fence.forgetSwitch();
    return this.#fence.run(limits, { isBlocked: false, mayDemote: false });
  }

  async #start(control: Control): Promise<void> {
    this.#probe.isStarting = true;
    try {
      await startServer({ ...control, onExit: () => this.#supervisor.hint("server-lost") }, this.#dialect.program);
    } finally {
      this.#probe.isStarting = false;
    }
    if (!(await isReadOnly(control)))
      throw new Refusal("writable", "the server runs and accepts writes: fence it first");
    await stopEventScheduler(control);
    const { upstream } = readMetadata(this.#options.dataDirectory);
    // The start has succeeded even if following fails below, because the coordinator repeats the command to follow.
    if (upstream === null) return;
    const followed = this.#chooseLogin(upstream).then(async (login) => {
      const isDelayed = control.deadline.remainingMs > DELAYED_FOLLOW_MS && (await readReplicaDelay(control)) > 0;
      const deadline = isDelayed ? new Deadline(DELAYED_FOLLOW_MS) : control.deadline;
      return this.#follow({ ...control, deadline }, upstream, login);
    });
    await this.#warnOnFailure("the server has started, and does not follow yet", followed);
  }

  async #follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
    await assertReadOnly(control, ALREADY_PRIMARY);
    await assertCanRepoint(control, this.#dialect.engine, upstream);
    await this.#probe.history.assertNotReset(control, this.#probe.life);
    await stopEventScheduler(control);
    const follow = () => this.#dialect.follow(control, upstream, login);
    const replica = {
      ...this.#createComparison(upstream, true),
      acknowledges: login.user !== this.#options.replicationUser,
    };
    await withUsableRelayLog(control, replica, follow).finally(() => this.#manualChanges.forget());
  }

  /**
   * Chooses the login for streaming from `upstream`. That is the member's own account if the dataservice is synchronous
   * and the upstream accepts it, and otherwise the common one.
   */
  #chooseLogin(upstream: Endpoint, timeoutMs?: number): Promise<Login> {
    const { dataDirectory } = this.#options;
    const common = this.#remoteTarget(upstream);
    const own = this.#remoteTarget(upstream, ownAcknowledger(this.#options, this.#dialect.semiSync.maxUserLength));
    return tryLogins(readMetadata(dataDirectory).awaited === 0 ? [common] : [own, common], timeoutMs);
  }

  /** Logs in to an upstream that may have a new key, so that the stream gets that key's root. Spec: TLS-6 */
  async #sight(upstream: Endpoint, { receiver }: Observation): Promise<void> {
    const { keys } = this.#options;
    if (!keys?.find(upstream)?.hash || (receiver.streaming && keys.findSighting(upstream)?.bindings.size)) return;
    if (performance.now() - this.#sightedMs < SIGHTING_MS[receiver.streaming ? "streaming" : "stopped"]) return;
    this.#sightedMs = performance.now();
    await tryLogins([this.#remoteTarget(upstream)], SIGHTING_MS.stopped);
    isTlsOutdated(this.#options, upstream, { status: this.#probe.replica, version: this.#probe.version });
  }

  /**
   * Changes the replica's login when the upstream refuses it, when the replica has joined the sync set and got its own
   * account, or when the stream needs other TLS options.
   */
  async #reviewAccount(
    upstream: Endpoint,
    observation: Observation,
    { awaited, getDesired }: { awaited: number; getDesired: ObserveOptions["getDesired"] },
  ): Promise<void> {
    const { dataDirectory, replicationUser } = this.#options;
    const { login } = this.#probe;
    const isCommon = login?.user === replicationUser;
    const isRefused = login?.isRefused === true;
    const mayChangeTls = (): boolean => {
      const desired = getDesired?.();
      return (
        desired?.role === "replica" && !desired.isFrozen && !(desired.isMaintenance && observation.receiver.streaming)
      );
    };
    const replica = { status: this.#probe.replica, version: this.#probe.version };
    const needsTls = mayChangeTls() && isTlsOutdated(this.#options, upstream, replica);
    const isDue = isRefused || (isCommon && awaited > 0) || needsTls;
    // Change the login only if no task runs and the relay log is applied. The change would otherwise wait for the relay
    // log, and a failover would have to queue behind it.
    const isAtRest = this.#supervisor.isIdle && observation.latencyMs === 0;
    if (!isDue || !isAtRest || !this.#nextReview.isExpired || this.#isTryingLogin) return;
    this.#reviewPauseMs = Math.min(2 * this.#reviewPauseMs, REVIEW_MS.longestPause);
    this.#nextReview = new Deadline(this.#reviewPauseMs);
    this.#isTryingLogin = true;
    const next = await this.#chooseLogin(upstream, REVIEW_MS.login).catch(() => null);
    this.#isTryingLogin = false;
    if (next === null || this.#supervisor.isClosed) return;
    if (!needsTls && next.user === login?.user && (!isRefused || next.trial === "refused")) return;
    await this.#runExclusively(REVIEW_MS.change, async (control) => {
      // An adopted replica has not been told to follow yet.
      const followed = readMetadata(dataDirectory).upstream ?? (needsTls && mayChangeTls() ? upstream : null);
      if (followed?.host !== upstream.host || followed.port !== upstream.port) return;
      const newStream = { wait: new Deadline(2 * this.#options.probeTimeoutMs), isStarted: false };
      if (observation.receiver.streaming) this.#newStream = newStream;
      await this.#follow(control, upstream, next);
      newStream.isStarted = true;
    });
    // Probe at once. If the primary died before the next regular probe, that probe would wait for a stream that has
    // already come and gone.
    await this.#probeAfterNewLogin();
  }

  #runExclusively(deadlineMs: number, work: (control: Control) => Promise<void>): Promise<EngineOutcome> {
    return this.#supervisor.run(deadlineMs, (task) => work(this.#createControl(task)));
  }

  #createControl(task: TaskContext): Control {
    return {
      ...task,
      options: this.#options,
      connection: this.#controlConnection,
      ownSessionIds: () => this.#ownSessionIds(),
      withExtraConnection: (use) => this.#withExtraConnection(use),
    };
  }

  async #withExtraConnection<T>(use: (connection: ServerConnection) => Promise<T>): Promise<T> {
    const connection = new ServerConnection(this.#localTarget());
    this.#shortConnections.add(connection);
    try {
      return await use(connection);
    } finally {
      connection.discard();
      this.#shortConnections.delete(connection);
    }
  }

  /** The ids of the agent's own sessions, which no operation terminates. */
  #ownSessionIds(): number[] {
    const ids = [
      ...this.#probe.sessions,
      this.#controlConnection.id,
      this.#blockConnection.id,
      this.#commitLock.session,
      this.#fence.demotion.session,
      ...this.#blockedLogins.sessions,
      ...[...this.#shortConnections].map(({ id }) => id),
    ];
    return ids.flatMap((id) => id ?? []);
  }

  /**
   * Rotates the binary log if its newest file is large. For each replica that connects, a dump thread scans that file
   * for the replica's position. That takes seconds in a full file, and synchronous commits wait meanwhile.
   */
  async #rotateForReplicas(): Promise<void> {
    if (await this.#probe.needsNewLogFile("dump-thread"))
      await this.#withExtraConnection((connection) => connection.query("FLUSH LOCAL BINARY LOGS"));
  }

  /**
   * Cleans up in the background after a promotion. It stops once the server is fenced, so that it never touches the
   * restarted server.
   */
  async #finishPromotion({ signal }: TaskContext): Promise<void> {
    try {
      updateMetadata(this.#options.dataDirectory, { upstream: null });
      // Pause first, because RESET REPLICA waits for the disk several times. It would delay the first commits, and the
      // probe that reports the promotion.
      await pause(CLEAN_UP_AFTER_MS);
      await withTimeout(this.#probe.settled(), this.#options.probeTimeoutMs, "the probe").catch(() => {});
      if (signal.aborted) return;
      await this.#withExtraConnection(async (connection) => {
        if (await isReadOnly({ connection, deadline: new Deadline(CLEAN_UP_TIMEOUT_MS) })) return;
        if (!signal.aborted && connection.isUp) await connection.query("RESET REPLICA ALL", CLEAN_UP_TIMEOUT_MS);
        if (!signal.aborted) await this.#dialect.afterPromotion?.(this.#options, connection, CLEAN_UP_TIMEOUT_MS);
      });
    } catch (error) {
      this.#options.log.warn({ error: String(error) }, "the clean-up after the promotion was not finished");
    }
  }

  /** Awaits `work` and never rejects. On failure it logs `consequence` as a warning. */
  async #warnOnFailure(consequence: string, work: Promise<unknown>): Promise<void> {
    await work.catch((error: unknown) => this.#options.log.warn({ error: String(error) }, consequence));
  }

  #localTarget(): ConnectionTarget {
    return localTarget(this.#options, this.#dialect.engine === "mysql");
  }

  #remoteTarget(server: Endpoint, user = this.#options.replicationUser): ConnectionTarget {
    return remoteTarget(server, this.#options, { user, takesKey: this.#dialect.engine === "mysql" });
  }
}
