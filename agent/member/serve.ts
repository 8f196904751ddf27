/** Connects the agent's shell to its peers, guardian, connector and backup process, and runs until a signal ends it. */
import type { Logger } from "pino";
import type { begin } from "#shared/core/member/step.ts";
import type { AgentShell, PromiseResponse } from "#shared/core/shell/shell.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import type { HostFacts } from "#shared/core/member/status.ts";
import { mayGiveTail } from "#shared/core/member/tail.ts";
import { BackupHost } from "./backup/host.ts";
import type { AgentConfig, ServerConfig } from "../config/config.ts";
import { configuredFor } from "./coordinator/addresses.ts";
import { CoordinatorClients } from "./coordinator/coordinators.ts";
import type { CopySource, Engine } from "../engine/engine.ts";
import {
  makeConfigurationSource,
  makeCopySource,
  makeReplicationLogin,
  makeRebuildSettings,
} from "../engine/registry.ts";
import type { SessionQuestion, SessionAnswer } from "../engine/session-state.ts";
import { GuardianLink } from "../guardian/link.ts";
import { RoleHook } from "./hooks.ts";
import { JobRunner, type JobDefinition } from "./jobs/runner.ts";
import { keepUnitTidy, unitJob } from "./service/control-groups.ts";
import { ServiceLink } from "./service/link.ts";
import { prolongLease } from "./service/restart.ts";
import { Membership } from "./membership.ts";
import { startShell } from "./shell.ts";
import type { FirewallPort } from "./firewall/lease-firewall.ts";
import { Monitoring } from "./monitoring/monitoring.ts";
import { openPort, type PortOptions } from "./open-port.ts";
import { AddressBook } from "./peer/address-book.ts";
import { PeerChannel, type PeerChannelOptions } from "./peer/channel.ts";
import { resolveTunnelDestination } from "./peer/tunnel.ts";
import type { TailRequest } from "./peer/tail.ts";
import { createOutcomeLogger } from "./coordinator/failures.ts";
import type { StateFile, StateFileError } from "./state/state-file.ts";
import { ManagerWatch } from "./watch/other-manager.ts";
import { Secrets } from "./secrets/secrets.ts";
import { makeSystemNameService } from "../os/name-service.ts";
import { HostProcesses } from "./processes.ts";
import { breakDown } from "./break-down.ts";
import { pause } from "../os/wait.ts";
import { logEvent, throttleRenewals } from "../process/log.ts";
import { listenToOperator } from "./service/operator.ts";
import { limitMemoryUse } from "../process/memory.ts";
import { surviveFaults } from "../process/faults.ts";
import { ServerExitWatch } from "./server-exit.ts";
import { IN_EFFECT_TIMEOUT_MS, recordInEffect } from "./state/loaded.ts";
import { catalogSource, upgradeWork } from "./jobs/upgrade.ts";
import { KnownKeys } from "../engine/known-keys.ts";
import type { AgentKeys } from "#shared/domain/messages.ts";

/** A guardian normally starts in a fraction of a second. If it does not, the agent logs that and continues. */
const GUARDIAN_TIMEOUT_MS = 2_000;

/** Closing usually takes no time. */
export const CLOSE_TIMEOUT_MS = 500;

/** EX_TEMPFAIL, after which every service manager starts the agent again. */
const RESTART_STATUS = 75;

export const CONNECTOR_TIMEOUT_MS = 1_000;

type PortRetryOptions = Pick<PortOptions, "mayWait" | "ending"> & { log: Logger };

/**
 * Returns the server's configuration, unless the agent only watches the server. Everything that can act on a server is
 * created only from this result. Spec: FOUND-13
 */
export function managedServer({ server }: AgentConfig): ServerConfig | undefined {
  return server?.watch_only ? undefined : server;
}

/** Runs the agent until it is stopped, and returns its exit status. Spec: PEER-3 */
export async function serve(deps: {
  config: AgentConfig;
  configPath: string;
  agentKeys: AgentKeys;
  check: JobDefinition;
  log: Logger;
  file: StateFile;
  onKeepFailure: (error: StateFileError) => void;
  engine: Engine | null;
  firewall: FirewallPort | null;
  first: ReturnType<typeof begin>;
}): Promise<number> {
  const { config, check, log, file, onKeepFailure, engine, firewall, first } = deps;
  const server = managedServer(config);
  const watchesOnly = config.server?.watch_only === true;
  const names = makeSystemNameService(log);
  const { lookup } = names;
  const client = new CoordinatorClients(config, lookup, log);
  let shell: AgentShell | null = null;
  const pollSoon = () => shell?.pollSoon();
  const ending = new AbortController();
  // `mayWait` lets the agent start even if a port is taken. That is not allowed before the bootstrap: nobody depends on
  // this agent yet, and its operator should see the error at once.
  const retryOptions = {
    mayWait: config.server !== undefined && first.state.durable.founded,
    ending: ending.signal,
    log,
  };
  const keys = KnownKeys.of(config.state_directory);
  const readServerKey = async () => keys.recordOwn(await keys.readOwn());
  keys.onOwnChange = pollSoon;
  keys.ask = async (member) => {
    if (member === config.host) return readServerKey();
    if (!shell || !peers.channel) throw new Error("no agent can be asked yet");
    return peers.channel.askServerKey(member);
  };
  const inspectOwnSession = async (question: SessionQuestion) => engine?.sessions?.inspect(question) ?? null;
  const { connector, certificate } = config.connector
    ? await (
        await import("./connector/open.ts")
      ).openConnector(config, {
        ...retryOptions,
        keys: config.connector,
        serverKeys: keys,
        requester: () => configuredFor(config, client.addresses.current),
        lookup,
        pollSoon,
        pollOnTrouble: () => shell?.pollOnTrouble(),
        pollWithNews: () => shell?.pollWithNews(),
        inspectSession: async (member, question): Promise<SessionAnswer> => {
          if (member === config.host) return inspectOwnSession(question);
          return shell ? peers.channel?.inspectSession(member, question) : undefined;
        },
      })
    : {};
  const backups = watchesOnly ? null : BackupHost.open(config, log);
  const secrets = new Secrets({
    config,
    login: server && engine ? await makeReplicationLogin(server, engine, { host: config.host, log }) : null,
    renewCertificate: certificate ? () => certificate.renewNow().then(() => connector?.sendFiles()) : null,
    onCredentials: () => client.addresses.renew(),
    onNews: pollSoon,
    ending: ending.signal,
    log,
  });
  let isReconfigured = false;
  const onReconfigured = (): void => void (isReconfigured = true);
  const upgrade =
    server?.engine === "postgres" &&
    upgradeWork({ config, configPath: deps.configPath, server, log, peers: () => peers.channel, onReconfigured });
  const jobs: JobRunner = new JobRunner(
    { check, ...(upgrade && { upgrade }), ...backups?.works },
    // The next agent reports the end of the job that has changed agent.toml, so that no order reaches the old server.
    {
      stateDirectory: config.state_directory,
      log,
      onEnd: (kind) => (kind === "upgrade" && isReconfigured ? end(RESTART_STATUS) : pollSoon()),
    },
  );
  const membership = server && engine && new Membership(server, engine, log);
  const processes = new HostProcesses([connector?.health, backups?.link.health]);
  const peers = await openPeerChannel(config, retryOptions, {
    copySource: await openCopySource(config, jobs, log),
    configuration: server ? await makeConfigurationSource(server, config.host, log) : null,
    lookup,
    coordinator: () => resolveTunnelDestination(client.addresses.current.url, config.proxy),
    onNudge: () => shell?.pollForPeer(),
    handlers: {
      onPromise: async (request) => {
        const response = await new Promise<PromiseResponse | null>((then) =>
          shell ? shell.promise(request, then) : then(null),
        );
        if (response === null) throw new Error("the promise could not be kept");
        return response;
      },
      giveTail: async (wanted) => (engine && shell ? readTailIfAllowed(engine, shell.state, wanted) : null),
      inspectSession: inspectOwnSession,
      ...(server && { readServerKey }),
      onAnnounced: (member, address) => membership?.admitSource(member, address),
      route: (asker) => shell?.route(asker) ?? null,
      readable: (question) => shell?.readable(question) ?? null,
    },
  });
  // A server that may be writable needs its lease renewed or must be fenced. Neither can wait for a guardian to start.
  const isUrgent = first.state.phase.kind === "open" || first.state.phase.kind === "fencing";
  const guardian = await connectGuardian(config, log, { isUrgent, onLook: () => shell?.checkDeadlines() });
  // Waits for the connector, so that the first poll does not report it as offline.
  if (!isUrgent) await connector?.untilStarted(CONNECTOR_TIMEOUT_MS);
  const logOutcome = createOutcomeLogger(log);
  let refusal: HostFacts["refusal"];
  const connectorReport = () => connector?.report() ?? null;
  const monitoring = config.monitoring
    ? new Monitoring({
        ...config.monitoring,
        hasServer: engine !== null,
        connectorReport,
        moveTotals: () => connector?.moveTotals ?? null,
        processes: processes.figures,
        identity: () => certificate?.identity,
        log,
      })
    : null;
  const service = server ? new ServiceLink(config.state_directory, log, pollSoon) : null;
  const tidy = server ? keepUnitTidy(server, config.state_directory, log) : null;
  const exits = server && new ServerExitWatch(server, ending.signal);
  let hasPolled = false;
  let end: (status: number) => void = () => {};
  const ended = new Promise<number>((resolve) => {
    end = resolve;
  });
  let endsConnector = false;
  /**
   * Ends the agent, and with `isFinal` also the connector. The connector survives a restart of the agent. After a final
   * stop its clients should try another host.
   */
  const stop = (isFinal: boolean): void => {
    endsConnector = isFinal;
    end(0);
  };
  shell = startShell(
    {
      engine,
      rebuilds: server ? makeRebuildSettings(server, log) : undefined,
      managers: config.server && new ManagerWatch(config.server),
      watchesOnly,
      backups,
      jobs,
      agentKeys: deps.agentKeys,
      streamTag: config.server?.stream_tag,
      firewall,
      get peers() {
        return peers.channel;
      },
      service,
      hook:
        server &&
        config.hooks &&
        new RoleHook({ ...config.hooks, dataservice: config.dataservice, host: config.host }, log),
      guard: (state) => {
        guardian?.report(state);
        backups?.link.observe(state);
        tidy?.(state.live.view.report.state);
      },
      poll: (poll, isAlone, onLate) =>
        client.poll(
          { ...secrets.addReport(poll), serverKey: keys.own },
          isAlone || client.isDetoured ? peers.channel?.detours() : [],
          onLate,
        ),
      coordinatorsId: () => client.addresses.id,
      keep: (durable, fsync) => file.write(durable, fsync),
      connectorReport,
      onRoutes: (routes, sentBootMs) => connector?.setRoutes(routes, sentBootMs),
      onConnectorOrders: (orders, isWatched) => connector?.applyOrders(orders, isWatched),
      processProblems: processes.troubles,
      onLogEvent: throttleRenewals((reason) => {
        logEvent(log, reason, config.log_format);
        exits?.handleEvent(reason);
      }),
      serverExit: () => exits?.report,
      onWarning: (text) => log.warn(text),
      onPollOutcome: (outcome) => {
        logOutcome(outcome);
        refusal = outcome.kind === "problem" ? { code: outcome.code, detail: outcome.detail } : undefined;
        if (outcome.kind === "reply") secrets.handleReply(outcome.reply);
        if (outcome.kind === "reply") keys.learn(outcome.reply.serverKeys ?? []);
        membership?.handlePollOutcome(outcome, shell?.state);
        monitoring?.recordPoll(outcome);
        // Deferred, so that the reply's orders are handled first.
        if (!hasPolled) setImmediate(() => limitMemoryUse("agent"));
        hasPolled = true;
      },
      onKeepFailure,
      onBroken: (error) => {
        const { founded: isFounded } = (shell?.state ?? first.state).durable;
        void breakDown({ error, engine, isFounded, fenceMs: config.fence_ms, log }).then(() => end(70));
      },
    },
    first,
  );
  void monitoring?.open(shell);
  const describeHost = () => ({ hasServer: engine !== null, routedPrimary: peers.channel?.writers ?? null, refusal });
  listenToOperator(config.state_directory, { shell, describeHost }, log);
  const terminate = async (running: AgentShell): Promise<void> => {
    const job = connector || running.state.phase.kind === "open" ? await unitJob() : null;
    // The lease is prolonged only for a restart. After a stop no agent returns, and a long lease would only delay the
    // failover.
    const why = job === "restart" ? await prolongLease(config, running).catch(String) : null;
    if (why !== null) log.warn({ why }, "the primary is stopped if this restart takes longer than its lease");
    stop(job === "stop");
  };
  process.once("SIGTERM", () => void terminate(shell));
  process.once("SIGINT", () => stop(true));
  surviveFaults(log);
  log.info(
    {
      startCount: first.state.durable.startCount,
      connector: connector?.status?.ports ?? null,
      peer: peers.channel?.endpoint,
    },
    "agent started",
  );
  void Promise.resolve(connector?.untilStarted(IN_EFFECT_TIMEOUT_MS)).then(() =>
    recordInEffect(config.state_directory),
  );
  const status = await ended;
  ending.abort();
  shell.stop();
  monitoring?.close();
  service?.close();
  guardian?.stop();
  client.close();
  names.close();
  // Closing gets at most `CLOSE_TIMEOUT_MS`. The lease keeps running down until the next agent has started, so an open
  // connection must not delay the exit.
  const closing = Promise.all([peers.channel?.close(), engine?.close(), jobs.close(), file.flush()]);
  await Promise.all([
    Promise.race([closing, pause(CLOSE_TIMEOUT_MS)]),
    endsConnector ? connector?.stop(CONNECTOR_TIMEOUT_MS) : connector?.close(),
  ]);
  log.info({ status }, "agent ended");
  return status;
}

/**
 * Creates the source for copies of this server to other hosts. A copy cancels a running backup, because a server allows
 * only one backup at a time. The copy has priority, because commits may be waiting for the replica that needs it.
 */
async function openCopySource(config: AgentConfig, jobs: JobRunner, log: Logger): Promise<CopySource | null> {
  const server = managedServer(config);
  if (server?.engine === "postgres") return catalogSource({ config, server, log });
  const source = server ? await makeCopySource(server, config.host, log) : null;
  return source && { ...source, write: (...request) => jobs.giveWayTo("copy", () => source.write(...request)) };
}

/**
 * Connects to the guardian, which should run before the server is made writable. Unless `isUrgent`, this waits briefly
 * for it. Without a guardian the agent logs that, continues, and keeps trying.
 */
async function connectGuardian(
  config: AgentConfig,
  log: Logger,
  { isUrgent, onLook }: { isUrgent: boolean; onLook: () => void },
): Promise<GuardianLink | null> {
  const server = managedServer(config);
  if (!server) return null;
  const { state_directory: stateDirectory, fence_ms: fenceMs } = config;
  const { data_directory: dataDirectory } = server;
  const guardian = new GuardianLink({ stateDirectory, dataDirectory, fenceMs, onLeaseExpired: onLook, log });
  if (!isUrgent && !(await guardian.waitUntilConnected(GUARDIAN_TIMEOUT_MS)))
    log.error("no guardian yet: continuing without");
  return guardian;
}

/**
 * Reads a piece of the local log that the successor is missing. Returns null if the log may not be handed out.
 * Spec: PEER-2
 */
async function readTailIfAllowed(engine: Engine, state: MemberState, wanted: TailRequest): Promise<Buffer | null> {
  if (!mayGiveTail(state, wanted)) return null;
  const { until, from, bytes, offset } = wanted;
  return engine.readTail({ timeline: until.timeline, from, bytes, offset });
}

/** Opens the channel to the other agents. The returned `channel` is null until its port could be opened. */
async function openPeerChannel(
  config: AgentConfig,
  { mayWait, ending, log }: PortRetryOptions,
  channelOptions: Pick<
    PeerChannelOptions,
    "onNudge" | "handlers" | "lookup" | "coordinator" | "copySource" | "configuration"
  >,
): Promise<{ channel: PeerChannel | null }> {
  const host = config.peer?.host ?? config.server?.host ?? "127.0.0.1";
  const port = config.peer?.port ?? 0;
  const reachedAt = ["0.0.0.0", "::"].includes(host) ? config.server?.host : undefined;
  const onFailure = (peer: string, error: Error) => log.debug({ peer, error: error.message }, "peer not reached");
  const book = new AddressBook(config.state_directory, (message) => log.warn(message));
  const peers: { channel: PeerChannel | null } = { channel: null };
  await openPort({
    open: async () => {
      const options = { self: config.host, host, port, reachedAt, onFailure, book, ...channelOptions };
      peers.channel = await PeerChannel.open({
        ...options,
        otherKeys: () => config.rotated.peerKeys,
        staysConnectedTo: config.server ? "all" : "primary",
      });
    },
    describeError: ({ code }) =>
      `peer.host = "${host}", peer.port = ${port}: cannot listen (${code}): choose a free port of this host, with \`rex agent setup --peer-port PORT --apply\``,
    mayWait: mayWait || !config.peer,
    ending,
    log,
  });
  return peers;
}
