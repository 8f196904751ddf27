/**
 * The lifecycle of a connector process: it takes over the ports, follows the agent's messages, drains after an upgrade,
 * and exits.
 *
 * It outlives a restart or a crash of its agent, but ends when systemd stops the agent's unit, or the agent gets
 * SIGINT. Beside an agent without root it has that agent's account, and so could read the agent's files.
 * Spec: PROC-3, PROC-4
 */
import { flushCompileCache } from "node:module";
import { createServer, type Socket } from "node:net";
import { dropRoot } from "../../os/account.ts";
import { bootNowMs } from "../../os/clocks.ts";
import { Deadline } from "../../os/deadline.ts";
import { makeSystemNameService } from "../../os/name-service.ts";
import { listenOnPrivateSocket } from "../../os/private-socket.ts";
import { pause, until } from "../../os/wait.ts";
import type { ChildLog } from "../../process/child-side.ts";
import { connectorSocketName, dialConnector } from "../../process/connector-sockets.ts";
import { crash } from "../../process/faults.ts";
import { limitMemoryUse } from "../../process/memory.ts";
import { MessageSocket } from "../../process/message-socket.ts";
import { Carrier } from "../carrier/carrier.ts";
import { chunkClock } from "../chunk-clock.ts";
import { Connector } from "../connector.ts";
import { configureKeeping } from "../keep/configure.ts";
import { MYSQL_PROTOCOL } from "../protocol/mysql.ts";
import { POSTGRES_PROTOCOL } from "../protocol/postgres.ts";
import type { AgentLink, AgentSocket } from "./agent-link.ts";
import type { ConnectorFiles, ConnectorStatus, ConnectorStart, ToConnector } from "./messages.ts";
import { choosePorts, sendPorts } from "./ports.ts";
import { Siblings, type SiblingSocket } from "./siblings.ts";

const DIAL_TIMEOUT_MS = 1_000;
const TICK_MS = 250;
const LISTEN_RETRY_MS = 1_000;
const CLOSE_TIMEOUT_MS = 500;
/**
 * How long the connector runs without an agent. It then exits, so that clients try another host. Setup waits equally
 * long for an agent that it restarts.
 */
const AGENT_ABSENCE_TIMEOUT_MS = 30_000;

export class ConnectorService {
  readonly #start: ConnectorStart;
  readonly #agent: AgentLink;
  readonly #log: ChildLog;
  readonly #connector: Connector;
  readonly #siblings: Siblings;
  #files: ConnectorFiles;
  #seq = 0;
  /** Null before the first attempt to listen. */
  #listening: Pick<ConnectorStatus, "ports" | "listenError"> | null = null;
  #drainTimeout: Deadline | null = null;
  #lastStatus = "";
  #isExiting = false;

  constructor(start: ConnectorStart, agent: AgentLink, log: ChildLog) {
    const { keys, dataservice } = start;
    [this.#start, this.#agent, this.#log, this.#files] = [start, agent, log, start.files];
    const keeping = configureKeeping(keys, log, () => this.#files, agent.refreshKey);
    this.#connector = new Connector({
      dataservice,
      listenHost: keys.host,
      listenPort: keys.port,
      readOnlyPort: keys.read_only_port,
      readOnlyFallback: keys.read_only_fallback,
      readOnlySticky: keys.read_only_sticky,
      holdTimeoutMs: keys.hold_timeout_ms,
      acceptProxy: keys.accept_proxy,
      sendProxy: keys.send_proxy,
      carriers: Array.from({ length: keys.carrier_threads }, () => new Carrier(log)),
      keeping,
      dialTimeoutMs: DIAL_TIMEOUT_MS,
      protocol: keys.protocol === "mysql" ? MYSQL_PROTOCOL : POSTGRES_PROTOCOL,
      lookup: makeSystemNameService(log).lookup,
      now: chunkClock(bootNowMs),
      onProblem: () => agent.send({ kind: "trouble" }),
      // Deferred until all routes of the reply have taken effect.
      onHeld: () => queueMicrotask(() => this.#sendStatus(true)),
      inspectSession: agent.inspectSession,
      log,
    });
    this.#siblings = new Siblings(keeping?.protocol.ids, this.#connector.cancels, (timeoutMs) =>
      this.#drain(timeoutMs),
    );
    agent.onMessage = (message) => this.#handleMessage(message);
  }

  /**
   * Takes over the ports from the previous connector or from systemd, and starts serving. Clients that connect during
   * the handover wait in the backlog of the sockets that both processes share.
   */
  async open(receiving: Promise<Socket[]>): Promise<void> {
    const { keys, stateDirectory, siblings, systemdSockets: fromSystemd } = this.#start;
    const server = createServer((socket) => this.#acceptControlConnection(socket)).on("error", ({ message }) =>
      this.#log.error({ error: message }, "the next agent may not find this connector"),
    );
    listenOnPrivateSocket(server, stateDirectory, connectorSocketName(process.pid));
    // Exit if the agent that started this process has gone. The next agent may have missed the socket that was just
    // created, and would start a second connector.
    if (!(await this.#agent.isAlive())) process.exit(0);
    const wanted = { host: keys.host, ports: [keys.port, keys.read_only_port] };
    const passed = choosePorts({ fromSystemd, received: await receiving }, wanted, this.#log);
    for (const pid of siblings) {
      const socket = await dialConnector(stateDirectory, pid);
      const sibling: SiblingSocket | null = socket && new MessageSocket(socket);
      sibling?.send({ kind: "sibling" });
      if (sibling) this.#siblings.add(sibling);
    }
    flushCompileCache();
    await this.#siblings.drain(keys.drain_timeout_ms);
    const listen = () => this.#drainTimeout !== null || this.#listen(passed);
    const isListening = await listen();
    const obstacle = dropRoot();
    if (obstacle !== null) this.#log.warn({ obstacle }, "the connector runs as root");
    this.#sendStatus();
    limitMemoryUse("connector");
    setInterval(() => this.#tick(), TICK_MS);
    for (const name of ["SIGTERM", "SIGINT"]) process.on(name, () => void this.#exit(`it got ${name}`));
    if (!isListening) await until({ everyMs: LISTEN_RETRY_MS }, listen);
  }

  async #listen(passed: Map<number, Socket>): Promise<boolean> {
    const { keys } = this.#start;
    try {
      this.#listening = { ports: await this.#connector.start(passed), listenError: null };
      return true;
    } catch (error) {
      const { code, port } = error as NodeJS.ErrnoException & { port?: number };
      const key = port !== undefined && port === keys.read_only_port ? "read_only_port" : "port";
      // Only the first attempt is made as root, so binding a privileged port after that needs a restart.
      const remedy = code === "EACCES" && this.#listening ? "free it, and restart the agent" : "choose a free port";
      this.#listening = {
        ports: null,
        listenError: `connector.${key} = ${keys[key]}: cannot listen (${code}): ${remedy}`,
      };
      return false;
    }
  }

  #acceptControlConnection(socket: Socket): void {
    const messages: AgentSocket = new MessageSocket(socket);
    messages.onMessage = (greeting) => {
      if (greeting.kind === "agent") {
        this.#agent.attach(messages);
        [this.#seq, this.#lastStatus] = [0, ""];
        this.#sendStatus();
      } else if (greeting.kind === "sibling") this.#siblings.add(messages as unknown as SiblingSocket);
      else if (greeting.kind === "pass-ports" && greeting.host === this.#start.keys.host)
        sendPorts(socket, this.#connector.descriptors, this.#log);
      else socket.destroy();
    };
  }

  #handleMessage(message: ToConnector): void {
    try {
      // After a configuration change, an old process keeps using files that the new configuration no longer names.
      if (message.kind === "files")
        this.#files = { ...(message.build !== this.#start.build && this.#files), ...message.files };
      if (message.kind === "stop") void this.#exit("its agent was stopped");
      if (message.kind === "orders") {
        this.#connector.isWatched = message.isWatched;
        this.#connector.applyOrders(message.orders);
      }
      if (message.kind === "routes") {
        this.#connector.setRoutes(message.routes, message.sentBootMs);
        this.#seq = message.seq;
        this.#sendStatus();
      }
    } catch (error) {
      // A connector that cannot apply the agent's messages must not keep forwarding.
      crash(error);
    }
  }

  /**
   * Stops accepting clients, because a new connector has started. This process exits when its last session ends or
   * after `timeoutMs`, which comes from the new connector's configuration.
   */
  #drain(timeoutMs: number): void {
    if (this.#drainTimeout) return;
    this.#drainTimeout = new Deadline(timeoutMs);
    this.#connector.stopAccepting();
    const { pid, active: sessions } = this.#connector.report();
    this.#log.info(
      { pid, sessions, timeoutMs },
      "a new connector has started: the old one serves its sessions to their end",
    );
    this.#sendStatus();
  }

  #tick(): void {
    const timeoutMs = Math.max(AGENT_ABSENCE_TIMEOUT_MS, this.#start.keys.hold_timeout_ms);
    if ((this.#agent.absentMs ?? 0) > timeoutMs) void this.#exit("no agent runs");
    if (this.#drainTimeout && !this.#connector.hasClients) void this.#exit("its last session has ended");
    if (this.#drainTimeout?.isExpired) void this.#exit("drain_timeout_ms is over");
    this.#siblings.shareSessions();
    this.#sendStatus();
  }

  #sendStatus(hasNews = false): void {
    if (!this.#listening) return;
    const totals = this.#connector.moveTotals;
    const status: ConnectorStatus = {
      build: this.#start.build,
      seq: this.#seq,
      isDraining: this.#drainTimeout !== null,
      ...this.#listening,
      report: this.#connector.report(),
      moveTotals: totals && { moved: totals.moved, cut: totals.cut },
    };
    // The agent uses `seq` only to verify that an `on-hold` status reflects its latest routes. In any other state, a
    // new `seq` alone is no reason to send a status.
    const text = JSON.stringify(status.report.state === "on-hold" ? status : { ...status, seq: 0 });
    if (hasNews || text !== this.#lastStatus) this.#agent.send({ kind: "status", status, hasNews });
    this.#lastStatus = text;
  }

  async #exit(why: string): Promise<void> {
    if (this.#isExiting) return;
    this.#isExiting = true;
    const { pid, active: sessionsCut } = this.#connector.report();
    this.#log[sessionsCut > 0 ? "warn" : "info"]({ pid, sessionsCut }, `a connector exits: ${why}`);
    if (this.#drainTimeout) this.#agent.send({ kind: "drained" });
    await Promise.race([this.#connector.close(), pause(CLOSE_TIMEOUT_MS)]).finally(() => process.exit(0));
  }
}
