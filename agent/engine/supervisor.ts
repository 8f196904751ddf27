/**
 * Implements `Engine` on top of a driver. It queues and cancels tasks, runs background work, emits hints, and turns
 * errors into outcomes.
 */
import type {
  Endpoint,
  LogNeed,
  LogPoint,
  SwitchStopOptions,
  SyncSet,
  Transaction,
  TransactionOrder,
} from "#shared/domain/messages.ts";
import { buildTransactionsReport } from "#shared/domain/transactions.ts";
import type { Logger } from "pino";
import { Deadline, OutOfTime } from "../os/deadline.ts";
import { ConfigKeeper } from "./config/keeper.ts";
import type { BackgroundWork, CopyTask, Driver, Supervision, TakeTailOptions, TaskContext } from "./driver.ts";
import {
  alwaysAllow,
  problemReport,
  UNWATCHED_COPY,
  type BlockTask,
  type CopyOptions,
  type Engine,
  type PromotionDetails,
  type EngineHint,
  type EngineOutcome,
  type MayOpen,
  type Observation,
  type ObserveOptions,
  type TailRange,
  type ClusterContext,
} from "./engine.ts";
import { prepareSwitch } from "./prepare-switch.ts";
import { assertNotCancelled, Refusal } from "./refusal.ts";
import { until } from "../os/wait.ts";
import type { RawProfile } from "./raw-profile.ts";
import { countingAllTime } from "../os/awake-clock.ts";
import type { EngineCheck } from "./requirements.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/** How long, and how often, the agent checks for the exit of a server whose connection was lost. */
const EXIT_TIMEOUT_MS = 10_000;
const EXIT_POLL_MS = 5;

/** Warnings are rate-limited, because failing background work may fail again after every probe. */
const WARN_EVERY_MS = 60_000;

/**
 * The failure codes that a copy reports as they are. Any other failure means that nothing was changed, and is reported
 * as `called-off`.
 */
const COPY_FAILURES = new Set([
  "rebuild-not-allowed",
  "rewind-not-possible",
  "rewind-failed",
  "clone-failed",
  "clone-stuck",
  "log-not-kept",
  "called-off",
]);

type Work = (task: TaskContext) => Promise<EngineOutcome | void>;

export class Supervisor implements Engine, Supervision {
  readonly config: ConfigKeeper;
  readonly #driver: Driver;
  readonly #log: Logger;
  /** For each warning about failed background work (its `risk`), the time until which it is not logged again. */
  readonly #mutedUntil = new Map<string, Deadline>();
  readonly #listeners = new Set<(hint: EngineHint) => void>();
  /** The tasks that `cancelCopy` would abort. */
  readonly #copies = new Set<AbortController>();
  #fence = new AbortController();
  #preparation = new AbortController();
  /** The transactions that the latest switch has terminated. */
  #terminated: Transaction[] = [];
  #lastTask: Promise<unknown> = Promise.resolve();
  /** The number of running and queued tasks, including fences and waits for old processes. */
  #tasks = 0;
  #fences = 0;
  #syncRequests = 0;
  #isAwaitingExit = false;
  /** What the server logged when it exited during its last start. Null once it has run again. */
  #startError: string | null = null;
  isClosed = false;
  lastTaskEndMs = 0;

  constructor(log: Logger, makeDriver: (supervisor: Supervision) => Driver) {
    this.#log = log;
    this.#driver = makeDriver(this);
    this.config = new ConfigKeeper(this.#driver.configurer, this);
  }

  get endpoint(): Endpoint {
    return this.#driver.endpoint;
  }

  get sessions(): Engine["sessions"] {
    return this.#driver.sessions;
  }

  get isIdle(): boolean {
    return this.#tasks === 0 && !this.isClosed;
  }

  get isFencing(): boolean {
    return this.#fences > 0;
  }

  get nextFence(): AbortSignal {
    return this.#fence.signal;
  }

  observe(options?: ObserveOptions): Promise<Observation> {
    if (this.#driver.isConnected) this.config.watch(options?.getDesired);
    return this.#driver.conditions.observe(() => this.#probe(options), options?.getDesired);
  }

  onHint(listener: (hint: EngineHint) => void): void {
    this.#listeners.add(listener);
  }

  start(deadlineMs: number): Promise<EngineOutcome> {
    return this.run(deadlineMs, (task) => this.#startServer("start", task));
  }

  restart(deadlineMs: number): Promise<EngineOutcome> {
    return this.run(deadlineMs, (task) => this.#startServer("restart", task));
  }

  adopt(deadlineMs: number): Promise<EngineOutcome> {
    return this.run(deadlineMs, (task) => this.#driver.adopt(task));
  }

  promote(
    timeline: number,
    deadlineMs: number,
    mayOpen: MayOpen = alwaysAllow,
    details: PromotionDetails = {},
  ): Promise<EngineOutcome> {
    this.config.cancel();
    return this.run(deadlineMs, (task) => this.#driver.promote({ ...task, ...details }, timeline, mayOpen));
  }

  follow(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return this.#cancellable((signal) => this.run(deadlineMs, (task) => this.#driver.follow(task, upstream), signal));
  }

  freeze(deadlineMs: number): Promise<EngineOutcome> {
    this.config.cancel();
    return this.run(deadlineMs, (task) => this.#driver.freeze(task));
  }

  fence(limits: Parameters<Engine["fence"]>[0], mayDemote = false): Promise<EngineOutcome> {
    this.#fences += 1;
    return this.#preempt(() =>
      countingAllTime(() => this.#driver.fence(limits, mayDemote)).finally(() => (this.#fences -= 1)),
    );
  }

  awaitOldProcesses(deadlineMs: number): Promise<EngineOutcome> {
    return this.#preempt(() => this.#driver.awaitOldProcesses(new Deadline(deadlineMs)));
  }

  async prepareStop(
    deadlineMs: number,
    order?: TransactionOrder,
    stop: SwitchStopOptions = {},
  ): Promise<EngineOutcome> {
    this.#preparation.abort();
    this.#preparation = new AbortController();
    const signal = AbortSignal.any([this.nextFence, this.#preparation.signal]);
    const task = { deadline: new Deadline(deadlineMs), signal };
    if (order?.kind === "terminate") this.#terminated = [];
    const terminated = this.#terminated;
    const outcome = await this.#toOutcome(() => prepareSwitch(this.#driver, task, { order, terminated, stop }));
    return order?.kind === "terminate" ? { ...outcome, ...buildTransactionsReport(terminated) } : outcome;
  }

  blockSessions(task: BlockTask): Promise<EngineOutcome> {
    return this.#toOutcome(() => this.#driver.blockSessions(task));
  }

  /** The switch is being undone, so its wait for transactions is cancelled too. */
  unblockSessions(deadlineMs: number): Promise<EngineOutcome> {
    this.#preparation.abort();
    return this.#toOutcome(() => this.#driver.unblockSessions(deadlineMs));
  }

  probeUpstream(upstream: Endpoint, deadlineMs: number): Promise<EngineOutcome> {
    return this.#toOutcome(() => this.#driver.probeUpstream(upstream, deadlineMs));
  }

  tryLogin(...args: Parameters<Engine["tryLogin"]>): ReturnType<Engine["tryLogin"]> {
    return this.#driver.tryLogin(...args).catch(() => ({ isReached: false }));
  }

  sync(set: SyncSet, deadlineMs: number): Promise<EngineOutcome> {
    const request = (this.#syncRequests += 1);
    const signal = this.nextFence;
    const isSuperseded = () => this.#syncRequests !== request || signal.aborted;
    return this.#toOutcome(() => this.#driver.sync({ deadline: new Deadline(deadlineMs), signal, isSuperseded }, set));
  }

  async rebuild(
    upstream: Endpoint,
    fork: LogPoint,
    deadlineMs: number,
    options = UNWATCHED_COPY,
  ): Promise<EngineOutcome> {
    const { position: end } = await this.observe();
    return this.#copy(deadlineMs, { upstream, ...options }, (task) => this.#driver.rebuild(task, { fork, end }));
  }

  async provision(upstream: Endpoint, deadlineMs: number, options = UNWATCHED_COPY): Promise<EngineOutcome> {
    const copy = { upstream, ...options, isDiscarding: options.inPlace !== undefined };
    const outcome = await this.#copy(deadlineMs, copy, (task) => this.#driver.provision(task));
    return !outcome.ok && outcome.code === "rebuild-not-allowed" ? { ...outcome, code: "clone-failed" } : outcome;
  }

  takeTail(end: LogPoint, fetch: TakeTailOptions["fetch"], deadlineMs: number): Promise<EngineOutcome> {
    return this.#cancellable(async (signal) => {
      const { position: own } = await this.observe();
      const take: Work = async (task) => ({
        ok: true,
        value: String(await this.#driver.takeTail(task, { own, until: end, fetch })),
      });
      return this.run(deadlineMs, take, signal);
    });
  }

  cancelCopy(): void {
    for (const copy of this.#copies) copy.abort();
  }

  keepLog(needs: readonly LogNeed[]): void {
    this.#driver.keepLog(needs);
  }

  expectDegrade(afterMs: number | null): void {
    this.#driver.expectDegrade(afterMs);
  }

  readTail(range: Omit<TailRange, "withinMs">): Promise<Buffer> {
    return this.#driver.readTail(range);
  }

  readProfile(deadlineMs: number): Promise<RawProfile> {
    return this.#driver.readProfile(deadlineMs);
  }

  check(among?: Promise<ClusterContext | null>): Promise<EngineCheck[]> {
    return this.#driver.check(among);
  }

  close(): Promise<void> {
    this.isClosed = true;
    this.cancelCopy();
    this.#preparation.abort();
    this.#listeners.clear();
    this.config.cancel();
    return this.#driver.close();
  }

  run(deadlineMs: number, work: Work, signal = this.nextFence): Promise<EngineOutcome> {
    const task = { deadline: new Deadline(deadlineMs), signal };
    const previous = this.#lastTask;
    const outcome = this.#runCounted(async () => {
      await previous;
      if (task.deadline.isExpired) throw new Refusal("busy", "timed out while waiting for the previous task");
      assertNotCancelled(task);
      return work(task);
    });
    this.#lastTask = outcome;
    return outcome;
  }

  hint(hint: EngineHint): void {
    for (const listener of this.#listeners) listener(hint);
  }

  connectionLost(): void {
    // A fence ends the connection on purpose, and needs no hint: the fence's completion is reported anyway.
    if (this.isFencing) return;
    this.hint("server-lost");
    if (this.#isAwaitingExit) return;
    this.#isAwaitingExit = true;
    // Waiting for the exit only makes the next probe come sooner, so a failure is ignored. If the server's processes
    // cannot be inspected, that probe reports it.
    void this.#toOutcome(() => this.#waitForExit()).finally(() => (this.#isAwaitingExit = false));
  }

  async #probe(options?: ObserveOptions): Promise<Observation> {
    const fence = this.nextFence;
    const observation = await this.#driver.observe(options);
    if (this.isClosed) return observation;
    const mayRestart = options?.mayRestart === true && !fence.aborted;
    for (const work of this.#driver.backgroundWork(observation, { ...options, mayRestart }))
      void this.#inBackground(work);
    return this.#addOwnProblems(this.#addClients(observation, options));
  }

  #addClients(observation: Observation, options?: ObserveOptions): Observation {
    const clients = options?.getDesired?.()?.role === "primary" ? this.#driver.clients.groups : [];
    return clients.length === 0 ? observation : { ...observation, health: { ...observation.health, clients } };
  }

  /**
   * Adds the problems `start-failed` and `config-overridden`. Only the start task sees why a server exits, so the
   * reason is remembered, and reported for as long as the server is down.
   */
  #addOwnProblems(observation: Observation): Observation {
    const { report, health } = observation;
    if (report.state === "running") this.#startError = null;
    const { overridden } = this.config;
    const troubles = [...health.troubles];
    if (this.#startError !== null) troubles.push(problemReport("start-failed", this.#startError));
    if (overridden.length > 0) troubles.push(problemReport("config-overridden", overridden.join(", "), overridden));
    return { ...observation, health: { ...health, troubles: troubles.slice(0, MAX_HEALTH_REPORT.count) } };
  }

  async #inBackground({ start, risk }: BackgroundWork): Promise<void> {
    try {
      await start();
    } catch (error) {
      if (this.#mutedUntil.get(risk)?.isExpired === false) return;
      this.#mutedUntil.set(risk, new Deadline(WARN_EVERY_MS));
      this.#log.warn({ error: String(error) }, risk);
    }
  }

  async #startServer(kind: "start" | "restart", task: TaskContext): Promise<void> {
    const start = () => this.#driver[kind](task);
    try {
      await this.config.wrapStart(kind, start, () => {
        assertNotCancelled(task);
        task.deadline.restart();
        return this.#driver.start(task);
      });
    } catch (error) {
      if (error instanceof Refusal && error.code === "exited") this.#startError = error.message;
      throw error;
    }
  }

  async #waitForExit(): Promise<void> {
    const hasExited = this.#driver.watchProcess();
    if (hasExited === null) return;
    const deadline = new Deadline(EXIT_TIMEOUT_MS);
    const asLongAs = () => !deadline.isExpired && !this.isClosed && !this.#driver.isConnected;
    if (asLongAs() && (await until({ everyMs: EXIT_POLL_MS, asLongAs }, hasExited))) this.hint("server-lost");
  }

  /**
   * Runs `work` without waiting for other tasks. Running tasks stop before their next step, and queued ones never
   * start. Spec: OPEN-7
   */
  #preempt(work: () => Promise<EngineOutcome>): Promise<EngineOutcome> {
    this.#fence.abort();
    this.#fence = new AbortController();
    return this.#runCounted(work);
  }

  /**
   * Runs a rebuild or a provisioning as a task. `cancelCopy` can stop it until `mayReplace` has allowed replacing the
   * data directory. After that, only a fence can.
   */
  async #copy(
    deadlineMs: number,
    copy: CopyOptions & { upstream: Endpoint; isDiscarding?: boolean },
    work: (task: CopyTask) => Promise<string>,
  ): Promise<EngineOutcome> {
    const outcome = await this.#cancellable((signal, commit) => {
      const mayReplace = async () => {
        const permission = await copy.mayReplace();
        if (!permission.ok) return permission;
        assertNotCancelled({ signal });
        // A copy that follows the deletion of the old data may be long, and can still be cancelled.
        if (!copy.isDiscarding) commit();
        return permission;
      };
      return this.run(
        deadlineMs,
        async (task) => ({ ok: true, detail: await work({ ...task, ...copy, mayReplace }) }),
        signal,
      );
    });
    if (outcome.ok || COPY_FAILURES.has(outcome.code)) return outcome;
    return { ok: false, code: "called-off", detail: `${outcome.code} ${outcome.detail}` };
  }

  /** `cancelCopy` aborts the signal until `work` has settled or called `commit`. */
  #cancellable(work: (signal: AbortSignal, commit: () => void) => Promise<EngineOutcome>): Promise<EngineOutcome> {
    const copy = new AbortController();
    const commit = () => void this.#copies.delete(copy);
    this.#copies.add(copy);
    return work(AbortSignal.any([this.nextFence, copy.signal]), commit).finally(commit);
  }

  async #runCounted(work: () => Promise<EngineOutcome | void>): Promise<EngineOutcome> {
    this.#tasks += 1;
    const outcome = await this.#toOutcome(work);
    this.#tasks -= 1;
    this.lastTaskEndMs = performance.now();
    return outcome;
  }

  async #toOutcome(work: () => Promise<EngineOutcome | void>): Promise<EngineOutcome> {
    try {
      return (await work()) ?? { ok: true };
    } catch (error) {
      const detail = error instanceof Error ? error.message : String(error);
      if (error instanceof Refusal) return { ok: false, code: error.code, detail };
      if (error instanceof OutOfTime) return { ok: false, code: "not-in-time", detail };
      const { code, isFromServer } = this.#driver.classify(error);
      return {
        ok: false,
        code: isFromServer ? "refused-by-server" : "unreachable",
        detail: `${code} ${detail}`.trim(),
      };
    }
  }
}
