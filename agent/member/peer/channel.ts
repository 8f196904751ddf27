/**
 * This agent's end of the peer channel: what it knows about its peers, how it serves their requests, and the requests
 * that it sends them.
 */
import type { LookupFunction, Socket } from "node:net";
import type {
  Endpoint,
  Peer,
  PromiseRequest,
  PromiseTerms,
  ReaderRequest,
  Reply,
  Route,
  ServerKey,
  Upstream,
} from "#shared/domain/messages.ts";
import { TAIL_TIMEOUT_FACTOR } from "#shared/domain/timing.ts";
import { readJson } from "../../os/json.ts";
import { Deadline, OutOfTime } from "../../os/deadline.ts";
import { ThrottledSignal } from "../../os/throttled-signal.ts";
import type { ConfigurationSource } from "../../engine/configuration.ts";
import type { CopyRequest, CopySource } from "../../engine/engine.ts";
import type { InspectSession } from "../../engine/session-state.ts";
import { type AddressBookPort, withNewest } from "./address-book.ts";
import type { PeerTarget, OutgoingPeerRequest } from "./signed-request.ts";
import { tunnelThrough } from "./connect.ts";
import { CopyServer, fetchCopy } from "./copy.ts";
import { PeerLinks } from "./links.ts";
import {
  ANNOUNCE,
  HELLO,
  PROMISE,
  type PeerHandlers,
  READER,
  parseReaderResponse,
  parseRouteResponse,
  ROUTE,
  SERVER_KEY,
} from "./requests.ts";
import { PeerSender } from "./sender.ts";
import { listenToPeers } from "./server.ts";
import { SESSION, zSessionState } from "./session.ts";
import { MAX_TAIL_RESPONSE_BYTES, TAIL, type TailRequest } from "./tail.ts";
import { PollRelay, type Destination } from "./tunnel.ts";
import { pause, repeat } from "../../os/wait.ts";
import { zPromiseResponse } from "#shared/domain/wire/promises.ts";
import { zServerKey } from "#shared/domain/wire/common.ts";

/** The minimum interval between polls that are triggered by nudges. Spec: PEER-1 */
const NUDGE_INTERVAL_MS = 20;
/**
 * The timeout of a request for a promise. The next request may be sent before it has passed. A slow response is still
 * valid, and counts from when its own request was sent.
 */
const PROMISE_TIMEOUT_MS = 1_000;
const ROUTE_TIMEOUT_MS = 500;
const SESSION_TIMEOUT_MS = 2_000;
/**
 * While a piece of log is being fetched, the peer is checked for liveness at intervals of this fraction of the timeout.
 */
const HELLO_SHARE = 0.1;
/** The number of peers through which one poll is tunnelled in parallel. */
const MAX_TUNNELS = 3;

export interface PeerChannelOptions {
  /** This host's name. */
  self: string;
  host: string;
  /** 0 lets the system choose. */
  port: number;
  /** The address at which peers reach this agent, if it differs from the listening address. */
  reachedAt?: string | undefined;
  /** A peer hints that something has happened. */
  onNudge: () => void;
  onFailure: (peer: string, error: Error) => void;
  /**
   * Handlers for the other peer requests. Without them, this agent serves no promises, no routes and no log of a dead
   * primary.
   */
  handlers?: Partial<Omit<PeerHandlers, "onNudge">>;
  /** Makes copies of this host's server. If it is null or absent, this agent serves no copies. */
  copySource?: CopySource | null;
  /** Reads the server's configuration for joining hosts. If it is null or absent, this agent serves none. */
  configuration?: ConfigurationSource | null;
  /** The peers to which a connection is kept open in advance: all on a member's host. The default is none. */
  staysConnectedTo?: "all" | "primary";
  /** This agent's coordinator, to which it relays its peers' polls. Without it, no polls are relayed. */
  coordinator?: () => Destination;
  /** Keys that are accepted besides that of the newest reply, during a key rotation. */
  otherKeys?: () => readonly string[];
  /** Stores the peers for the next start. Without it, a restarted agent knows no peers. */
  book?: AddressBookPort;
  /** Resolves the name of a peer or of the coordinator; the system's resolver by default. */
  lookup?: LookupFunction;
}

interface PeerDirectory {
  /** The peers that the newest reply names. A coordinator that has just started knows only a few. */
  peers: readonly Peer[];
  /** The last known address of each peer, the newest first. */
  known: readonly Peer[];
  key: string | null;
  /** The primary, according to the newest read-write route. */
  writers: string | null;
  readers: Route | undefined;
}

/** Opens a tunnel to the coordinator through a peer. */
export type Detour = (signal: AbortSignal) => Promise<Socket>;

const NO_HANDLERS: Omit<PeerHandlers, "onNudge"> = {
  onPromise: () => Promise.resolve("not-founded"),
  route: () => null,
  readable: () => null,
  giveTail: () => Promise.resolve(null),
};

export class PeerChannel {
  readonly endpoint: Endpoint;
  readonly #sender: PeerSender;
  readonly #nudged: ThrottledSignal;
  readonly #stopListening: () => Promise<void>;
  readonly #directory: PeerDirectory;
  readonly #book: AddressBookPort | undefined;
  readonly #self: string;
  readonly #onFailure: PeerChannelOptions["onFailure"];
  readonly #lookup: LookupFunction | undefined;
  readonly #links: PeerLinks;
  readonly #staysConnectedTo: PeerChannelOptions["staysConnectedTo"];

  private constructor(
    options: PeerChannelOptions,
    parts: { endpoint: Endpoint; nudged: ThrottledSignal; close: () => Promise<void>; directory: PeerDirectory },
  ) {
    this.#lookup = options.lookup;
    this.#links = new PeerLinks(options.lookup);
    this.#staysConnectedTo = options.staysConnectedTo;
    this.#book = options.book;
    this.#self = options.self;
    this.#onFailure = options.onFailure;
    this.#sender = new PeerSender(this.#links, options.onFailure);
    this.endpoint = parts.endpoint;
    this.#nudged = parts.nudged;
    this.#stopListening = parts.close;
    this.#directory = parts.directory;
  }

  /** Rejects with the system's error when it cannot listen. */
  static async open(options: PeerChannelOptions): Promise<PeerChannel> {
    const { self, host, port, onNudge, coordinator, book, lookup } = options;
    const stored = book?.read() ?? null;
    const directory: PeerDirectory = {
      peers: [],
      known: stored?.peers ?? [],
      key: stored?.key ?? null,
      writers: stored?.writers ?? null,
      readers: stored?.readers,
    };
    const nudged = new ThrottledSignal(NUDGE_INTERVAL_MS, onNudge);
    const handlers = { ...NO_HANDLERS, ...options.handlers, onNudge: () => nudged.raise() };
    const relay = coordinator ? new PollRelay(coordinator, lookup) : null;
    const carry = (socket: Socket, head: Buffer): void => (relay ? relay.carry(socket, head) : void socket.destroy());
    const copies = new CopyServer(options.copySource ?? null);
    const keys = () => (directory.key === null ? [] : [directory.key, ...(options.otherKeys?.() ?? [])]);
    const listening = {
      self,
      keys,
      handlers,
      copies,
      carry,
      configuration: options.configuration,
    };
    // Tries the previous port first, because peers keep using it until a coordinator tells them another. Spec: NET-3
    const before = port === 0 ? (stored?.port ?? null) : null;
    const server = await (before === null
      ? listenToPeers({ host, port }, listening)
      : listenToPeers({ host, port: before }, listening).catch(() => listenToPeers({ host, port }, listening)));
    const close = async (): Promise<void> => {
      relay?.close();
      await server.close();
    };
    const endpoint = { host: options.reachedAt ?? host, port: server.port };
    return new PeerChannel(options, { endpoint, nudged, close, directory });
  }

  /** Takes the peers, their shared key, the primary's name and the replicas from a reply, and stores them for the next start. */
  learn({ peers, peerKey, routes = [] }: Pick<Reply, "peers" | "peerKey"> & Partial<Pick<Reply, "routes">>): void {
    const directory = this.#directory;
    directory.peers = peers;
    directory.known = withNewest(peers, directory.known);
    directory.key = peerKey === "" ? null : peerKey;
    for (const route of routes) {
      if (route.service === "read-write" && route.target) directory.writers = route.target.member;
      if (route.service === "read-only") directory.readers = route;
    }
    const { known, key, writers, readers } = directory;
    if (key !== null)
      this.#book?.write({ key, port: this.endpoint.port, peers: [...known], writers, ...(readers && { readers }) });
    // Deferred, so that the reply's orders are handled first.
    if (this.#staysConnectedTo) setImmediate(() => this.#stayConnected());
  }

  #stayConnected(): void {
    const { peers, writers } = this.#directory;
    const wanted = peers.filter(({ host }) => this.#staysConnectedTo === "all" || host === writers);
    const greeting = this.#staysConnectedTo === "all" ? ANNOUNCE : HELLO;
    for (const peer of wanted.flatMap(({ host }) => this.#findTarget(host) ?? [])) this.#links.keepOpen(peer, greeting);
  }

  /** The primary, according to the newest read-write route that this process or an earlier one received. */
  get writers(): string | null {
    return this.#directory.writers;
  }

  /** The newest list of replicas that this process or an earlier one received. */
  get readers(): Route | undefined {
    return this.#directory.readers;
  }

  /** Sends a nudge to each of these hosts that is known. Nothing waits for it. */
  nudge(hosts: readonly string[]): void {
    const targets = this.#directory.peers.filter(({ host }) => hosts.includes(host));
    this.#sender.nudge(targets.flatMap(({ host }) => this.#findTarget(host) ?? []));
  }

  /** Asks each of these members for a promise. `onPromise` is called only for promises that are given. */
  askPromises(
    of: readonly string[],
    request: PromiseRequest,
    onPromise: (by: string, terms: PromiseTerms) => void,
    onRefusal?: (by: string, refusal: string) => void,
  ): void {
    for (const to of of) {
      this.#request(to, { ...PROMISE, body: JSON.stringify(request) }, PROMISE_TIMEOUT_MS).then(
        ({ status, body }) => {
          const { refusal, ...terms } = readJson(body, zPromiseResponse) ?? {};
          if (status === 200) return onPromise(to, terms);
          if (refusal !== undefined) onRefusal?.(to, refusal);
          return this.#onFailure(to, new Error(`no promise: ${body}`));
        },
        (error: Error) => this.#onFailure(to, error),
      );
    }
  }

  /**
   * Asks the agent of `member` for a read-write route to its own server. Returns null unless it confirms that it is the
   * primary and holds a lease.
   */
  askRoute(member: string): Promise<Route | null> {
    return this.#queryMember(member, { ...ROUTE, body: "" }, parseRouteResponse);
  }

  /** Asks the agent of `member` for the address at which its server may be read. Returns null if it may not be read. */
  askReader(member: string, peerRequest: ReaderRequest): Promise<Upstream | null> {
    return this.#queryMember(member, { ...READER, body: JSON.stringify(peerRequest) }, parseReaderResponse);
  }

  /** An agent before protocol version 8 does not know the path, and so answers like one whose commits do not wait. */
  readonly inspectSession: InspectSession = async (member, question) => {
    const { status, body } = await this.#request(
      member,
      { ...SESSION, body: JSON.stringify(question) },
      SESSION_TIMEOUT_MS,
    );
    return status === 404 ? null : zSessionState.parse(JSON.parse(body));
  };

  /** Returns undefined if the member's agent reports no keys. Rejects if it does not answer. Spec: TLS-5 */
  async askServerKey(member: string): Promise<ServerKey | undefined> {
    const { status, body } = await this.#request(member, SERVER_KEY, ROUTE_TIMEOUT_MS);
    return status === 404 ? undefined : zServerKey.parse(JSON.parse(body));
  }

  /**
   * Fetches a piece of the log of a peer's dead server. Rejects when the peer has been silent for `withinMs`. If the
   * peer responds to liveness checks meanwhile, it is still reading the log, and gets `TAIL_TIMEOUT_FACTOR` times as
   * long. Spec: PEER-2, CHOOSE-10
   */
  async fetchTail({ host: to, endpoint }: Peer, wanted: TailRequest, withinMs: number): Promise<Buffer> {
    const { key } = this.#directory;
    if (key === null) throw new Error("no key for the peer channel yet");
    const peerRequest = { ...TAIL, body: JSON.stringify(wanted) };
    const peer = { from: this.#self, to, endpoint, key };
    const limits = {
      timeoutMs: Math.ceil(TAIL_TIMEOUT_FACTOR * withinMs),
      isStrict: true,
      maxBytes: MAX_TAIL_RESPONSE_BYTES,
    };
    const done = new AbortController();
    const { status, body } = await Promise.race([
      this.#links.request(peer, peerRequest, limits),
      this.#untilSilent(peer, withinMs, done.signal),
    ]).finally(() => done.abort());
    if (status !== 200) throw new Error(`${to} answers HTTP ${status}`);
    return Buffer.from(body, "base64");
  }

  /** Rejects when the peer has not responded to any request for `ms`, or when the signal is aborted. */
  async #untilSilent(peer: PeerTarget, ms: number, signal: AbortSignal): Promise<never> {
    const deadline = new Deadline(ms);
    await pause(ms * HELLO_SHARE, { signal });
    await repeat({ everyMs: ms * HELLO_SHARE, signal }, async () => {
      const limits = { timeoutMs: deadline.remainingMs, isStrict: true };
      const isAlive = await this.#links.request(peer, HELLO, limits).catch(() => null);
      if (isAlive) deadline.restart();
      else if (deadline.isExpired) throw new OutOfTime(`the agent of '${peer.to}'`);
    });
    throw signal.reason;
  }

  /** Fetches a copy of the server of `member` from its agent. Spec: PEER-5 */
  async fetchCopy(member: string, request: CopyRequest): Promise<void> {
    const target = this.#findTarget(member);
    if (!target) throw new Error(`no address of the agent of '${member}' is known: check [peer] in its agent.toml`);
    await fetchCopy(target, request, this.#lookup);
  }

  /** Returns tunnels to the coordinator through other agents. */
  detours(): Detour[] {
    return this.#reachable(this.#directory.known)
      .slice(0, MAX_TUNNELS)
      .flatMap(({ host }) => {
        const target = this.#findTarget(host);
        return target ? [(signal: AbortSignal) => tunnelThrough(target, { signal, lookup: this.#lookup })] : [];
      });
  }

  /** Queries a member's agent about its own server. Returns null on a refusal, an error or a timeout. */
  async #queryMember<T>(
    member: string,
    peerRequest: OutgoingPeerRequest,
    read: (body: string) => T | null,
  ): Promise<T | null> {
    try {
      const { status, body } = await this.#request(member, peerRequest, ROUTE_TIMEOUT_MS);
      return status === 200 ? read(body) : null;
    } catch (error) {
      this.#onFailure(member, error as Error);
      return null;
    }
  }

  #request(to: string, peerRequest: OutgoingPeerRequest, timeoutMs: number) {
    const target = this.#findTarget(to);
    if (!target) return Promise.reject(new Error(`no address of '${to}' is known`));
    return this.#links.request(target, peerRequest, { timeoutMs });
  }

  #findTarget(to: string): PeerTarget | null {
    const { key, known } = this.#directory;
    const [peer] = this.#reachable(known.filter(({ host }) => host === to));
    return peer && key !== null ? { from: this.#self, to, endpoint: peer.endpoint, key } : null;
  }

  /**
   * Leaves out peers with a loopback address, unless this agent has one too. Such an address leads to a peer only when
   * all agents share one host.
   */
  #reachable(peers: readonly Peer[]): Peer[] {
    const isLocal = isLoopback(this.endpoint.host);
    return peers.filter(({ endpoint }) => isLocal || !isLoopback(endpoint.host));
  }

  async close(): Promise<void> {
    this.#nudged.close();
    this.#sender.close();
    this.#links.close();
    await this.#stopListening();
  }
}

function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || host.startsWith("127.");
}
