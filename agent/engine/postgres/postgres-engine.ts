/** The engine for one PostgreSQL server, version 13 to 18. */
import { setTimeout as pause } from "node:timers/promises";
import { MOST_TROUBLES, type Endpoint, type LogNeed, type LogPoint, type SyncSet } from "#shared/domain/messages.ts";
import { lsnBytes } from "#shared/domain/position.ts";
import type {
  Engine,
  EngineCheck,
  EngineHint,
  EngineOutcome,
  MayOpen,
  Observation,
  Rights,
  BlockTask,
  Copying,
  TailRange,
} from "../engine.ts";
import { always, UNWATCHED } from "../engine.ts";
import { Conditions } from "../conditions.ts";
import { type Means, POSTGRES_CONDITIONS } from "./conditions.ts";
import type { Facts } from "./probe/facts.ts";
import { neededOf } from "./probe/strangers.ts";
import { holdLog } from "./archive/hold.ts";
import { archiveReceived } from "./archive/received.ts";
import { checkServer } from "./check.ts";
import { configuredConninfo, writeConfiguration } from "./files/configuration.ts";
import { endpointOfConninfo, keepConninfo, operatorsWords, sourceLogin } from "./connection/conninfo.ts";
import { UpstreamWatch } from "../host/upstream-watch.ts";
import { codeOf, isServerRefusal, ServerConnection, type ConnectionTarget, type Row } from "./connection/connection.ts";
import { Deadline, OutOfTime } from "../../deadline.ts";
import { ensureStandbySignal } from "./files/standby-signal.ts";
import { fenceServer, type FenceLimits } from "./server/fence.ts";
import { isListening } from "./connection/listening.ts";
import { LogPages } from "./wal/pages.ts";
import { assertOptions, nameFor, socketPathOf, type PostgresOptions } from "./options.ts";
import { makeRoom } from "./replication/make-room.ts";
import { Probe } from "./probe/probe.ts";
import { isServerOf } from "../host/processes.ts";
import { isReceiver, livingPostmaster } from "./host/postmaster.ts";
import { provision, type Provisioning } from "./rebuild/provision.ts";
import { rebuild, rebuildOutcome } from "./rebuild/rebuild.ts";
import { sessionOptions } from "./connection/session-settings.ts";
import { awaitOldProcesses } from "./server/old-processes.ts";
import { SlotKeeper, slotOf, type SlotServer } from "./replication/slots.ts";
import { awaitsSnapshot } from "./server/awaits-snapshot.ts";
import { restart } from "./server/restart.ts";
import { endRestore } from "./server/recovery-target.ts";
import { startServer } from "./server/start.ts";
import { assertStartable, StartWatch } from "./server/start-refusal.ts";
import { writeAhead } from "./server/write-ahead.ts";
import { endedBy, Refusal } from "../host/refusal.ts";
import { Tasks } from "../host/tasks.ts";
import { untilAnswering, type Control } from "./connection/control.ts";
import { adopt, follow, freeze, leaveSlot, promote, settleAgain } from "./replication/steering.ts";
import { possibleWriters } from "./server/stopping.ts";
import { StreamCheck } from "./replication/stream-check.ts";
import { SessionBlock } from "./server/session-block.ts";
import { applySyncSet } from "./replication/sync.ts";
import { followUnasked, freezeUnasked, syncUnasked } from "./replication/unasked.ts";
import { takeTail, type Tail } from "./replication/take-tail.ts";
import { FormerSlots, makeSlot } from "./replication/upstream-slot.ts";
import { askUpstream } from "./replication/upstream-question.ts";
import { homeOf, loginTo, tryPassword } from "./connection/upstream-login.ts";
import { tlsOf } from "./connection/tls.ts";
import { majorOfCluster, mustBeKnown } from "./server/version.ts";
import type { ServerAccount } from "./connection/ways-in.ts";

/** How long, and how often, the agent looks for the end of a postmaster that is not its child. */
const END_PATIENCE_MS = 10_000;
const END_LOOK_MS = 10;
const POSITION_PATIENCE_MS = 1_000;
/** For this long after a promotion, the clients that waited for it have the disk for themselves. */
const CHECKPOINT_AFTER_MS = 1_000;
const CHECKPOINT_DEADLINE_MS = 600_000;
/** A standby whose settings are too low is restarted at most this often. */
const ROOM_EVERY_MS = 60_000;
const ROOM_DEADLINE_MS = 60_000;
const PASSWORD_TRIAL_MS = 2_000;
const SLOTS_MS = 5_000;
/** Most failovers are over by then. Each look at the slots costs the server a process. */
const SLOTS_PAUSE_MS = 600;
const RELOAD_MS = 5_000;
/** A sync set needs a checkpoint. The other restorations hold up the next task, and must be short. */
const RESTORE_MS = { sync: 120_000, other: 2_000 };

export class PostgresEngine implements Engine {
  readonly endpoint: Endpoint;
  readonly #options: PostgresOptions;
  readonly #probe: Probe;
  readonly #control: ServerConnection;
  readonly #checkpoint: ServerConnection;
  readonly #watch: UpstreamWatch;
  readonly #streamCheck: StreamCheck;
  readonly #startWatch: StartWatch;
  readonly #slots: SlotKeeper;
  readonly #formerSlots: FormerSlots;
  readonly #sessionBlock: SessionBlock;
  readonly #conditions = this.#watchConditions();
  readonly #account: ServerAccount | null;
  /** Also for connections to the upstream, because servers that stream from each other are of one version. */
  readonly #sessionOptions = () => sessionOptions(majorOfCluster(this.#options.dataDirectory));
  readonly #onExit = () => this.#hint("server-lost");
  /** Connections to this server that were opened for one task. */
  readonly #shortConnections = new Set<ServerConnection>();
  readonly #listeners = new Set<(hint: EngineHint) => void>();
  readonly #tasks = new Tasks(outcomeOf);
  /** How many fences and waits for old processes are running. */
  #endings = 0;
  /** How many fences are running. Meanwhile the server is asked nothing. */
  #fences = 0;
  /** Until it is over, no standby is restarted for its settings. */
  #roomPause = new Deadline(0);
  /** Whether the last reply knew of another member that goes on in the log. */
  #wentOn = false;
  #slotsPause = new Deadline(0);
  /** Ends the copy that a rebuild or the fetch of a tail is making. */
  #copying: AbortController | null = null;
  /** Grows with every sync set that is requested. Only the newest counts. */
  #syncCalls = 0;
  #syncing: Promise<unknown> = Promise.resolve();
  #isAwaitingEnd = false;
  /** The WAL receiver that was seen last after the upstream had ended the watch. */
  #receiverPid: number | null = null;
  #checkpointTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  /** Throws a RangeError on options that cannot work; touches nothing. */
  constructor(options: PostgresOptions) {
    assertOptions(options);
    this.#options = options;
    this.endpoint = { host: options.listenHost, port: options.port };
    const { dataDirectory, runAs } = options;
    this.#account = runAs && { uid: runAs.uid, isWanted: false };
    this.#control = new ServerConnection(this.#local("interrex-control"));
    this.#checkpoint = new ServerConnection(this.#local("interrex-checkpoint"));
    this.#probe = new Probe({
      dataDirectory,
      stateDirectory: options.stateDirectory,
      target: this.#local("interrex-probe"),
      timeoutMs: options.probeTimeoutMs,
      onLost: () => this.#serverLost(),
    });
    this.#sessionBlock = new SessionBlock({
      connection: new ServerConnection(this.#target("interrex-block")),
      own: () => [...this.#probe.connections, this.#control, this.#checkpoint, ...this.#shortConnections],
      postmaster: () => livingPostmaster(dataDirectory)?.pid ?? null,
    });
    this.#streamCheck = new StreamCheck({
      targetOf: (upstream) => this.#remote(upstream, "check"),
      logFile: options.logFile,
      isReplayDelayed: () => this.#probe.isReplayDelayed,
      onSlotLacking: () => void this.#exclusively(SLOTS_MS, leaveSlot),
    });
    this.#startWatch = new StartWatch(options);
    this.#slots = new SlotKeeper({ options, withServer: (work) => this.#withSlots(work) });
    this.#formerSlots = new FormerSlots({
      connectTo: (upstream) => new ServerConnection(this.#remote(upstream, "slot")),
      isInUse: (slot) => this.#probe.slot === slot,
    });
    this.#watch = new UpstreamWatch({
      // A replication connection that requests nothing. So it needs no right that the stream does not have, it is no
      // client backend that a session block would wait for or terminate, and it counts for no sync set.
      connectionTo: (upstream, onEnd) => new ServerConnection(this.#remote(upstream, "watch"), onEnd),
      hasReceiverEnded: () => this.#hasReceiverEnded(),
      onLost: () => {
        this.#slotsPause = new Deadline(SLOTS_PAUSE_MS);
        this.#hint("upstream-lost");
      },
    });
  }

  observe({ mayRestart, orders }: Rights = { mayRestart: false }): Promise<Observation> {
    this.#probe.strangers.know(orders?.()?.sync?.members ?? []);
    return this.#conditions.observe(() => this.#observe(mayRestart), orders);
  }

  #watchConditions(): Conditions<Facts, Facts, Means> {
    const look = () => this.#probe.facts && { ...this.#probe.facts, member: this.#options.applicationName };
    const means: Means = {
      sync: (set) => mustSucceed(this.sync(set, RESTORE_MS.sync)),
      follow: (upstream) => mustSucceed(this.follow(upstream, RESTORE_MS.other)),
      freeze: () => mustSucceed(this.freeze(RESTORE_MS.other)),
      settle: () => mustSucceed(this.#exclusively(RESTORE_MS.other, settleAgain)),
      reload: async () => void (await this.#askApart("interrex-restore", "SELECT pg_reload_conf()", RESTORE_MS.other)),
    };
    const survey = async () => look() ?? Promise.reject(new Error("the server has not answered"));
    const isAtRest = () => !this.#isClosed && this.#tasks.isIdle && this.#endings === 0;
    return new Conditions({ table: POSTGRES_CONDITIONS, means, look, survey, isAtRest });
  }

  async #observe(mayRestart: boolean): Promise<Observation> {
    const isFenced = this.#tasks.watchFences();
    const observation = this.#fences > 0 ? this.#probe.glance() : await this.#probe.observe();
    const { report, receiver, health } = observation;
    const isPaused = health.troubles.some(({ code }) => code === "replay-paused");
    if (isPaused && mayRestart && !isFenced()) void this.#makeRoomOnce();
    if (report.state === "running") this.#watchUpstream(report.inRecovery ? receiver.configured : null);
    else if (report.state === "stopped") this.#watchUpstream(null);
    if (this.#options.memberSlots === true && this.#isAtRest) this.#slots.watch();
    const trouble = this.#streamCheck.after(observation, this.#probe.slot) ?? this.#startWatch.after(report);
    const troubles = [...health.troubles, ...(trouble ? [trouble] : []), ...this.#slots.troubles];
    return { ...observation, health: { ...health, troubles: troubles.slice(0, MOST_TROUBLES.count) } };
  }

  keepLog(needs: readonly LogNeed[]): void {
    this.#probe.strangers.hear(needs);
    // When nobody is known to go on, the primary is being replaced, and clients wait for that.
    const goesOn = needs.some(({ from }) => from !== null);
    if (this.#wentOn && !goesOn) this.#slotsPause = new Deadline(SLOTS_PAUSE_MS);
    this.#wentOn = goesOn;
    if (this.#isAtRest && this.#slotsPause.isOver) this.#slots.keep(needs);
  }

  /** Whether the server runs and no task is under way. */
  get #isAtRest(): boolean {
    return !this.#isClosed && this.#tasks.isIdle && this.#endings === 0 && this.#probe.isConnected;
  }

  onHint(listener: (hint: EngineHint) => void): void {
    this.#listeners.add(listener);
  }

  start(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      mustBeKnown(control.options.dataDirectory);
      const outcome = await startServer({ ...control, onExit: this.#onExit });
      if (!outcome.ok) throw new Refusal(outcome.code, outcome.detail);
      if (!(await this.#isInRecovery(control)))
        throw new Refusal("writable", "the server runs and accepts writes: fence it first");
      await this.#untilPositioned();
    });
  }

  adopt(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      mustBeKnown(control.options.dataDirectory);
      await adopt(control);
      endRestore(control.options.dataDirectory);
    });
  }

  promote(timeline: number, deadlineMs: number, mayOpen: MayOpen = always): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      // From the last look, where there was one: clients are waiting, and each query costs time.
      const known = this.#probe.reached ?? (await this.observe()).position;
      mustBeKnown(control.options.dataDirectory);
      const isPaused = this.#probe.isReplayPaused;
      this.#keepConninfo();
      const hold = () => holdLog(this.#checkpoint);
      let mayArchive: boolean;
      try {
        mayArchive = await promote(control, {
          timeline,
          known,
          mayOpen,
          holdLog: hold,
          ...(isPaused !== null && { isPaused }),
        });
      } catch (error) {
        this.#checkpoint.discard();
        throw error;
      }
      endRestore(control.options.dataDirectory);
      this.#watchUpstream(null);
      this.#checkpointSoon(mayArchive ? archiveReceived(control) : Promise.resolve());
    });
  }

  follow(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      const isUnasked = awaitsSnapshot(control.options.dataDirectory);
      if (!isUnasked) await untilAnswering(control);
      await this.#prepareLogin(upstream);
      const { memberSlots, applicationName } = this.#options;
      // The slot usually exists already, so the stream does not wait for the answer.
      const slot =
        memberSlots === true ? makeSlot(new ServerConnection(this.#remote(upstream, "slot")), applicationName) : null;
      const own = slot === null ? null : slotOf(applicationName);
      if (isUnasked) await followUnasked(control, upstream, (await slot) === false ? undefined : own);
      else await follow(control, upstream, own);
      if (!isUnasked && (await slot) === false) await leaveSlot(control);
      this.#watchUpstream(upstream);
    });
  }

  freeze(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      this.#watchUpstream(null);
      const { dataDirectory } = this.#options;
      this.#keepConninfo();
      if (awaitsSnapshot(dataDirectory)) return freezeUnasked({ ...control, onExit: this.#onExit });
      // A server that is down receives nothing. It must only not begin to when it starts.
      if (possibleWriters(dataDirectory).length === 0) {
        // A restore needs its `restore_command`.
        assertStartable(control.options);
        writeConfiguration(dataDirectory, { kind: "frozen" });
      } else {
        await untilAnswering(control);
        await freeze(control);
      }
    });
  }

  /** Waits for no other task: whatever is under way is called off. Spec: OPEN-7 */
  async fence(limits: FenceLimits): Promise<EngineOutcome> {
    const { successorPid } = this.#sessionBlock;
    this.#callOff();
    this.#endings += 1;
    this.#fences += 1;
    try {
      const outcome = await fenceServer(this.#options.dataDirectory, limits, successorPid);
      // If no process was seen and the socket still answers, the server runs in another namespace, where the agent
      // cannot see it.
      const socket = socketPathOf(this.#options);
      if (outcome.ok && (await isListening(socket))) {
        return { ok: false, code: "server-still-answers", detail: `${socket} answers, but no process was seen` };
      }
      return outcome.ok ? { ...outcome, ...this.#keptReadOnly() } : outcome;
    } catch (error) {
      return outcomeOf(error);
    } finally {
      this.#fences -= 1;
      this.#endings -= 1;
    }
  }

  /** Makes every later start read-only, also one by hand. The server counts as fenced even if this fails. */
  #keptReadOnly(): { detail?: string } {
    try {
      ensureStandbySignal(this.#options.dataDirectory);
      return {};
    } catch (error) {
      return { detail: `standby.signal could not be written: ${String(error)}` };
    }
  }

  /** Like a fence it waits for no other task. */
  async awaitOldProcesses(deadlineMs: number): Promise<EngineOutcome> {
    this.#callOff();
    this.#endings += 1;
    const deadline = new Deadline(deadlineMs);
    const sql = "SELECT pg_is_in_recovery() AS value";
    const isInRecovery = async () => {
      const [row] = await this.#askApart("interrex-settle", sql, deadline.remainingMs);
      return row?.["value"] === true;
    };
    try {
      return await awaitOldProcesses({ dataDirectory: this.#options.dataDirectory, deadline, isInRecovery });
    } catch (error) {
      return outcomeOf(error);
    } finally {
      this.#endings -= 1;
    }
  }

  /** Runs beside other tasks, because a checkpoint can take as long as its deadline. */
  async prepareStop(deadlineMs: number): Promise<EngineOutcome> {
    const deadline = new Deadline(deadlineMs);
    try {
      await writeAhead((ms) => this.#askApart("interrex-prepare", "CHECKPOINT", ms), deadline);
      await this.#sessionBlock.prepare(deadline.remainingMs);
      return { ok: true };
    } catch (error) {
      return outcomeOf(error);
    }
  }

  async blockSessions(task: BlockTask): Promise<EngineOutcome> {
    try {
      return await this.#sessionBlock.begin(task);
    } catch (error) {
      return outcomeOf(error);
    }
  }

  async unblockSessions(deadlineMs: number): Promise<EngineOutcome> {
    await this.#sessionBlock.end(deadlineMs);
    return { ok: true };
  }

  async askUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return { ok: true, ...(await askUpstream(new ServerConnection(this.#remote(upstream, "ask")), deadlineMs)) };
  }

  async rebuild(upstream: Endpoint, fork: LogPoint, deadlineMs: number, copying = UNWATCHED): Promise<EngineOutcome> {
    const { position: end } = await this.observe();
    return this.#renew({ upstream, deadlineMs, copying }, (control) => rebuild({ ...control, fork, end }));
  }

  provision(upstream: Endpoint, deadlineMs: number, copying = UNWATCHED): Promise<EngineOutcome> {
    return this.#renew({ upstream, deadlineMs, copying }, provision);
  }

  cancelCopy(): void {
    this.#copying?.abort();
  }

  /** Puts other data into the data directory. `work` returns how that was done. */
  async #renew(
    { upstream, deadlineMs, copying }: { upstream: Endpoint; deadlineMs: number; copying: Copying },
    work: (control: Provisioning) => Promise<string>,
  ): Promise<EngineOutcome> {
    let detail = "";
    const ending = new AbortController();
    this.#copying = ending;
    const outcome = await this.#exclusively(deadlineMs, async (control) => {
      this.#watchUpstream(null);
      await this.#prepareLogin(upstream);
      const options = { ...control.options, ...sourceLogin(upstream, control.options) };
      const { signal } = ending;
      detail = await work({ ...control, options, upstream, signal, onExit: this.#onExit, ...copying });
    });
    if (outcome.ok) this.#probe.forget();
    return rebuildOutcome(outcome, detail);
  }

  restart(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      mustBeKnown(control.options.dataDirectory);
      await restart({ ...control, onExit: this.#onExit });
      await this.#untilPositioned();
    });
  }

  async sync(set: SyncSet, deadlineMs: number): Promise<EngineOutcome> {
    this.#probe.strangers.know(set.members);
    this.#syncCalls += 1;
    const call = this.#syncCalls;
    const isFenced = this.#tasks.watchFences();
    const isSuperseded = () => this.#syncCalls !== call || isFenced();
    const deadline = new Deadline(deadlineMs);
    const before = this.#syncing;
    const connection = new ServerConnection(this.#local("interrex-sync"));
    const mine = (async () => {
      await before;
      this.#shortConnections.add(connection);
      const { dataDirectory } = this.#options;
      if (awaitsSnapshot(dataDirectory)) return this.#syncUnasked(set, deadline);
      const ask = (sql: string) => connection.askWithin(sql, deadline.remainingMs);
      const k = neededOf(set, this.#probe.strangers.contested);
      await applySyncSet({ dataDirectory, deadline, ask, isSuperseded }, { ...set, k });
    })();
    this.#syncing = mine.catch(() => {});
    try {
      await mine;
      return { ok: true };
    } catch (error) {
      return outcomeOf(error);
    } finally {
      connection.discard();
      this.#shortConnections.delete(connection);
    }
  }

  async readTail({ timeline, from, bytes }: Omit<TailRange, "withinMs">): Promise<Buffer> {
    const pages = LogPages.open(this.#options.dataDirectory, timeline);
    const start = Number(lsnBytes(from));
    try {
      return pages?.raw(start, start + bytes) ?? Buffer.alloc(0);
    } finally {
      pages?.close();
    }
  }

  async takeTail(until: LogPoint, fetch: Tail["fetch"], deadlineMs: number): Promise<EngineOutcome> {
    let taken = 0;
    const { signal } = (this.#copying = new AbortController());
    const { position: own } = await this.observe();
    const outcome = await this.#exclusively(deadlineMs, async (control) => {
      taken = await takeTail(endedBy(signal, control), { own, until, fetch });
    });
    return outcome.ok ? { ...outcome, value: String(taken) } : outcome;
  }

  check(): Promise<EngineCheck[]> {
    return checkServer(this.#options, this.#local("interrex-check"));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#copying?.abort();
    clearTimeout(this.#checkpointTimer);
    this.#listeners.clear();
    this.#watch.close();
    this.#streamCheck.close();
    this.#formerSlots.close();
    this.#probe.close();
    this.#sessionBlock.abandon();
    this.#control.discard();
    this.#checkpoint.discard();
    for (const connection of this.#shortConnections) connection.discard();
  }

  /** Beside no other task, because it may restart the server. */
  async #syncUnasked(set: SyncSet, { remainingMs }: Deadline): Promise<void> {
    const work = (control: Control) => syncUnasked({ ...control, onExit: this.#onExit }, set);
    const outcome = await this.#exclusively(remainingMs, work);
    if (!outcome.ok) throw new Refusal(outcome.code, outcome.detail);
  }

  async #isInRecovery({ options, deadline }: Control): Promise<boolean> {
    if (awaitsSnapshot(options.dataDirectory)) return true;
    const [row] = await this.#control.askWithin("SELECT pg_is_in_recovery() AS in_recovery", deadline.remainingMs);
    return row?.["in_recovery"] === true;
  }

  /**
   * Waits until the server has read its log, if that is short, so that the first report after the start is complete.
   * This connects the probe, too.
   */
  async #untilPositioned(): Promise<void> {
    const deadline = new Deadline(POSITION_PATIENCE_MS);
    while (!(await this.observe()).position && !deadline.isOver) await pause(END_LOOK_MS);
  }

  /**
   * Restarts a standby whose settings are too low for its primary's log. Never waits for another task, because after
   * that the server may be one that must not be restarted.
   */
  async #makeRoomOnce(): Promise<void> {
    if (this.#isClosed || !this.#tasks.isIdle || this.#endings > 0 || !this.#roomPause.isOver) return;
    this.#roomPause = new Deadline(ROOM_EVERY_MS);
    const work = (control: Control) => makeRoom({ ...control, onExit: this.#onExit });
    const outcome = await this.#exclusively(ROOM_DEADLINE_MS, work);
    if (!outcome.ok) this.#options.log.warn(outcome, "the standby with too low settings was not restarted");
  }

  /** Saves the words of `primary_conninfo`. They are needed again, and each step writes another one or none. */
  #keepConninfo(): void {
    const { dataDirectory, memberSlots } = this.#options;
    const conninfo = this.#probe.conninfo || (configuredConninfo(dataDirectory) ?? "");
    keepConninfo(dataDirectory, conninfo);
    const upstream = endpointOfConninfo(conninfo);
    if (memberSlots === true && upstream) this.#formerSlots.leave(this.#probe.slot, upstream);
  }

  /** Has `work` ask about the slots over a connection of its own. */
  async #withSlots(work: (server: SlotServer) => Promise<void>): Promise<void> {
    const target = this.#local("interrex-slots");
    const connection = new ServerConnection(target);
    // It is opened only when it is asked something.
    const replication = new ServerConnection({ ...target, replication: "database" });
    const both = [connection, replication];
    for (const each of both) this.#shortConnections.add(each);
    try {
      await work({ ask: (sql) => connection.askWithin(sql, SLOTS_MS), replication });
    } finally {
      for (const each of both) {
        each.discard();
        this.#shortConnections.delete(each);
      }
    }
  }

  /** Ends tasks under way before their next step, and terminates no more client sessions. */
  #callOff(): void {
    this.#tasks.callOff();
    // Whatever comes after the fence would wait for the copy.
    this.#copying?.abort();
    clearTimeout(this.#checkpointTimer);
    this.#sessionBlock.abandon();
  }

  /** Asks over a new connection: a kept one may be busy, or lead to a process of a server that has ended. */
  async #askApart(applicationName: string, sql: string, ms: number): Promise<Row[]> {
    const connection = new ServerConnection(this.#local(applicationName));
    this.#shortConnections.add(connection);
    try {
      return await connection.askOnce(sql, ms);
    } finally {
      this.#shortConnections.delete(connection);
    }
  }

  #hint(hint: EngineHint): void {
    for (const listener of this.#listeners) listener(hint);
  }

  #watchUpstream(upstream: Endpoint | null): void {
    if (!this.#isClosed) this.#watch.watch(upstream);
  }

  /** Reports the lost connection at once, and the end of the server's process when that follows. */
  #serverLost(): void {
    // The end of a fence is reported anyway.
    if (this.#fences > 0) return;
    this.#hint("server-lost");
    if (!this.#isAwaitingEnd) void this.#awaitEnd();
  }

  /**
   * Never rejects, because it only brings the next look forward. If the processes cannot be seen, that look reports it.
   */
  async #awaitEnd(): Promise<void> {
    const { dataDirectory, log } = this.#options;
    this.#isAwaitingEnd = true;
    try {
      const postmaster = livingPostmaster(dataDirectory);
      if (!postmaster) return;
      const deadline = new Deadline(END_PATIENCE_MS);
      while (!deadline.isOver && !this.#isClosed && !this.#probe.isConnected) {
        if (!isServerOf(postmaster.pid, dataDirectory)) return this.#hint("server-lost");
        await pause(END_LOOK_MS);
      }
    } catch (error) {
      log.warn({ code: codeOf(error) }, "the end of the server's process cannot be awaited");
    } finally {
      this.#isAwaitingEnd = false;
    }
  }

  /** In a switch this is asked until the primary has stopped. A look at the process costs less than a query. */
  async #hasReceiverEnded(): Promise<boolean> {
    if (this.#receiverPid !== null && isReceiver(this.#receiverPid)) return false;
    const [row] = await this.#control.ask("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'");
    this.#receiverPid = row ? Number(row["pid"]) : null;
    return this.#receiverPid === null;
  }

  /**
   * pg_rewind and a quick next start need the checkpoint. It comes later, so that no client has to wait for it, and after
   * `isKept`: its connection holds the log until then (`archive/hold.ts`).
   */
  #checkpointSoon(isKept: Promise<void>): void {
    const isFenced = this.#tasks.watchFences();
    const checkpoint = async () => {
      // The promotion has changed a setting that no primary uses. Every process of the server reads all of them again.
      await this.#control.askWithin("SELECT pg_reload_conf()", RELOAD_MS).catch(() => {});
      await isKept;
      if (!isFenced() && !this.#isClosed) this.#checkpointNow();
    };
    this.#checkpointTimer = setTimeout(() => void checkpoint(), CHECKPOINT_AFTER_MS);
  }

  #checkpointNow(): void {
    this.#checkpoint
      .askWithin("CHECKPOINT", CHECKPOINT_DEADLINE_MS)
      .catch((error: unknown) => this.#options.log.warn({ code: codeOf(error) }, "no checkpoint after the promotion"))
      .finally(() => this.#checkpoint.discard());
  }

  #prepareLogin(upstream: Endpoint): Promise<void> {
    this.#keepConninfo();
    return tryPassword(upstream, this.#options, () => {
      const connection = new ServerConnection(this.#remote(upstream, "check"));
      return connection.askWithin("IDENTIFY_SYSTEM", PASSWORD_TRIAL_MS).finally(() => connection.discard());
    });
  }

  /** Runs one task at a time; never rejects. Spec: OPEN-7 */
  #exclusively(deadlineMs: number, work: (control: Control) => Promise<void>): Promise<EngineOutcome> {
    return this.#tasks.run(deadlineMs, (task) => work({ ...task, options: this.#options, connection: this.#control }));
  }

  /**
   * For every connection to this server but the session block's own. It is opened between two looks of the block, so
   * that the block does not terminate it.
   */
  #local(applicationName: string): ConnectionTarget {
    return { ...this.#target(applicationName), entry: () => this.#sessionBlock.betweenLooks() };
  }

  #target(applicationName: string): ConnectionTarget {
    const { socketDirectory, port, user, database, passwordFile } = this.#options;
    const session = { account: this.#account, options: this.#sessionOptions };
    return { host: socketDirectory, port, user, database, passwordFile, applicationName, ...session };
  }

  #remote({ host, port }: Endpoint, purpose: "watch" | "ask" | "check" | "slot"): ConnectionTarget {
    const words = operatorsWords(this.#options.dataDirectory, this.#probe.conninfo);
    const { user, password, passwordFile, others } = loginTo({ host, port }, this.#options, words);
    const options = () => [others.get("options"), this.#sessionOptions()].filter(Boolean).join(" ");
    return {
      host,
      port,
      user,
      // The password file and `pg_hba.conf` have lines for the stream's pseudo-database, which also let this connection
      // in.
      database: "replication",
      passwordFile,
      password,
      tls: tlsOf(others, homeOf(this.#options.runAs)),
      applicationName: nameFor(this.#options.applicationName, purpose),
      options,
      replication: "true",
    };
  }
}

async function mustSucceed(task: Promise<EngineOutcome>): Promise<void> {
  const outcome = await task;
  if (!outcome.ok) throw new Refusal(outcome.code, outcome.detail);
}

function outcomeOf(error: unknown): EngineOutcome {
  const detail = error instanceof Error ? error.message : String(error);
  if (error instanceof Refusal) return { ok: false, code: error.code, detail };
  if (error instanceof OutOfTime) return { ok: false, code: "not-in-time", detail };
  if (isServerRefusal(error)) return { ok: false, code: "refused-by-server", detail: `${codeOf(error)} ${detail}` };
  return { ok: false, code: "unreachable", detail: codeOf(error) === "" ? detail : `${codeOf(error)} ${detail}` };
}
