/**
 * The agent's side of its connector. It connects to ("adopts") the connector processes that an earlier agent left
 * running. It starts a new process if none has the current build id, a hash of program and configuration. Every route
 * is sent to all processes. Spec: PROC-3, PROC-4
 */
import type { Logger } from "pino";
import type { ConnectorOrders, ConnectorReport, Route } from "#shared/domain/messages.ts";
import type {
  ConnectorFiles,
  ConnectorStatus,
  FromConnector,
  ConnectorStart,
  ToConnector,
} from "../../connector/process/messages.ts";
import type { InspectSession } from "../../engine/session-state.ts";
import { bootNowMs } from "../../os/clocks.ts";
import { Deadline } from "../../os/deadline.ts";
import { runsReplacedCode } from "../../os/replaced-code.ts";
import { until } from "../../os/wait.ts";
import { listConnectorPids, dialConnector } from "../../process/connector-sockets.ts";
import { Child, type ChildHandle, HUNG_MS, ProcessHealth } from "../child.ts";
import { zSessionQuestion } from "../peer/session.ts";
import { OriginWatch } from "./origin.ts";
import { hostReport, NO_TOTALS, sumTotals, computeCorrection, zConnectorStatus } from "./report.ts";
import { spawnConnector } from "./spawn.ts";
import type { KnownKeys } from "../../engine/known-keys.ts";

const TICK_MS = 1_000;
const POLL_EVERY_MS = 5;
/** Anybody who reaches a connector can send cancels, which must not use up the connections of the primary's agent. */
const MAX_OPEN_QUESTIONS = 8;

export interface ConnectorLinkOptions extends Pick<
  ConnectorStart,
  "build" | "dataservice" | "keys" | "stateDirectory"
> {
  files: () => ConnectorFiles;
  /** Called when the connector needs routes, or has something to report. */
  pollSoon: () => void;
  pollOnTrouble: () => void;
  /** Called when a switch is waiting for the connector's report. */
  pollWithNews: () => void;
  inspectSession: InspectSession;
  serverKeys: Pick<KnownKeys, "all" | "refresh">;
  onSpawn: (pid: number) => void;
  log: Logger;
}

interface ConnectorProcess {
  child: Child<FromConnector, ToConnector>;
  status: ConnectorStatus | null;
  openedSeq: number;
  /** Null if an earlier agent started the process. */
  spawnedBootMs: number | null;
  /**
   * Whether one of the process's libraries had been updated when this agent started. Later updates wait for an agent
   * restart, because replacing the connector can cut old sessions.
   */
  isOutdated: boolean;
  files: ConnectorFiles | null;
  isDrained: boolean;
}

export class ConnectorLink {
  readonly health = new ProcessHealth("connector");
  readonly #options: ConnectorLinkOptions;
  readonly #timer: NodeJS.Timeout;
  readonly #origin = new OriginWatch();
  #processes: ConnectorProcess[] = [];
  #exited = NO_TOTALS;
  #orders: ToConnector | null = null;
  #seq = 0;
  #openQuestions = 0;
  #restartDelay = new Deadline(0);
  #isStarting = false;
  #isClosed = false;

  constructor(options: ConnectorLinkOptions) {
    this.#options = options;
    this.#timer = setInterval(() => this.#tick(), TICK_MS);
    void this.#ensureRunning();
  }

  /** The status of the process with this agent's build. Null until it has tried to listen. */
  get status(): ConnectorStatus | null {
    return this.#processes.find((connector) => this.#isCurrent(connector))?.status ?? null;
  }

  get moveTotals(): ConnectorStatus["moveTotals"] {
    return sumTotals([this.#exited, ...this.#processes.flatMap(({ status }) => status ?? [])]).moveTotals;
  }

  report(): ConnectorReport {
    const views = this.#processes.map(({ status, openedSeq, child }) => ({
      status,
      openedSeq,
      isSilent: child.isSilent,
    }));
    const report = hostReport(views, this.#exited);
    const origin = this.#origin.record(report);
    const isCounted = views.length > 0 && views.every(({ status }) => status !== null);
    // With `send_proxy` a server sees the clients' addresses, or the sessions of a pooler.
    return isCounted && this.#options.keys.send_proxy === false ? { ...report, origin } : report;
  }

  untilStarted(timeoutMs: number): Promise<ConnectorStatus | undefined> {
    return until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(timeoutMs) }, () => this.status);
  }

  applyOrders(orders: ConnectorOrders, isWatched: boolean): void {
    this.#orders = { kind: "orders", orders, isWatched };
    for (const { child } of this.#processes) child.send(this.#orders);
  }

  setRoutes(routes: readonly Route[], sentBootMs: number): void {
    this.sendFiles();
    const seq = ++this.#seq;
    const opens = routes.some((route) => route.service === "read-write" && route.target !== null && !route.hold);
    for (const connector of this.#processes) {
      // A process gets no routes from a poll that was sent before it was spawned. They may be outdated, and a new
      // process could not tell.
      if (sentBootMs < (connector.spawnedBootMs ?? 0)) continue;
      if (opens) connector.openedSeq = seq;
      connector.child.send({ kind: "routes", seq, routes, sentBootMs });
    }
  }

  sendFiles(): void {
    const files = this.#options.files();
    for (const connector of this.#processes) {
      if (connector.files !== files) connector.child.send({ kind: "files", build: this.#options.build, files });
      connector.files = files;
    }
  }

  /** Ends all processes, and their sessions. */
  async stop(timeoutMs: number): Promise<void> {
    this.#isClosed = true;
    for (const { child } of this.#processes) child.send({ kind: "stop" });
    await until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(timeoutMs) }, () => this.#processes.length === 0);
    for (const { child } of this.#processes) child.kill("does not exit");
    this.close();
  }

  /** Disconnects, and leaves the processes running for the next agent. */
  close(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
    for (const { child } of this.#processes) child.disconnect();
  }

  /**
   * Whether the process has this agent's build, and need not be replaced. A process from an earlier agent is also
   * replaced if it failed to open a port, because only a new process can open the port as root.
   */
  #isCurrent({ status, spawnedBootMs, isOutdated }: ConnectorProcess): boolean {
    if (status?.build !== this.#options.build || status.isDraining || isOutdated) return false;
    return spawnedBootMs !== null || status.ports !== null;
  }

  #tick(): void {
    for (const { child } of this.#processes) if (child.silentMs >= HUNG_MS) child.kill("does not answer");
    this.sendFiles();
    void this.#ensureRunning();
  }

  #needsProcess(): boolean {
    return (
      !this.#isClosed && this.#processes.every((connector) => connector.status !== null && !this.#isCurrent(connector))
    );
  }

  async #ensureRunning(): Promise<void> {
    if (this.#isStarting || !this.#needsProcess() || !this.#restartDelay.isExpired) return;
    this.#isStarting = true;
    try {
      await this.#adoptRunning();
      if (this.#needsProcess()) await this.#spawn();
    } catch (error) {
      this.#options.log.error({ error: String(error) }, "the connector could not be started");
      this.#restartDelay = new Deadline(this.health.recordExit());
    } finally {
      this.#isStarting = false;
    }
  }

  async #adoptRunning(): Promise<void> {
    const { stateDirectory } = this.#options;
    for (const pid of listConnectorPids(stateDirectory)) {
      if (this.#processes.some(({ child }) => child.pid === pid)) continue;
      const socket = await dialConnector(stateDirectory, pid);
      if (socket) this.#add({ pid, socket }, { kind: "agent" });
    }
  }

  async #spawn(): Promise<void> {
    const { build, dataservice, keys, stateDirectory, files, onSpawn, log } = this.#options;
    const siblings = this.#processes.map(({ child }) => child.pid);
    const predecessor = this.#processes.find(({ status }) => status?.isDraining === false)?.child.pid;
    const { systemdSockets, ...connected } = await spawnConnector(
      { stateDirectory, host: keys.host, predecessor },
      log,
    );
    if (this.#isClosed) return void connected.socket.destroy();
    this.#add(connected, {
      kind: "start",
      build,
      dataservice,
      keys,
      stateDirectory,
      files: files(),
      siblings,
      systemdSockets,
    });
    onSpawn(connected.pid);
  }

  #add(connected: ChildHandle, first: ToConnector): void {
    const { log, pollSoon } = this.#options;
    const child = new Child<FromConnector, ToConnector>(connected, {
      health: this.health,
      log,
      onMessage: (message) => this.#receive(added, message),
      onClose: () => this.#remove(added),
    });
    const spawnedBootMs = first.kind === "start" ? bootNowMs() : null;
    const added: ConnectorProcess = {
      child,
      status: null,
      openedSeq: 0,
      spawnedBootMs,
      isOutdated: first.kind === "agent" && runsReplacedCode(connected.pid),
      files: null,
      isDrained: false,
    };
    this.#processes.push(added);
    child.send(first);
    if (this.#orders) child.send(this.#orders);
    pollSoon();
  }

  #receive(from: ConnectorProcess, message: FromConnector): void {
    const { pollSoon, pollOnTrouble, pollWithNews, log } = this.#options;
    if (message.kind === "trouble") pollOnTrouble();
    if (message.kind === "drained") from.isDrained = true;
    if (message.kind === "session") void this.#answer(from, message);
    if (message.kind === "key") void this.#refreshKey(from, message);
    if (message.kind !== "status") return;
    const [before, status] = [from.status, zConnectorStatus.parse(message.status)];
    const { ports, listenError: complaint } = (from.status = status);
    // Subtract what this process counted under earlier agents. The totals restart at 0 with each agent, which cannot
    // know the counters of processes that exited before it started.
    if (!before && from.spawnedBootMs === null) this.#exited = sumTotals([this.#exited, computeCorrection(status, -1)]);
    if (complaint !== before?.listenError && this.#isCurrent(from)) {
      this.health.isMissingPort = complaint !== null;
      if (complaint === null) log.info({ pid: from.child.pid, ...ports }, "the connector listens");
      else log.error({ complaint }, "the connector tries again to listen");
    }
    if (message.hasNews) pollWithNews();
    else if (!before || (before.report.state === "offline") !== (status.report.state === "offline")) pollSoon();
    void this.#ensureRunning();
  }

  async #answer(
    { child }: ConnectorProcess,
    { id, member, question }: Extract<FromConnector, { kind: "session" }>,
  ): Promise<void> {
    const { data } = zSessionQuestion.safeParse(question);
    const mayAsk = ++this.#openQuestions <= MAX_OPEN_QUESTIONS && data;
    const state = mayAsk ? await this.#options.inspectSession(member, data).catch(() => undefined) : undefined;
    this.#openQuestions -= 1;
    child.send({ kind: "session", id, state });
  }

  async #refreshKey({ child }: ConnectorProcess, { id, member }: { id: number; member: string }): Promise<void> {
    await this.#options.serverKeys.refresh(member).catch(() => {});
    this.sendFiles();
    child.send({ kind: "session", id });
  }

  #remove(gone: ConnectorProcess): void {
    this.#processes = this.#processes.filter((connector) => connector !== gone);
    if (gone.status) this.#exited = sumTotals([this.#exited, computeCorrection(gone.status, 1)]);
    if (this.#isClosed || gone.isDrained) return;
    // An exit is not counted if the process is from an earlier agent and never sent a status. It was already exiting:
    // either that has been counted, or it exited because there was no agent.
    if (gone.status || gone.spawnedBootMs !== null) {
      const lost = { pid: gone.child.pid, sessionsCut: gone.status?.report.active ?? 0 };
      this.#options.log.error(lost, "a connector has exited unexpectedly");
      this.#restartDelay = new Deadline(this.health.recordExit());
    }
    setTimeout(() => void this.#ensureRunning(), this.#restartDelay.remainingMs + POLL_EVERY_MS);
  }
}
