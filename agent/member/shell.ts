/**
 * Runs the agent's shell on a real host, by connecting it to the clocks, timers, disk, server, coordinator and peers.
 * `shared/core/shell/` decides in which order they are used, and the simulator runs that same code.
 */
import type { OnPollEnd } from "#shared/core/shell/ports.ts";
import { type RoutePorts, Routes } from "#shared/core/shell/routes.ts";
import type { ConnectorOrders, ConnectorReport, Poll, Reply } from "#shared/domain/messages.ts";
import type { MemberLogEvent, MemberState, MemberStep, Task } from "#shared/core/member/state.ts";
import { nextDeadlineMs, step } from "#shared/core/member/step.ts";
import type { ConfigPort } from "#shared/core/shell/config.ts";
import { AgentShell } from "#shared/core/shell/shell.ts";
import type { BackupHost } from "./backup/host.ts";
import { readClocks } from "../os/clocks.ts";
import type { OnLate } from "./coordinator/client.ts";
import type { FirewallPort } from "./firewall/lease-firewall.ts";
import { runEngineTask, type TaskDeps, type RebuildSettings } from "../engine/run-task.ts";
import type { Engine, EngineOutcome } from "../engine/engine.ts";
import type { ConfigDriver } from "../engine/config-driver.ts";
import { tryServer } from "../engine/reach.ts";
import { computeDesiredState } from "../engine/conditions.ts";
import type { RoleHook } from "./hooks.ts";
import type { JobRunner } from "./jobs/runner.ts";
import type { PeerPort } from "./peer/port.ts";
import type { ServiceLink } from "./service/link.ts";
import { StateFileError } from "./state/state-file.ts";
import { ProfileWatch } from "./profile.ts";
import type { ManagerWatch } from "./watch/other-manager.ts";
import { isErrorResponse, type PollOutcome } from "./coordinator/failures.ts";
import { contain, crash } from "../process/faults.ts";

const NO_SERVER: EngineOutcome = { ok: false, code: "no-server", detail: "this host carries no server" };
const NO_FIREWALL: EngineOutcome = { ok: false, code: "no-door", detail: "this host has no lease firewall" };

/** What this host provides to the shell. `engine` is null on a host that has only a connector. */
export interface HostPorts {
  engine: Engine | null;
  rebuilds?: RebuildSettings | undefined;
  backups?: BackupHost | null;
  jobs?: JobRunner;
  agentKeys?: Poll["agentKeys"];
  streamTag?: Poll["streamTag"];
  /** The server's lease firewall; null on a host without a server. */
  firewall: FirewallPort | null;
  /** The `systemctl stop` or `start` that is pending for the server; null on a host without a server. */
  service?: Pick<ServiceLink, "order" | "handlePollOutcome"> | null;
  hook?: RoleHook | undefined;
  managers?: ManagerWatch | undefined;
  /** If true, the agent obeys no commands, and logs in to no other server. */
  watchesOnly?: boolean;
  /** `isAlone` means that the coordinator has not replied for a while, so the poll also goes through peers. */
  poll: (poll: Poll, isAlone: boolean, onLate: OnLate) => Promise<PollOutcome>;
  /** The id of the stored list of coordinator addresses. */
  coordinatorsId?: () => number | undefined;
  /** The agents on other hosts; null while there is no peer channel. */
  readonly peers: PeerPort | null;
  /** Reports the member's state to the guardian, after it was stored and before anything depends on it. */
  guard: (state: MemberState) => void;
  /** Writes the durable state; throws a StateFileError when it could not. */
  keep: (durable: MemberState["durable"], fsync: boolean) => void;
  connectorReport: () => ConnectorReport | null;
  serverExit?: () => Poll["serverExit"];
  processProblems?: () => Poll["processes"];
  /** Receives the routes of a reply. `sentBootMs` is when its poll was sent, on the boot clock. */
  onRoutes: (routes: Reply["routes"], sentBootMs: number) => void;
  onConnectorOrders: (orders: ConnectorOrders, isWatched: boolean) => void;
  onLogEvent: (reason: MemberLogEvent) => void;
  onWarning?: (text: string) => void;
  onPollOutcome: (outcome: PollOutcome) => void;
  onKeepFailure: (error: StateFileError) => void;
  /** An invariant is broken: the shell has stopped, and the server must be fenced. */
  onBroken: (error: unknown) => void;
}

/** `first` is the result of the state machine's `begin`; its durable part has been stored already. */
export function startShell(ports: HostPorts, first: MemberStep): AgentShell {
  const { engine, firewall, service, hook, managers, connectorReport } = ports;
  let starts = 0;
  let diverged: Reply["diverged"];
  let hasOldAgents: Reply["hasOldAgents"];
  const getDesired = () => computeDesiredState(shell.state);
  const profile = engine && new ProfileWatch(engine, () => shell.pollSoon());
  const shell: AgentShell = new AgentShell(
    {
      machine: { step, nextDeadlineMs },
      clocks: readClocks,
      after: (ms, then) => {
        const timer = setTimeout(crashOnError(then), ms);
        return () => clearTimeout(timer);
      },
      soon: (then) => void setImmediate(crashOnError(then)),
      store: (durable, fsync) => tryStore(ports, durable, fsync),
      reportToGuardian: (state) => {
        ports.guard(state);
        contain("the hook", () => hook?.observe(state));
      },
      hasServer: engine !== null,
      observe: (then) =>
        void engine
          ?.observe({
            mayRestart: mayRestart(shell.state) && service?.order !== "stop",
            getDesired,
            divergedFrom: diverged?.primary,
            hasOldAgents,
          })
          .then((view) => managers?.withTrouble(view, shell.state) ?? view)
          .then((view) => then({ ...(hook?.withFailure(view) ?? view), hostOrder: service?.order }))
          .catch(crash),
      run: (task, { mayOpen, mayReplace, onProgress }, then) => {
        const count = Number(task.kind === "start" || task.kind === "restart");
        starts += count;
        void run(ports, task, {
          mayOpen: () => new Promise(mayOpen),
          mayReplace: () => new Promise(mayReplace),
          mayRepair: diverged?.mayRepair === true,
          rebuilds: ports.rebuilds,
          onProgress,
          onWarning: ports.onWarning,
        })
          .finally(() => (starts -= count))
          .then(then)
          .catch(crash);
      },
      cancelCopy: () => engine?.cancelCopy(),
      setFirewall: (rule, then) => void (firewall?.set(rule) ?? Promise.resolve(NO_FIREWALL)).then(then).catch(crash),
      describeHost: () => ({
        connector: connectorReport(),
        peer: ports.peers?.endpoint ?? null,
        hostOrder: service?.order,
        rebuild: ports.rebuilds && { method: ports.rebuilds.method, losses: ports.rebuilds.retention.losses },
        backup: contain("the report on backups", () => ports.backups?.report),
        serverExit: ports.serverExit?.(),
        processes: ports.processProblems?.(),
        jobs: ports.jobs?.report,
        profile: contain("the server's profile", () => profile?.report()),
        agentKeys: ports.agentKeys,
        streamTag: ports.streamTag,
        watch: managers?.report(shell.state),
        coordinatorsId: ports.coordinatorsId?.(),
      }),
      poll: (poll, isAlone, then, onLate) => {
        const handleLate: OnLate = (outcome) => {
          if (poll.seq > shell.state.live.answeredSeq) handleOutcome(poll, outcome, (reply) => reply && onLate(reply));
        };
        void ports
          .poll(poll, isAlone, handleLate)
          .then((outcome) => handleOutcome(poll, outcome, then))
          .catch(crash);
      },
      letsClientsThrough: () => routes.letsClientsThrough,
      nudge: (hosts) => ports.peers?.nudge(hosts),
      askPromises: (...args) => ports.peers?.askPromises(...args),
      reach:
        engine && ports.watchesOnly !== true
          ? (server, then) =>
              void tryServer(engine, server.member === shell.state.durable.host ? null : server).then(then)
          : undefined,
      config: engine?.config && configPort(engine.config),
      onLogEvent: ports.onLogEvent,
      onBroken: ports.onBroken,
    },
    first,
  );
  const routes = createRoutes(ports, shell);
  const handleOutcome = (poll: Poll, outcome: PollOutcome, then: OnPollEnd): void => {
    if (shell.isStopped) return;
    contain("the handling of a reply", () => ports.onPollOutcome(outcome));
    service?.handlePollOutcome(poll, outcome, starts > 0);
    if (outcome.kind !== "reply") {
      routes.requestRoutesFromPeers();
      return then(null, isErrorResponse(outcome), outcome.kind === "problem" ? outcome.code : undefined);
    }
    const reply = ports.watchesOnly === true ? withoutOrders(outcome.reply) : outcome.reply;
    ({ diverged, hasOldAgents } = reply);
    // The operator's settings for the connector (such as `offline`) are applied before the routes, so that no client
    // gets in whom an operator has locked out.
    ports.onConnectorOrders(reply.connector ?? NO_ORDERS, reply.watched === true);
    ports.peers?.learn(reply);
    routes.handleRoutes(reply.routes, poll.clocks);
    then(reply);
    if (reply.installation?.decides !== false)
      contain("a job", () => ports.jobs?.applyOrders(reply.jobs, reply.upgrade));
    contain("the server's profile", () => profile?.handleReply(reply));
    engine?.expectDegrade(reply.degradeMs ?? null);
    const { logNeeds } = reply;
    // Before the bootstrap, the agent must not change the server.
    if (logNeeds && shell.state.durable.founded) contain("the retention of the log", () => engine?.keepLog(logNeeds));
  };
  engine?.onHint(() => shell.observe());
  shell.start();
  return shell;
}

/**
 * Crashes the agent if `work` throws. The shell would otherwise wait forever and lose its lease, whereas a restarted
 * agent keeps the lease. Spec: PROC-1
 */
function crashOnError(work: () => void): () => void {
  return () => {
    try {
      work();
    } catch (error) {
      crash(error);
    }
  };
}

function configPort(driver: ConfigDriver): ConfigPort {
  return {
    held: () => driver.document,
    run: (action, document, then) => {
      const ending = new AbortController();
      void driver[action](document, ending.signal).then(then);
      return () => ending.abort();
    },
  };
}

const NO_ORDERS: ConnectorOrders = { order: "online", draining: [] };

function tryStore({ keep, onKeepFailure }: HostPorts, durable: MemberState["durable"], fsync: boolean): boolean {
  try {
    keep(durable, fsync);
    return true;
  } catch (error) {
    if (!(error instanceof StateFileError)) throw error;
    onKeepFailure(error);
    return false;
  }
}

/**
 * Only the AUTOMATIC policy restarts a replica on its own. Before the bootstrap, the agent must not touch the server.
 */
function mayRestart({ durable, phase }: MemberState): boolean {
  return durable.founded && durable.policy === "automatic" && phase.kind === "closed";
}

async function run(
  { engine, peers, backups, jobs }: HostPorts,
  task: Task,
  during: Omit<TaskDeps, "fetchTail">,
): Promise<EngineOutcome> {
  if (!engine) return NO_SERVER;
  const deps: TaskDeps = {
    ...during,
    restore: backups?.restore,
    mayReplace: async () => {
      await backups?.handOverLog();
      return during.mayReplace();
    },
    ...(peers?.fetchCopy && { fetchCopy: peers.fetchCopy.bind(peers) }),
    fetchTail: async ({ from: peer, epoch, until }, { from, bytes, offset, withinMs }) => {
      if (!peers) throw new Error("this agent speaks to no peers");
      return peers.fetchTail(peer, { epoch, until, from, bytes, ...(offset !== undefined && { offset }) }, withinMs);
    },
  };
  const work = () => runEngineTask(engine, task, deps);
  return jobs ? jobs.giveWayTo(task.kind, work) : work();
}

interface RouteHost extends Pick<RoutePorts, "onRoutes"> {
  readonly peers: PeerPort | null;
  connectorReport: () => ConnectorReport | null;
}

/** Connects the shell's `Routes` to this host's clocks and peer channel. */
function createRoutes(host: RouteHost, shell: AgentShell): Routes {
  const ports: RoutePorts = {
    clocks: readClocks,
    hasConnector: () => host.connectorReport() !== null,
    storedPrimary: () => host.peers?.writers ?? null,
    storedReaders: () => host.peers?.readers,
    askRoute: (member, then) => void Promise.resolve(host.peers?.askRoute(member) ?? null).then(then),
    askReader: (member, question, then) =>
      void Promise.resolve(host.peers?.askReader(member, question) ?? null).then(then),
    onRoutes: (routes, sentBootMs) => host.onRoutes(routes, sentBootMs),
  };
  return new Routes(ports, shell);
}

/**
 * Removes the commands, the lease and all other instructions from a reply, for an agent that only watches. Its engine
 * could not act on them anyway. But a member that has accepted one counts as bootstrapped, and would fence its server
 * once Interrex takes control of it. Spec: FOUND-13
 */
function withoutOrders(reply: Reply): Reply {
  const { config: _config, logNeeds: _logNeeds, diverged: _diverged, reach: _reach, ...rest } = reply;
  return { ...rest, commands: [], lease: null, leaseEnded: null, sync: null };
}
