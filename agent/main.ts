/** `rex agent`: reads the configuration, takes the locks, counts the start, and runs until a signal ends it. */
import { randomUUID } from "node:crypto";
import type { LookupFunction } from "node:net";
import { resolve as resolvePath } from "node:path";
import { pino, type Logger } from "pino";
import { begin } from "#shared/core/member/step.ts";
import type { AgentKeys } from "#shared/domain/successor.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import {
  freshDurable,
  freshLive,
  NO_LEASE_FIREWALL,
  UNSEEN,
  type MemberDurable,
  type MemberLive,
  type MemberState,
  type ServerView,
} from "#shared/core/member/state.ts";
import { mayGiveTail } from "#shared/core/member/tail.ts";
import { isAhead } from "./process/preload.ts";
import { breakDown } from "./member/break-down.ts";
import { BackupHost } from "./backup/host.ts";
import { pause } from "./os/wait.ts";
import { checkAgent } from "./tools/check/check.ts";
import { checkWork } from "./member/jobs/check.ts";
import { bootNowMs, readBootId, readClocks, readStateLocation } from "./os/clocks.ts";
import { ConfigError, parseConfig, readText, type AgentConfig, type ServerConfig } from "./config/config.ts";
import { Carrier } from "./connector/carrier/carrier.ts";
import { endsTls } from "./member/connector/certificate/identity.ts";
import { ConnectorCertificate } from "./member/connector/certificate/renewal.ts";
import { requestCertificate } from "./member/connector/certificate/request.ts";
import { chunkClock } from "./connector/chunk-clock.ts";
import { keepingOf } from "./connector/keep/configure.ts";
import { Connector } from "./connector/connector.ts";
import { takePassedSockets } from "./connector/passed-sockets.ts";
import { MYSQL_PROTOCOL } from "./connector/protocol/mysql.ts";
import { POSTGRES_PROTOCOL } from "./connector/protocol/postgres.ts";
import { configuredFor } from "./member/coordinator/addresses.ts";
import { CoordinatorClients } from "./member/coordinator/coordinators.ts";
import type { CopySource, Engine } from "./engine/engine.ts";
import {
  makeConfigurationSource,
  makeCopySource,
  makeEngine,
  makeReplicationLogin,
  rebuildsOf,
} from "./engine/registry.ts";
import { GuardianLink } from "./guardian/link.ts";
import { RoleHook } from "./member/hooks.ts";
import { JobRunner, type Work } from "./member/jobs/runner.ts";
import { awaitState, LockError, lockData } from "./os/lock.ts";
import { formatOptions, LogStream, stderrOut, logEvent, tellOfChange, withFewRenewals } from "./process/log.ts";
import { keepUnitTidy } from "./member/service/control-groups.ts";
import { listenToOperator } from "./member/service/continue.ts";
import { ServiceLink } from "./member/service/link.ts";
import { keysToPassOn } from "./member/inherited-config.ts";
import { Membership } from "./member/membership.ts";
import { startShell } from "./member/shell.ts";
import { askSystem, NameService } from "./os/name-service.ts";
import type { FirewallPort } from "./member/firewall/lease-firewall.ts";
import { findFirewall } from "./member/firewall/find.ts";
import { Monitoring } from "./member/monitoring/monitoring.ts";
import { openPort, type PortOptions } from "./member/open-port.ts";
import { AddressBook } from "./member/peer/address-book.ts";
import { PeerChannel, type PeerChannelOptions } from "./member/peer/channel.ts";
import { destinationOf } from "./member/peer/tunnel.ts";
import type { TailRequest } from "./member/peer/tail.ts";
import { tellOutcomes } from "./member/coordinator/failures.ts";
import { staySmall } from "./process/memory.ts";
import { noteLoaded } from "./member/state/loaded.ts";
import { readMachine } from "./member/state/machine.ts";
import { StateFile, StateFileError } from "./member/state/state-file.ts";
import { makeDirectory } from "./os/files.ts";
import { undoExchange } from "./engine/exchange.ts";
import { ManagerWatch } from "./member/watch/other-manager.ts";
import { Secrets } from "./member/secrets/secrets.ts";
import { watchStandstills } from "./os/standstill.ts";

export { continueMain } from "./member/service/continue.ts";

const ENDING = ["SIGTERM", "SIGINT"] as const;
const DIAL_TIMEOUT_MS = 1_000;
const READ_ONLY_NEXT_MS = 1_000;
/** A guardian starts in a fraction of a second. Without one the agent continues, and logs that. */
const GUARDIAN_TIMEOUT_MS = 2_000;
/** Closing usually takes no time. */
const CLOSE_TIMEOUT_MS = 500;
const FLUSH_TIMEOUT_MS = 500;

type ConfigSource = { path: string; text: string };
type Waiting = Pick<PortOptions, "mayWait" | "ending"> & { log: Logger };

/** Exit statuses: 0 ended by a signal, 1 cannot start, 70 a broken invariant (after fencing). */
export async function agentMain(argv: { config: string; check: boolean; json: boolean }): Promise<number> {
  try {
    const text = readText(argv.config);
    const config = parseConfig(argv.config, text);
    if (argv.check) return await checkAgent(config, { json: argv.json });
    // Connections that are still open must not keep the process alive.
    process.exit(await runAgent(config, { path: resolvePath(argv.config), text }));
  } catch (error) {
    if (!(error instanceof ConfigError) && !(error instanceof StateFileError)) throw error;
    process.stderr.write(`${error.message}\n`);
    return 1;
  }
}

/** Spec: LOG-1 */
async function runAgent(config: AgentConfig, source: ConfigSource): Promise<number> {
  const stream = new LogStream(stderrOut(), (lines) => log.warn({ lines }, "nobody read the log: lines were dropped"));
  const log: Logger = pino({ level: config.log_level, ...formatOptions(config.log_format, config.host) }, stream);
  watchStandstills();
  const status = await runLogged(config, source, log);
  await stream.flush(FLUSH_TIMEOUT_MS);
  return status;
}

async function runLogged(config: AgentConfig, { path: configPath, text }: ConfigSource, log: Logger): Promise<number> {
  makeStateDirectory(config.state_directory);
  if (!(await lockDirectories(config, log))) return 0;
  noteLoaded(config, text);
  const tellKeepFailure = tellOfChange((message) => log.error(message));
  const onKeepFailure = ({ message }: StateFileError) => tellKeepFailure(message);
  const file = new StateFile(config.state_directory, onKeepFailure);
  for (const { found, remedy } of config.warnings) log.warn(`${found}: ${remedy}`);
  if (!isAhead) log.info("this account may not put the agent before other processes: CAP_SYS_NICE would let it");
  const durable = countStart(file, config);
  const engine = config.server ? await makeEngine(config.server, config.host, log) : null;
  const managed = managedServer(config);
  const firewall = managed ? await findFirewall(config, managed, { lease: durable.lease, log }) : null;
  const view = engine ? await engine.observe() : UNSEEN;
  if (engine && durable.founded) await startReadOnlyNext(engine, view, log);
  const live = { ...liveFor(config, engine, view), leaseFirewall: firewall?.asFound ?? NO_LEASE_FIREWALL };
  const first = begin(durable, live, readClocks());
  if (first.state.durable !== durable) file.write(first.state.durable, first.fsync);
  const check = checkWork({ config, configPath, isAhead });
  const agentKeys = keysToPassOn(configPath);
  return serve({ config, agentKeys, check, log, file, onKeepFailure, engine, firewall: firewall?.port ?? null, first });
}

/** The server, unless the agent only watches it. Whatever can act on a server is made for this one alone. Spec: FOUND-13 */
function managedServer({ server }: AgentConfig): ServerConfig | undefined {
  return server?.watch_only ? undefined : server;
}

function makeStateDirectory(path: string): void {
  try {
    makeDirectory(path);
  } catch (error) {
    const { code = String(error) } = error as NodeJS.ErrnoException;
    throw new ConfigError([
      `state_directory = "${path}" cannot be made (${code}): name one on a disk, where this account may write`,
    ]);
  }
}

/**
 * Waits while another agent runs on the state directory: usually that is being restarted. False when a signal ends this
 * one meanwhile. Throws a ConfigError if a directory belongs to another agent, or cannot be locked.
 * Spec: ID-7
 */
async function lockDirectories(config: AgentConfig, log: Logger): Promise<boolean> {
  const { state_directory: state } = config;
  const server = managedServer(config);
  const ending = new AbortController();
  const end = (): void => ending.abort();
  const onWait = (holder: string): void => {
    refuseForeign(new StateFile(state).read(), config);
    for (const signal of ENDING) process.once(signal, end);
    log.warn({ state_directory: state }, `another agent runs on this state directory (${holder}): waiting for its end`);
  };
  const isMine = await naming("state_directory", state, () => awaitState(state, { onWait, signal: ending.signal }));
  for (const signal of ENDING) process.off(signal, end);
  if (!isMine || server === undefined) return isMine;
  const { data_directory: data } = server;
  const former = undoExchange(server.data_directory);
  if (former !== null) log.warn({ former }, "the data directory was put back: its exchange for a copy had not ended");
  // Agents of two dataservices have state directories of their own, and must not both control one server.
  if (await naming("server.data_directory", data, async () => lockData(data))) return true;
  throw new ConfigError([
    `server.data_directory = "${data}": another agent uses it: stop that agent, or name another data directory`,
  ]);
}

async function naming<T>(key: string, directory: string, lock: () => Promise<T>): Promise<T> {
  try {
    return await lock();
  } catch (error) {
    throw error instanceof LockError ? new ConfigError([`${key} = "${directory}": ${error.message}`]) : error;
  }
}

/**
 * Makes the next start of a writable server read-only: a predecessor may have died in a promotion before it did that.
 * Sessions notice nothing. Whether a lease still covers the server is judged afterwards.
 */
async function startReadOnlyNext(engine: Engine, view: ServerView, log: Logger): Promise<void> {
  if (view.report.state !== "running" || !view.report.writable) return;
  const outcome = await engine.adopt(READ_ONLY_NEXT_MS);
  if (!outcome.ok) log.error(outcome, "the server's next start could not be made read-only");
}

/** Throws a ConfigError if the state directory belongs to another host's agent, or to another dataservice. */
function refuseForeign(kept: MemberDurable | null, { state_directory, dataservice, host }: AgentConfig): void {
  if (!kept || (kept.dataservice === dataservice && kept.host === host)) return;
  throw new ConfigError([
    `state_directory = "${state_directory}" belongs to '${kept.host}@${kept.dataservice}', not to '${host}@${dataservice}': give this agent its own`,
  ]);
}

/**
 * Counts this start, on disk before the first poll. By this number the coordinator recognises the new process.
 * Spec: ID-2
 */
function countStart(file: StateFile, config: AgentConfig): MemberDurable {
  const kept = file.read();
  refuseForeign(kept, config);
  if (kept?.founded && config.server?.watch_only) {
    throw new ConfigError([
      "server.watch_only = true: this agent has managed its server, and must be able to stop it: remove the key, or run `rex agent remove`",
    ]);
  }
  const before = kept ?? freshDurable({ dataservice: config.dataservice, host: config.host }, randomUUID());
  // What an agent has noted that only watched need not be the system that it is to manage.
  const systemId = before.founded ? before.systemId : null;
  const durable = { ...before, systemId, startCount: before.startCount + 1 };
  file.write(durable, true);
  return durable;
}

function liveFor(config: AgentConfig, engine: Engine | null, view: ServerView): MemberLive {
  return freshLive({
    bootId: readBootId(),
    place: readStateLocation(config.state_directory),
    machine: engine ? readMachine(config.state_directory) : undefined,
    fenceMs: config.fence_ms,
    endpoint: engine?.endpoint ?? { host: "127.0.0.1", port: 1 },
    view,
    nextPollMs: 1_000,
  });
}

/** Spec: PEER-3 */
async function serve(parts: {
  config: AgentConfig;
  agentKeys: AgentKeys;
  check: Work;
  log: Logger;
  file: StateFile;
  onKeepFailure: (error: StateFileError) => void;
  engine: Engine | null;
  firewall: FirewallPort | null;
  first: ReturnType<typeof begin>;
}): Promise<number> {
  const { config, check, log, file, onKeepFailure, engine, firewall, first } = parts;
  const server = managedServer(config);
  const watchesOnly = config.server?.watch_only === true;
  const names = nameService(log);
  const { lookup } = names;
  const client = new CoordinatorClients(config, lookup, log);
  let shell: AgentShell | null = null;
  const pollSoon = () => shell?.pollSoon();
  const ending = new AbortController();
  // Before the bootstrap nobody depends on this agent, and its operator should see the error at once.
  const waiting = { mayWait: config.server !== undefined && first.state.durable.founded, ending: ending.signal, log };
  const certify = (wanted: string[]) =>
    requestCertificate(configuredFor(config, client.addresses.current), wanted, lookup);
  const certificate = endsTls(config) ? new ConnectorCertificate({ config, certify, ...waiting }) : undefined;
  const onHeld = () => shell?.pollWithNews();
  const connector = await startConnector(config, waiting, { pollSoon, onHeld, lookup, certificate });
  const backups = watchesOnly ? null : await BackupHost.open(config, log);
  const secrets = new Secrets({
    config,
    login: server && engine ? await makeReplicationLogin(server, engine, { host: config.host, log }) : null,
    renewCertificate: certificate ? () => certificate.renewNow() : null,
    onCredentials: () => client.addresses.renew(),
    onNews: pollSoon,
    ending: ending.signal,
    log,
  });
  const jobs = new JobRunner(
    { check, ...backups?.works },
    { stateDirectory: config.state_directory, log, onEnd: pollSoon },
  );
  backups?.watchArchive(() => shell?.state ?? null);
  const peers = await openPeerChannel(config, waiting, {
    copySource: await copySourceOf(config, jobs, log),
    configuration: server ? await makeConfigurationSource(server, config.host, log) : null,
    lookup,
    coordinator: () => destinationOf(client.addresses.current.url, config.proxy),
    onNudge: () => shell?.pollForPeer(),
    handlers: {
      onPromise: async (request) => {
        if (!shell) throw new Error("not ready");
        return shell.promise(request);
      },
      giveTail: async (wanted) => (engine && shell ? tailOf(engine, shell.state, wanted) : null),
      route: (asker) => shell?.route(asker) ?? null,
      readable: (question) => shell?.readable(question) ?? null,
    },
  });
  // A server that is open needs its lease renewed, or must be fenced: neither waits for a guardian.
  const isUrgent = first.state.phase.kind === "open" || first.state.phase.kind === "fencing";
  const guardian = await meetGuardian(config, log, { isUrgent, onLook: () => shell?.lookAtTheTime() });
  const tell = tellOutcomes(log);
  const connectorReport = () => connector?.report() ?? null;
  const monitoring = config.monitoring
    ? new Monitoring({
        ...config.monitoring,
        hasServer: engine !== null,
        connectorReport,
        moveTotals: () => connector?.moveTotals ?? null,
        identity: () => certificate?.identity,
        log,
      })
    : null;
  const service = server ? new ServiceLink(config.state_directory, log, pollSoon) : null;
  const tidy = server ? keepUnitTidy(server, config.state_directory, log) : null;
  const membership = server && engine && new Membership(server, engine, log);
  let hasPolled = false;
  let end: (status: number) => void = () => {};
  const ended = new Promise<number>((resolve) => {
    end = resolve;
  });
  shell = startShell(
    {
      engine,
      rebuilds: server ? rebuildsOf(server, log) : undefined,
      managers: config.server && new ManagerWatch(config.server),
      watchesOnly,
      backups,
      jobs,
      agentKeys: parts.agentKeys,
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
        guardian?.tell(state);
        tidy?.(state.live.view.report.state);
      },
      poll: (poll, isAlone, onLate) =>
        client.poll(secrets.reportIn(poll), isAlone || client.isDetoured ? peers.channel?.detours() : [], onLate),
      coordinatorsId: () => client.addresses.id,
      keep: (durable, fsync) => file.write(durable, fsync),
      connectorReport,
      onRoutes: (routes, sentBootMs) => connector?.setRoutes(routes, sentBootMs),
      onConnectorOrders: (orders) => connector?.obey(orders),
      onLogEvent: withFewRenewals((reason) => logEvent(log, reason, config.log_format)),
      onWarning: (text) => log.warn(text),
      onPollOutcome: (outcome) => {
        tell(outcome);
        if (outcome.kind === "reply") secrets.hear(outcome.reply);
        if (connector && outcome.kind === "reply") connector.isWatched = outcome.reply.watched === true;
        membership?.hear(outcome, shell?.state);
        monitoring?.recordPoll(outcome);
        // What the reply asks for comes first.
        if (!hasPolled) setImmediate(() => staySmall({ hasConnector: connector !== null, hasServer: engine !== null }));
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
  if (server) listenToOperator(config.state_directory, shell, log);
  for (const signal of ENDING) process.once(signal, () => end(0));
  log.info(
    {
      startCount: first.state.durable.startCount,
      connector: connector?.ports ?? null,
      peer: peers.channel?.endpoint,
    },
    "agent started",
  );
  const status = await ended;
  ending.abort();
  shell.stop();
  monitoring?.close();
  service?.close();
  guardian?.stop();
  client.close();
  names.close();
  // The lease runs on for the next start, so an open connection delays the end no longer than this.
  const closing = Promise.all([
    peers.channel?.close(),
    connector?.close(),
    engine?.close(),
    jobs.close(),
    backups?.close(),
    file.flush(),
  ]);
  await Promise.race([closing, pause(CLOSE_TIMEOUT_MS)]);
  log.info({ status }, "agent ended");
  return status;
}

/** A server allows one copy at a time, and commits may be waiting for the replica that asks for this one. */
async function copySourceOf(config: AgentConfig, jobs: JobRunner, log: Logger): Promise<CopySource | null> {
  const server = managedServer(config);
  const source = server ? await makeCopySource(server, config.host, log) : null;
  return source && { ...source, write: (...request) => jobs.giveWayTo("copy", () => source.write(...request)) };
}

/** Spec: NET-4 */
function nameService(log: Logger): NameService {
  const onTrouble = (name: string, address: string, why: string) =>
    log.warn({ name, address, why }, "the name service does not answer: continuing with the last address of this name");
  return new NameService({ ask: askSystem, nowMs: () => performance.now(), onTrouble });
}

async function startConnector(
  config: AgentConfig,
  waiting: Waiting,
  {
    pollSoon,
    onHeld,
    lookup,
    certificate,
  }: {
    pollSoon: () => void;
    onHeld: () => void;
    lookup: LookupFunction;
    certificate: ConnectorCertificate | undefined;
  },
) {
  const options = config.connector;
  if (!options) return null;
  const connector = new Connector({
    dataservice: config.dataservice,
    listenHost: options.host,
    passedSockets: takePassedSockets(options.host, [options.port, options.read_only_port], waiting.log),
    listenPort: options.port,
    readOnlyPort: options.read_only_port,
    readOnlyFallback: options.read_only_fallback,
    readOnlySticky: options.read_only_sticky,
    holdTimeoutMs: options.hold_timeout_ms,
    acceptProxy: options.accept_proxy,
    sendProxy: options.send_proxy,
    carriers: Array.from({ length: options.carrier_threads }, () => new Carrier(waiting.log)),
    keeping: keepingOf(options, waiting.log, certificate && (() => certificate.identity)),
    dialTimeoutMs: DIAL_TIMEOUT_MS,
    protocol: options.protocol === "mysql" ? MYSQL_PROTOCOL : POSTGRES_PROTOCOL,
    lookup,
    now: chunkClock(bootNowMs),
    onTrouble: pollSoon,
    onHeld,
    log: waiting.log,
  });
  const started = Object.assign(connector, { ports: null as Awaited<ReturnType<Connector["start"]>> | null });
  await openPort({
    ...waiting,
    open: async () => {
      started.ports = await connector.start();
    },
    complaintOf: ({ code, port }) => {
      const key = port === options.read_only_port ? "read_only_port" : "port";
      return `connector.${key} = ${options[key]}: cannot listen (${code}): choose a free port`;
    },
  });
  return started;
}

/** A guardian should run before a server is opened. Without one the agent logs that, and keeps trying. */
async function meetGuardian(
  config: AgentConfig,
  log: Logger,
  { isUrgent, onLook }: { isUrgent: boolean; onLook: () => void },
): Promise<GuardianLink | null> {
  const server = managedServer(config);
  if (!server) return null;
  const { state_directory: stateDirectory, fence_ms: fenceMs } = config;
  const { data_directory: dataDirectory } = server;
  const guardian = new GuardianLink({ stateDirectory, dataDirectory, fenceMs, onLook, log });
  if (!isUrgent && !(await guardian.met(GUARDIAN_TIMEOUT_MS))) log.error("no guardian yet: continuing without");
  return guardian;
}

/** The log on this disk beyond the successor's; null when it may not be read out. Spec: PEER-2 */
async function tailOf(engine: Engine, state: MemberState, wanted: TailRequest): Promise<Buffer | null> {
  if (!mayGiveTail(state, wanted)) return null;
  const { until, from, bytes, offset } = wanted;
  return engine.readTail({ timeline: until.timeline, from, bytes, offset });
}

/** The channel is null until the agent can listen for peers. */
async function openPeerChannel(
  config: AgentConfig,
  { mayWait, ending, log }: Waiting,
  heard: Pick<PeerChannelOptions, "onNudge" | "handlers" | "lookup" | "coordinator" | "copySource" | "configuration">,
): Promise<{ channel: PeerChannel | null }> {
  const host = config.peer?.host ?? config.server?.host ?? "127.0.0.1";
  const port = config.peer?.port ?? 0;
  const reachedAt = ["0.0.0.0", "::"].includes(host) ? config.server?.host : undefined;
  const onFailure = (peer: string, error: Error) => log.debug({ peer, error: error.message }, "peer not reached");
  const book = new AddressBook(config.state_directory, (complaint) => log.warn(complaint));
  const peers: { channel: PeerChannel | null } = { channel: null };
  await openPort({
    open: async () => {
      const options = { self: config.host, host, port, reachedAt, onFailure, book, ...heard };
      peers.channel = await PeerChannel.open({
        ...options,
        otherKeys: () => config.rotated.peerKeys,
        staysConnectedTo: config.server ? "all" : "primary",
      });
    },
    complaintOf: ({ code }) =>
      `peer.host = "${host}", peer.port = ${port}: cannot listen (${code}): choose a free port of this host`,
    mayWait: mayWait || !config.peer,
    ending,
    log,
  });
  return peers;
}
