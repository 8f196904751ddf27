/** The engine for one MariaDB server, version 10.11; by another dialect, for one MySQL server. */
import { setTimeout as pause } from "node:timers/promises";
import type { Endpoint, LogNeed, LogPoint, SyncSet } from "#shared/domain/messages.ts";
import { lsnBytes } from "#shared/domain/position.ts";
import { Deadline, OutOfTime } from "../../deadline.ts";
import type { Conditions } from "../conditions.ts";
import type {
  Copying,
  BlockTask,
  Engine,
  EngineCheck,
  EngineHint,
  EngineOutcome,
  MayOpen,
  Observation,
  Rights,
  TailRange,
} from "../engine.ts";
import { always, UNWATCHED } from "../engine.ts";
import { processSeen, serverProcesses } from "../host/processes.ts";
import { endedBy, Refusal } from "../host/refusal.ts";
import { awaitOldProcess, type FenceLimits, fenceProcess } from "../host/single-process.ts";
import { type Task, Tasks } from "../host/tasks.ts";
import { UpstreamWatch } from "../host/upstream-watch.ts";
import { logFiles } from "./binlog/files.ts";
import { LogTail } from "./binlog/tail.ts";
import type { Look, Means, Survey } from "./conditions/facts.ts";
import { watchConditions } from "./conditions/watch.ts";
import { codeOf, isServerRefusal, ServerConnection, textOf, type ConnectionTarget } from "./connection/connection.ts";
import { literalPasswordOf, optionsOf, passwordOf } from "./connection/passwords.ts";
import { tlsIn } from "./connection/tls.ts";
import { type Control, isReadOnly, mustBeReadOnly } from "./control.ts";
import type { Dialect } from "./dialect.ts";
import { limitChecks } from "./limits.ts";
import { MARIADB } from "./mariadb-dialect.ts";
import { assertOptions, type MariadbOptions, socketPathOf } from "./options.ts";
import { Probe } from "./probe/probe.ts";
import type { Rebuilding } from "./rebuild/rebuild.ts";
import { acknowledgerOf, admit } from "./replication/acknowledgers.ts";
import { CommitLock } from "./replication/commit-lock.ts";
import { type Login, tryLogins } from "./replication/login.ts";
import { assertPromotable, assertSteerable, stopNamedReceivers } from "./replication/named-connections.ts";
import { ALREADY_PRIMARY, freeze } from "./replication/steering.ts";
import { accountsFor, wakeCommits } from "./replication/sync.ts";
import { takeTail, type Tail } from "./replication/take-tail.ts";
import { askUpstream } from "./replication/upstream.ts";
import { keep, readKept } from "./server/kept.ts";
import { SessionBlock } from "./server/session-block.ts";
import { startServer } from "./server/start.ts";

/** How long, and how often, the agent looks for the end of a server whose connection was lost. */
const END_PATIENCE_MS = 10_000;
const END_LOOK_MS = 5;
/** The time for each step after a promotion. */
const AFTERWARDS_MS = 10_000;

/**
 * The share of the time for an orderly stop that its preparation may take. A switch leaves three seconds, and MySQL waits
 * for two of them if it still has a session.
 */
const BEFORE_STOP = 1 / 6;

/** How long the stop may make no progress. A busy replica may take long to write its tables. */
const STOP_FOR_RESTART = { fastMs: 50_000, killMs: 55_000, deadlineMs: 60_000 };

/** How long a replica waits before it looks again whether it may acknowledge, and how long the change may take. */
const REVIEW_MS = { firstPause: 500, longestPause: 30_000, change: 10_000, look: 20 };

/** The time for the restoration of a condition. A failover may have to wait for it. */
const RESTORE_MS = 3_000;

export class MariadbEngine implements Engine {
  readonly endpoint: Endpoint;
  readonly #options: MariadbOptions;
  readonly #dialect: Dialect;
  readonly #probe: Probe;
  readonly #control: ServerConnection;
  readonly #block: ServerConnection;
  readonly #sessionBlock: SessionBlock;
  readonly #commitLock: CommitLock;
  readonly #watch: UpstreamWatch;
  readonly #conditions: Conditions<Look, Survey, Means>;
  #lastTaskEndMs = 0;
  readonly #tasks = new Tasks(outcomeOf);
  /** Connections that were opened for one task. */
  readonly #shortConnections = new Set<ServerConnection>();
  readonly #listeners = new Set<(hint: EngineHint) => void>();
  /** What a successor is reading of the dead server's log. */
  #tail: LogTail | null = null;
  /** Ends the copy that a rebuild or the fetch of a tail is making, or the wait of a `follow` for its backlog. */
  #copying = new AbortController();
  /** Counts the requests for a sync set. Only the newest one counts. */
  #syncCalls = 0;
  #nextReview = new Deadline(0);
  #reviewPauseMs = REVIEW_MS.firstPause;
  /** Set from the moment at which the agent ends a sound stream to change its login, until the next one runs. */
  #newStream: { wait: Deadline; isStarted: boolean } | null = null;
  /** The members whose acknowledgements count. */
  #acknowledgers: readonly string[] = [];
  /** Who streamed when commits that wait were last helped. */
  #helped = "";
  #isClosed = false;
  #afterPromotion: Promise<void> = Promise.resolve();

  /** Throws a RangeError on options that cannot work; touches nothing. */
  constructor(options: MariadbOptions, dialect = MARIADB) {
    assertOptions(options);
    this.#options = options;
    this.#dialect = dialect;
    this.endpoint = { host: options.listenHost, port: options.port };
    const { dataDirectory, replicationUser } = options;
    this.#control = new ServerConnection(this.#local());
    this.#block = new ServerConnection(this.#local());
    this.#probe = new Probe({
      dialect,
      member: options.applicationName,
      dataDirectory,
      stateDirectory: options.stateDirectory,
      target: this.#local(),
      timeoutMs: options.probeTimeoutMs,
      onLost: () => void this.#serverLost(),
      isAtRestSince: (ms) => this.#tasks.isIdle && this.#lastTaskEndMs <= ms,
    });
    this.#conditions = watchConditions({
      dialect,
      options,
      probe: this.#probe,
      isAtRest: () => this.#tasks.isIdle && !this.#isClosed,
      apart: (use) => this.#apart((connection) => use((sql) => connection.ask(sql))),
      means: {
        run: async (work) => {
          const outcome = await this.#exclusively(RESTORE_MS, work);
          if (!outcome.ok) throw new Error(outcome.detail);
        },
        follow: async (control, upstream) => this.#follow(control, upstream, await this.#loginAt(upstream)),
        wake: () => this.#apart(wakeCommits),
      },
    });
    this.#sessionBlock = new SessionBlock(
      { connection: this.#block, replicationUser, own: () => this.#own() },
      () => serverProcesses(dataDirectory).length === 0,
    );
    this.#commitLock = new CommitLock(new ServerConnection(this.#local()), {
      connection: new ServerConnection(this.#local()),
      replicationUser,
      own: () => this.#own(),
    });
    this.#watch = new UpstreamWatch({
      connectionTo: (upstream, onEnd) => new ServerConnection(this.#remote(upstream), onEnd),
      hasReceiverEnded: () => this.#probe.hasReceiverEnded(),
      onLost: () => this.#hint("upstream-lost"),
    });
  }

  observe(rights?: Rights): Promise<Observation> {
    return this.#conditions.observe(() => this.#observe(), rights?.orders);
  }

  async #observe(): Promise<Observation> {
    const observation = await this.#probeAfterNewLogin();
    const { report, receiver } = observation;
    const isReplica = report.state === "running" && report.inRecovery;
    if (!this.#isClosed && (isReplica || report.state !== "unresponsive"))
      this.#watch.watch(isReplica ? receiver.configured : null);
    if (!this.#isClosed && isReplica && receiver.configured) void this.#reviewAccount(receiver.configured, observation);
    if (!this.#isClosed && !isReplica) void this.#helpWaiting();
    if (!this.#probe.acknowledgesAlone) this.#commitLock.release();
    else if (!this.#isClosed && report.state === "running") void this.#holdCommits();
    return observation;
  }

  /** The coordinator would take the gap between two logins for a lost replica, and roll back a switch to it. */
  async #probeAfterNewLogin(): Promise<Observation> {
    for (;;) {
      const wasStarted = this.#newStream?.isStarted === true;
      const observation = await this.#probe.observe();
      if (this.#newStream === null) return observation;
      const { report, receiver } = observation;
      const isOver = this.#newStream.wait.isOver || this.#isClosed || report.state !== "running";
      if (isOver || (wasStarted && receiver.streaming)) this.#newStream = null;
      if (isOver || receiver.streaming) return observation;
      await pause(REVIEW_MS.look);
    }
  }

  onHint(listener: (hint: EngineHint) => void): void {
    this.#listeners.add(listener);
  }

  start(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      await this.#start(control);
      await this.observe();
    });
  }

  adopt(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      // A server whose option files let it start writable is taken over all the same: refusing would end its sessions.
      // `rex agent --check` names it, and its agent starts it read-only.
      await this.#dialect.adopt(control);
    });
  }

  promote(timeline: number, deadlineMs: number, mayOpen: MayOpen = always): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      const connect = () => new ServerConnection(this.#local());
      await assertPromotable(control, this.#dialect.engine);
      await this.#dialect.promote(control, { timeline, mayOpen, connect });
      this.#watch.watch(null);
      this.#afterPromotion = this.#finishPromotion(control.isCalledOff);
    });
  }

  follow(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    const { signal } = this.#copying;
    return this.#exclusively(deadlineMs, async (control) =>
      this.#follow(endedBy(signal, control), upstream, await this.#loginAt(upstream)),
    );
  }

  freeze(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      this.#watch.watch(null);
      const isRunning = serverProcesses(this.#options.dataDirectory).length > 0;
      await freeze(control, isRunning);
      if (isRunning) await stopNamedReceivers(control, this.#dialect.engine);
    });
  }

  /** Waits for no other task: whatever is under way is called off. Spec: OPEN-7 */
  async fence(limits: { fastMs: number; killMs: number; deadlineMs: number }): Promise<EngineOutcome> {
    this.#callOff();
    try {
      return await this.#stop(limits);
    } catch (error) {
      return outcomeOf(error);
    }
  }

  /** Like a fence it waits for no other task. */
  async awaitOldProcesses(deadlineMs: number): Promise<EngineOutcome> {
    this.#callOff();
    const deadline = new Deadline(deadlineMs);
    try {
      return await awaitOldProcess(this.#options.dataDirectory, deadline, () =>
        this.#apart((connection) => isReadOnly({ connection, deadline })),
      );
    } catch (error) {
      return outcomeOf(error);
    }
  }

  /**
   * The next stop only writes the log, and leaves the tables to the next start. A new file of the log is short, and so
   * read at once when the server has stopped, even by an agent that has just started. Fails with `log-stopped`.
   */
  async prepareStop(deadlineMs: number): Promise<EngineOutcome> {
    const deadline = new Deadline(deadlineMs);
    try {
      const needsNewFile = await this.#probe.needsNewLogFile();
      await this.#apart(async (connection) => {
        const ask = (sql: string) => connection.ask(sql, deadline.remainingMs);
        await ask("SET GLOBAL innodb_fast_shutdown = 2");
        if (needsNewFile) await ask("FLUSH LOCAL BINARY LOGS");
        const [row] = await ask("SELECT @@version AS version");
        if ((await ask(this.#dialect.logStatus(textOf(row?.["version"])))).length === 0)
          throw new Refusal("log-stopped", "the server writes no binary log: others lack what it has written since");
      });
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
    // The server also counts the commits of sessions that the block has terminated.
    this.#probe.unacknowledged.forget();
    return { ok: true };
  }

  async askUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return { ok: true, ...(await askUpstream(new ServerConnection(this.#remote(upstream)), deadlineMs)) };
  }

  rebuild(upstream: Endpoint, _fork: LogPoint, deadlineMs: number, copying = UNWATCHED): Promise<EngineOutcome> {
    return this.#renew({ upstream, oldAs: "diverged", ...copying }, deadlineMs);
  }

  async provision(upstream: Endpoint, deadlineMs: number, copying = UNWATCHED): Promise<EngineOutcome> {
    const outcome = await this.#renew({ upstream, oldAs: "replaced", ...copying }, deadlineMs);
    return !outcome.ok && outcome.code === "rebuild-not-allowed" ? { ...outcome, code: "clone-failed" } : outcome;
  }

  cancelCopy(): void {
    this.#copying.abort();
    this.#copying = new AbortController();
  }

  /** Puts other data into the data directory. */
  async #renew(copy: Pick<Rebuilding, "upstream" | "oldAs"> & Copying, deadlineMs: number): Promise<EngineOutcome> {
    let detail = "";
    const { signal } = this.#copying;
    const outcome = await this.#exclusively(deadlineMs, async (control) => {
      this.#watch.watch(null);
      const { rebuild: allowed } = this.#options;
      const [ownTarget, upstreamTarget] = [this.#local(), this.#remote(copy.upstream)];
      const onExit = () => this.#hint("server-lost");
      const stopServer = (limits: FenceLimits) => this.#stop(limits);
      detail = await this.#dialect.rebuild({
        ...control,
        ...copy,
        allowed,
        ownTarget,
        upstreamTarget,
        signal,
        onExit,
        stopServer,
      });
    });
    if (!outcome.ok) return outcome;
    this.#probe.forget();
    return { ok: true, detail };
  }

  /** Also starts a server that is down. Spec: RESTART-1 */
  restart(deadlineMs: number): Promise<EngineOutcome> {
    return this.#exclusively(deadlineMs, async (control) => {
      const { dataDirectory } = this.#options;
      if (serverProcesses(dataDirectory).length > 0 && !(await isReadOnly(control)))
        throw new Refusal("writable", "the server accepts writes: it is not restarted in place");
      const stopped = await this.#stop({ ...STOP_FOR_RESTART, onProgress: () => control.deadline.beginAgain() });
      if (!stopped.ok) throw new Refusal(stopped.code, stopped.detail);
      await this.#start(control);
      await this.observe();
    });
  }

  async sync(set: SyncSet, deadlineMs: number): Promise<EngineOutcome> {
    this.#syncCalls += 1;
    const call = this.#syncCalls;
    const isSuperseded = () => this.#syncCalls !== call;
    this.#reviewPauseMs = REVIEW_MS.firstPause;
    // A promotion under way would miss it.
    return this.#exclusively(deadlineMs, async (control) => {
      // A change of accounts would wait for the agent's own lock, and every other task behind it.
      if (set.k > 0 && this.#probe.acknowledgesAlone)
        throw new Refusal("log-stopped", "no replica can acknowledge what is not logged");
      this.#acknowledgers = [];
      await this.#dialect.applySyncSet({ ...control, isSuperseded }, set);
      this.#acknowledgers = set.k === 0 ? [] : set.members;
    });
  }

  /**
   * Helps commits that wait whenever other replicas stream than before: one may have the commit, and its acknowledgement
   * was lost with its stream; or it is refused, because the password of replicas was changed.
   */
  async #helpWaiting(): Promise<void> {
    const { waiting } = this.#probe;
    if (waiting === null || this.#probe.acknowledgesAlone || waiting.streams === this.#helped) return;
    this.#helped = waiting.streams;
    await this.#exclusively(REVIEW_MS.change, (control) => admit(accountsFor(control), this.#acknowledgers));
    await this.#apart((connection) => wakeCommits(connection)).catch(() => {});
  }

  async #holdCommits(): Promise<void> {
    try {
      await this.#commitLock.hold();
    } catch (error) {
      this.#options.log.warn({ error: String(error) }, "the binary log has stopped, and commits may not be held back");
    }
  }

  keepLog(_needs: readonly LogNeed[]): void {}

  async readTail({ from, bytes, offset = 0 }: Omit<TailRange, "withinMs">): Promise<Buffer> {
    const { dataDirectory } = this.#options;
    const { logIndex } = readKept(dataDirectory);
    if (logIndex === null) throw new Error("it is not known where the log of this server lies");
    if (offset === 0) {
      const after = Number(lsnBytes(from));
      const files = await logFiles(logIndex, dataDirectory);
      this.#tail = await LogTail.find(files, after, this.#dialect.walk(dataDirectory), this.#probe.placeBefore(after));
    }
    return (await this.#tail?.read(offset, bytes)) ?? Buffer.alloc(0);
  }

  async takeTail(until: LogPoint, fetch: Tail["fetch"], deadlineMs: number): Promise<EngineOutcome> {
    let taken = 0;
    const { signal } = this.#copying;
    const { position: own } = await this.observe();
    const outcome = await this.#exclusively(deadlineMs, async (control) => {
      taken = await takeTail(endedBy(signal, control), { receiving: this.#dialect.receiving, own, until, fetch });
    });
    return outcome.ok ? { ...outcome, value: String(taken) } : outcome;
  }

  async check(): Promise<EngineCheck[]> {
    const targets = { own: this.#local(), replicator: this.#remote(this.endpoint) };
    return [...(await limitChecks(targets)), ...(await this.#dialect.check(this.#options, targets))];
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#copying.abort();
    this.#listeners.clear();
    this.#watch.close();
    this.#sessionBlock.abandon();
    this.#commitLock.release();
    this.#control.discard();
    // No other agent would start the server's events.
    await this.#afterPromotion;
    this.#probe.close();
    for (const connection of this.#shortConnections) connection.discard();
  }

  async #stop(limits: FenceLimits): Promise<EngineOutcome> {
    const { dataDirectory } = this.#options;
    const { beforeStop } = this.#dialect;
    const { fastMs, deadlineMs } = limits;
    // An orderly stop could end the lock before the commits that wait for it.
    if (this.#probe.acknowledgesAlone) return fenceProcess(dataDirectory, { fastMs: 0, deadlineMs });
    if (beforeStop === null || fastMs === 0 || processSeen(dataDirectory) === null)
      return fenceProcess(dataDirectory, limits);
    this.#probe.isStopping = true;
    const [orderly, deadline] = [new Deadline(fastMs), new Deadline(deadlineMs)];
    try {
      // A server that does not answer is stopped all the same.
      await this.#apart((connection) => beforeStop(connection, fastMs * BEFORE_STOP)).catch(() => {});
      return await fenceProcess(dataDirectory, {
        ...limits,
        fastMs: orderly.remainingMs,
        deadlineMs: deadline.remainingMs,
      });
    } finally {
      this.#probe.isStopping = false;
    }
  }

  async #start(control: Control): Promise<void> {
    this.#probe.isStarting = true;
    try {
      await startServer({ ...control, onExit: () => this.#hint("server-lost") }, this.#dialect.program);
    } finally {
      this.#probe.isStarting = false;
    }
    if (!(await isReadOnly(control)))
      throw new Refusal("writable", "the server runs and accepts writes: fence it first");
    const { upstream } = readKept(this.#options.dataDirectory);
    // The server has started, whether it can follow or not: the coordinator repeats that.
    if (upstream === null) return;
    await this.#loginAt(upstream)
      .then((login) => this.#follow(control, upstream, login))
      .catch((error: unknown) => this.#logFailure(error));
  }

  async #follow(control: Control, upstream: Endpoint, login: Login): Promise<void> {
    await mustBeReadOnly(control, ALREADY_PRIMARY);
    await assertSteerable(control, this.#dialect.engine, upstream);
    await this.#dialect.follow(control, upstream, login);
  }

  /** The login with which to stream from `upstream`: the member's own account, if that is to acknowledge and lets it in. */
  #loginAt(upstream: Endpoint): Promise<Login> {
    const { dataDirectory, replicationUser, applicationName } = this.#options;
    const common = this.#remote(upstream);
    const own = this.#remote(upstream, acknowledgerOf(replicationUser, applicationName));
    return tryLogins(readKept(dataDirectory).awaited === 0 ? [common] : [own, common]);
  }

  /** Changes the login with which the replica streams, when its upstream refuses it, or has begun to count on the replica. */
  async #reviewAccount(upstream: Endpoint, observation: Observation): Promise<void> {
    const { dataDirectory, replicationUser } = this.#options;
    const { login } = this.#probe;
    const isCommon = login?.user === replicationUser;
    const isRefused = login?.isRefused === true;
    const isDue = isRefused || (isCommon && readKept(dataDirectory).awaited > 0);
    // A change waits until all is applied that was received, and no failover may wait for that.
    const isAtRest = this.#tasks.isIdle && observation.latencyMs === 0;
    if (!isDue || !isAtRest || !this.#nextReview.isOver) return;
    this.#reviewPauseMs = Math.min(2 * this.#reviewPauseMs, REVIEW_MS.longestPause);
    this.#nextReview = new Deadline(this.#reviewPauseMs);
    const next = await this.#loginAt(upstream).catch(() => null);
    if (next === null || this.#isClosed) return;
    if (next.user === login?.user && (!isRefused || next.trial === "refused")) return;
    await this.#exclusively(REVIEW_MS.change, async (control) => {
      const { upstream: followed } = readKept(dataDirectory);
      if (followed?.host !== upstream.host || followed.port !== upstream.port) return;
      const newStream = { wait: new Deadline(2 * this.#options.probeTimeoutMs), isStarted: false };
      if (observation.receiver.streaming) this.#newStream = newStream;
      await this.#follow(control, upstream, next);
      newStream.isStarted = true;
    });
  }

  #callOff(): void {
    this.#tasks.callOff();
    this.cancelCopy();
    this.#sessionBlock.abandon();
  }

  #exclusively(deadlineMs: number, work: (control: Control) => Promise<void>): Promise<EngineOutcome> {
    return this.#tasks.run(deadlineMs, (task: Task) =>
      work({
        ...task,
        options: this.#options,
        connection: this.#control,
        own: () => this.#own(),
        apart: (use) => this.#apart(use),
      }).finally(() => (this.#lastTaskEndMs = performance.now())),
    );
  }

  async #apart<T>(use: (connection: ServerConnection) => Promise<T>): Promise<T> {
    const connection = new ServerConnection(this.#local());
    this.#shortConnections.add(connection);
    try {
      return await use(connection);
    } finally {
      connection.discard();
      this.#shortConnections.delete(connection);
    }
  }

  /** The agent's own sessions, which no operation ends. */
  #own(): number[] {
    const ids = [
      this.#probe.session,
      this.#control.id,
      this.#block.id,
      this.#commitLock.session,
      ...[...this.#shortConnections].map(({ id }) => id),
    ];
    return ids.flatMap((id) => id ?? []);
  }

  /** What no client of a new primary waits for. Once the server is fenced, its next life is left alone. */
  async #finishPromotion(isCalledOff: () => boolean): Promise<void> {
    // RESET REPLICA waits for the disk several times, and would hold up the look that reports the promotion.
    const look = this.#probe.observe().catch(() => {});
    try {
      keep(this.#options.dataDirectory, { upstream: null });
      await this.#apart(async (connection) => {
        await Promise.all([connection.connect(), look]);
        if (!isCalledOff() && connection.isUp) await connection.ask("RESET REPLICA ALL", AFTERWARDS_MS);
        if (!isCalledOff()) await this.#dialect.afterPromotion(this.#options, connection, AFTERWARDS_MS);
      });
    } catch (error) {
      this.#options.log.warn(
        { error: String(error) },
        "the promotion was not finished: its former upstream, or its events",
      );
    }
  }

  /** Reports the lost connection at once, and the end of the server's process, which need not be a child, when that follows. */
  async #serverLost(): Promise<void> {
    this.#hint("server-lost");
    const patience = new Deadline(END_PATIENCE_MS);
    while (!patience.isOver && !this.#isClosed && !this.#probe.isConnected) {
      if (processSeen(this.#options.dataDirectory) === null) return this.#hint("server-lost");
      await pause(END_LOOK_MS);
    }
  }

  #hint(hint: EngineHint): void {
    for (const listener of this.#listeners) listener(hint);
  }

  #logFailure(error: unknown): void {
    this.#options.log.warn({ error: String(error) }, "the server has started, and does not follow yet");
  }

  #local(): ConnectionTarget {
    const { user, passwordFile } = this.#options;
    return {
      at: { socketPath: socketPathOf(this.#options) },
      user,
      password: () => passwordOf(passwordFile, user),
      otherPassword: () => literalPasswordOf(passwordFile, user),
      takesKey: this.#dialect.engine === "mysql",
    };
  }

  /** All accounts of replicas have the password and the TLS of the common one. */
  #remote({ host, port }: Endpoint, user = this.#options.replicationUser): ConnectionTarget {
    const { replicationUser, passwordFile } = this.#options;
    return {
      at: { host, port },
      user,
      password: () => passwordOf(passwordFile, replicationUser),
      otherPassword: () => literalPasswordOf(passwordFile, replicationUser),
      tls: () => tlsIn(optionsOf(passwordFile, replicationUser)),
      takesKey: this.#dialect.engine === "mysql",
    };
  }
}

function outcomeOf(error: unknown): EngineOutcome {
  const detail = error instanceof Error ? error.message : String(error);
  if (error instanceof Refusal) return { ok: false, code: error.code, detail };
  if (error instanceof OutOfTime) return { ok: false, code: "not-in-time", detail };
  if (isServerRefusal(error)) return { ok: false, code: "refused-by-server", detail: `${codeOf(error)} ${detail}` };
  return { ok: false, code: "unreachable", detail: `${codeOf(error)} ${detail}`.trim() };
}
