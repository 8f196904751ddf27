/** A whole dataservice on one machine: a coordinator, three members with their agents, and a host with the connector. */
import { join } from "node:path";
import type { Settings } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { Client } from "../../../cli/client.ts";
import type { FirewallMode } from "./agent-config.ts";
import { clientFor, RealCoordinator } from "./coordinator.ts";
import { addEvidenceSource } from "./evidence.ts";
import { RealHost } from "./host.ts";
import { Line } from "./line.ts";
import { fixedPorts } from "./ports.ts";
import type { RealMember, SharedMemory } from "./postgres.ts";
import { createExtraMember, emptyDirectory, cloneMembers, makeDirectory, MEMBERS, type Pristine } from "./pristine.ts";
import { runRex, type ProcessResult } from "./rex.ts";
import type { Database } from "./database.ts";
import { startReadOnly } from "./server.ts";
import { createToken } from "./tokens.ts";
import { notYet, until, type Found, NotYet } from "./until.ts";
import { clearDirectory, joinSharedMemory } from "./tempdir.ts";

export const DATASERVICE = "alpha";
export const FIRST_PRIMARY = MEMBERS[0];
export const ROUTER = "app1";
export const HOLD_TIMEOUT_MS = 30_000;
/**
 * Settings for a test that fails over more often than the default failover budget allows, and must not be slowed down
 * by it.
 */
export const MANY_FAILOVERS = { budget: 1_000 };
/** The timing preset `medium`, for tests that wait until a host counts as lost or a lease expires. */
export const SHORTER_TIMING = TIMINGS.medium;

const CREATE_MS = 30_000;
const ONLINE_MS = 120_000;
const POLL_EVERY_MS = 50;
const SHARED_MEMORY_SCAN_MS = 1_000;
/**
 * The share of this process's time that listing shared memory may take. That is slow for a server with a thousand
 * processes.
 */
const SCAN_TIME_SHARE = 0.02;
/** A command may wait for a whole switch or recovery. */
const REX_MS = 180_000;
/** How many of the last events a failure prints. */
const EVENTS_PRINTED = 60;

/** Starts the servers, in whatever state the agents are to find them. */
export type StartServers = (members: readonly RealMember[], pristine: Pristine) => Promise<void>;

/** Overrides of the defaults with which the dataservice is created. */
export interface CreateOptions {
  durability?: "default" | "async" | "sync";
  sync?: { k: number; onLoss: "block" | "degrade" };
  settings?: Partial<Settings>;
  /** Whatever hosts are listed here, only the agent of `ROUTER` is started. */
  routers?: string[];
}

export interface StartOptions {
  /** The number of members. The default is all pristine members. */
  count?: number;
  startServers?: StartServers | undefined;
  create?: CreateOptions;
  leaseFirewall?: FirewallMode | undefined;
  /** Further keys of the agents' `[server]` table. */
  server?: Record<string, string>;
  /** Further keys of the connector's table. */
  connector?: Record<string, string>;
  /** Each member has a connector, and there is no router host. `connectorPort` is then that of the first member. */
  hasMemberConnectors?: boolean;
  /** The agents' distance from the coordinator. */
  roundTripMs?: number;
  /** The `rex.mjs` of another version, for the agents only. */
  agentRex?: string;
  /** The `rex.mjs` of another version, for the coordinator only. */
  coordinatorRex?: string;
  /** Whether readers go to the primary when no replica can serve them. */
  readOnlyFallback?: boolean;
  /** Whether the agents open a monitoring port for load balancers and Prometheus. */
  isMonitored?: boolean;
  /** Returns the directory of the server programs for a member's agent. The default is that of the pristine members. */
  binDirectoryOf?: (member: string) => string;
}

export class RealCluster {
  readonly directory: string;
  readonly #hosts: Map<string, RealHost>;
  readonly coordinator: RealCoordinator;
  readonly connectorPort: number;
  /** The port at which readers reach a replica. */
  readonly readOnlyPort: number;
  readonly client: Client;
  readonly database: Database;
  readonly #ended: AbortController;
  readonly #scanTimer: NodeJS.Timeout;
  readonly #line: Line | null;
  #end: Promise<string[]> | null = null;

  private constructor(
    parts: Pick<RealCluster, "directory" | "coordinator" | "connectorPort" | "readOnlyPort" | "database"> & {
      hosts: RealHost[];
      line: Line | null;
    },
  ) {
    this.directory = parts.directory;
    this.database = parts.database;
    this.#hosts = new Map(parts.hosts.map((host) => [host.name, host]));
    this.coordinator = parts.coordinator;
    this.connectorPort = parts.connectorPort;
    this.readOnlyPort = parts.readOnlyPort;
    this.#line = parts.line;
    this.#ended = new AbortController();
    this.client = clientFor(parts.coordinator.url, parts.coordinator.adminToken, this.#ended.signal);
    // A server's shared memory can only be listed while the server runs, and a test may kill it at any time.
    let dueMs = 0;
    this.#scanTimer = setInterval(() => {
      const beganMs = performance.now();
      if (beganMs < dueMs) return;
      this.#recordSharedMemory();
      dueMs = beganMs + (performance.now() - beganMs) / SCAN_TIME_SHARE;
    }, SHARED_MEMORY_SCAN_MS);
    const removeSource = addEvidenceSource(`the events of ${this.directory}`, () => this.#lastEvents());
    this.#ended.signal.addEventListener("abort", removeSource);
  }

  /**
   * Copies the pristine members into `directory`, and starts everything. The dataservice is being bootstrapped when this
   * returns.
   */
  static async start(
    directory: string,
    pristine: Pristine,
    {
      count = MEMBERS.length,
      startServers = startReadOnly,
      create = {},
      leaseFirewall,
      server: more = {},
      connector: connectorExtras = {},
      hasMemberConnectors = false,
      roundTripMs = 0,
      agentRex,
      coordinatorRex,
      readOnlyFallback = false,
      isMonitored = false,
      binDirectoryOf = () => pristine.binDirectory,
    }: StartOptions = {},
  ): Promise<RealCluster> {
    const { database, account } = pristine;
    makeDirectory(directory);
    const members = await cloneMembers(directory, { ...pristine, members: pristine.members.slice(0, count) });
    const [coordinator, [connectorPort = 0, readOnlyPort = 0]] = await Promise.all([
      RealCoordinator.start(join(directory, "coordinator"), coordinatorRex),
      fixedPorts(2),
      startServers(members, pristine),
    ]);
    const routers = hasMemberConnectors ? [] : [ROUTER];
    const tokens = await createDataservice(coordinator, members, { routers, ...create });
    const line = roundTripMs > 0 ? new Line(Number(new URL(coordinator.url).port), roundTripMs) : null;
    const coordinatorUrl = (await line?.open()) ?? coordinator.url;
    const connector = {
      port: connectorPort,
      readOnlyPort,
      readOnlyFallback,
      holdTimeoutMs: HOLD_TIMEOUT_MS,
      more: { ...(database.engine !== "postgres" && { protocol: '"mysql"' }), ...connectorExtras },
    };
    const names = [...members.map(({ name }) => name), ...routers];
    const memberPorts = hasMemberConnectors ? [connectorPort, ...(await fixedPorts(members.length - 1))] : [];
    const monitoringPorts = isMonitored ? await fixedPorts(names.length) : [];
    const hosts = names.map((name, index) => {
      const member = members.find((each) => each.name === name);
      const port = memberPorts[index];
      const own = port === undefined ? null : { port, holdTimeoutMs: HOLD_TIMEOUT_MS, more: connector.more };
      return new RealHost({
        name,
        dataservice: DATASERVICE,
        directory: join(directory, `${name}-agent`),
        coordinatorUrl,
        token: tokens.get(name) ?? "",
        rex: agentRex,
        server: member ? { database, member, binDirectory: binDirectoryOf(name), account, leaseFirewall, more } : null,
        connector: name === ROUTER ? connector : own,
        monitoringPort: monitoringPorts[index],
      });
    });
    const cluster = new RealCluster({
      database,
      directory,
      coordinator,
      connectorPort,
      readOnlyPort,
      hosts,
      line,
    });
    await Promise.all(hosts.map((host) => host.startAgent()));
    return cluster;
  }

  get hosts(): ReadonlyMap<string, RealHost> {
    return this.#hosts;
  }

  /**
   * Starts a host that was added to the dataservice: a read-only server, and an agent that uses `token`. With
   * `isEmpty`, the host has an empty data directory and no running server. An earlier host of the same name keeps
   * running.
   */
  async addMember(
    name: string,
    token: string,
    pristine: Pristine,
    { isEmpty = false, more = {} }: { isEmpty?: boolean; more?: Record<string, string> } = {},
  ): Promise<void> {
    const { binDirectory, account } = pristine;
    const old = this.#hosts.get(name);
    const directory = old ? join(this.directory, "new") : this.directory;
    if (old) {
      this.#hosts.set(`old ${name}`, old);
      makeDirectory(directory);
    }
    const member = await createExtraMember(directory, name, pristine);
    if (isEmpty) emptyDirectory(member.dataDirectory);
    else await startReadOnly([member], pristine);
    const host = new RealHost({
      name,
      dataservice: DATASERVICE,
      directory: join(directory, `${name}-agent`),
      coordinatorUrl: this.coordinator.url,
      token,
      server: { database: pristine.database, member, binDirectory, account, more },
      connector: null,
    });
    this.#hosts.set(name, host);
    await host.startAgent();
  }

  /** If there is no such host, throws an Error that lists the existing ones. */
  host(name: string): RealHost {
    const host = this.hosts.get(name);
    if (!host) throw new Error(`there is no host '${name}': the hosts are ${[...this.hosts.keys()].join(", ")}`);
    return host;
  }

  member(name: string | null): RealMember {
    const { server } = this.host(name ?? "").plan;
    if (!server) throw new Error(`${name} has no server`);
    return server.member;
  }

  /** Every member's server, for clients that connect directly. */
  get servers(): { member: string; port: number }[] {
    return [...this.hosts.values()].flatMap(({ name, plan }) =>
      plan.server ? [{ member: name, port: plan.server.member.port }] : [],
    );
  }

  status(): Promise<Status> {
    return this.client.status(DATASERVICE);
  }

  /** Runs the `rex` command as a child process, by default with the administrator's token. */
  rex(args: readonly string[], { stdin, token }: { stdin?: string; token?: string } = {}): Promise<ProcessResult> {
    return runRex(args, {
      environment: this.rexEnvironment(token),
      timeoutMs: REX_MS,
      ...(stdin === undefined ? {} : { stdin }),
    });
  }

  /** Creates an operator's or a viewer's token and returns its text. */
  async createToken(kind: "operator" | "viewer", label?: string): Promise<string> {
    const { url, adminToken } = this.coordinator;
    const spec = { kind, ...(label === undefined ? {} : { label }) };
    return (await createToken({ url, adminToken, dataservice: DATASERVICE }, spec)).token;
  }

  /** Returns the environment variables that point `rex` at this dataservice. */
  rexEnvironment(token = this.coordinator.adminToken): Record<string, string> {
    return { REX_URL: this.coordinator.url, REX_TOKEN: token, REX_SERVICE: DATASERVICE };
  }

  /** Waits until there is a primary in an epoch after `afterEpoch`. */
  untilPrimary({ afterEpoch, deadlineMs = ONLINE_MS }: { afterEpoch: number; deadlineMs?: number }): Promise<Status> {
    return this.#untilStatus("a primary", deadlineMs, (status) => {
      if (status.primary === null) return notYet(`there is none: ${summarizeStatus(status)}`);
      if (status.epoch <= afterEpoch) return notYet(`it is still '${status.primary}' of epoch ${status.epoch}`);
      return status;
    });
  }

  /**
   * Waits until a failover would need only the replicas that acknowledge writes now. In asynchronous mode that is true
   * at once. A new primary's first sync set includes the old primary, and stays in force until a replica is ONLINE.
   */
  untilSettled(deadlineMs = ONLINE_MS): Promise<Status> {
    return this.#untilStatus("a settled sync set", deadlineMs, (status) => {
      const { durability, datasources } = status;
      const offline = datasources.filter(
        ({ member, state }) => state !== "online" && durability.members.includes(member),
      );
      return durability.settled && offline.length === 0 ? status : notYet(JSON.stringify(durability));
    });
  }

  /**
   * Waits until the primary, the replicas that stream from it, and the connector are ONLINE. Hosts that `excluded`
   * returns are ignored.
   */
  untilOnline(excluded: (status: Status) => readonly string[] = () => [], deadlineMs = ONLINE_MS): Promise<Status> {
    return this.#untilStatus("the whole dataservice ONLINE", deadlineMs, (status) => {
      const connectors = [...this.hosts.values()].filter(({ plan }) => plan.connector).map(({ name }) => name);
      const missing = listNotOnline(status, excluded(status), connectors);
      return missing.length === 0 ? status : notYet(missing.join("; "));
    });
  }

  /**
   * Stops all processes and removes the cluster's files. It is safe to call this twice. Returns a list of what was left
   * behind.
   */
  end(): Promise<string[]> {
    this.#end ??= this.#tearDown();
    return this.#end;
  }

  /** Aborted as soon as `end` is called. */
  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  async #tearDown(): Promise<string[]> {
    clearInterval(this.#scanTimer);
    this.#ended.abort();
    this.#recordSharedMemory();
    const hosts = [...this.hosts.values()];
    await Promise.all([...hosts.map((host) => host.endAgent()), this.coordinator.end()]);
    await this.#line?.close();
    const none: SharedMemory = { files: [], segments: [] };
    return clearDirectory(this.directory, hosts.map((host) => host.sharedMemory).reduce(joinSharedMemory, none));
  }

  #untilStatus<T>(what: string, deadlineMs: number, check: (status: Status) => T | NotYet): Promise<Found<T>> {
    return until(what, { deadlineMs, everyMs: POLL_EVERY_MS }, async () => {
      const seen = await this.status()
        .then(check)
        .catch((error: Error) => notYet(error.message));
      return seen instanceof NotYet ? notYet([seen.state, ...(await this.#describeFailedAgents())].join("; ")) : seen;
    });
  }

  /** Describes each failed agent on one line, because a run's summary keeps only the first line of a failure. */
  async #describeFailedAgents(): Promise<string[]> {
    const failures = await Promise.all([...this.hosts.values()].map((host) => host.agentFailure()));
    return failures.filter((text) => text !== null).map((text) => text.replace(/\n(?:.*\n)*/, " "));
  }

  async #lastEvents(): Promise<string> {
    const { last } = await this.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
    const { events } = await this.client.events(DATASERVICE, Math.max(0, last - EVENTS_PRINTED));
    return events
      .map(({ wallMs, kind, data }) => `${new Date(wallMs).toISOString()} ${kind} ${JSON.stringify(data)}`)
      .join("\n");
  }

  #recordSharedMemory(): void {
    for (const host of this.hosts.values()) host.recordSharedMemory();
  }
}

async function createDataservice(
  coordinator: RealCoordinator,
  members: readonly RealMember[],
  create: CreateOptions,
): Promise<Map<string, string>> {
  const client = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(CREATE_MS));
  const { tokens } = await client.create({
    name: DATASERVICE,
    members: members.map(({ name }) => ({ name })),
    primary: FIRST_PRIMARY,
    durability: "async",
    ...create,
  });
  return new Map(tokens.map(({ host, token }) => [host, token]));
}

function summarizeStatus({ policy, datasources, problems }: Status): string {
  const members = datasources.map(
    ({ member, state, reason, dataserver }) => `${member} ${state}(${reason.kind}), its server ${dataserver.state}`,
  );
  return [policy, ...members, ...problems.map(({ code }) => code)].join("; ");
}

function listNotOnline(status: Status, except: readonly string[], connectors: readonly string[]): string[] {
  if (!status.founded) return ["it is not bootstrapped yet"];
  if (status.primary === null) return ["there is no primary"];
  const members = status.datasources
    .filter(({ member }) => !except.includes(member))
    .filter(({ member, state, replicator }) => {
      // A replica may still be streaming from the old primary, which is now a replica too.
      const hasRightUpstream = member === status.primary || replicator.upstream === status.primary;
      return state !== "online" || replicator.state !== "online" || !hasRightUpstream;
    })
    .map(
      ({ member, state, replicator }) => `${member} is ${state}, its replicator ${Object.values(replicator).join(" ")}`,
    );
  const routers = connectors.flatMap((name) => {
    const state = status.routers.find(({ host }) => host === name)?.state ?? "not heard of";
    return state === "online" || except.includes(name) ? [] : `the connector of ${name} is ${state}`;
  });
  return [...members, ...routers];
}
