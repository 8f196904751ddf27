/**
 * The keep-alive connections from an agent to its peers, so that no request during a failover waits for a handshake.
 * Spec: PEER-4
 */
import { Agent } from "node:http";
import type { LookupFunction, Socket } from "node:net";
import { callbackify } from "node:util";
import { Deadline } from "../../os/deadline.ts";
import { type PeerTarget, requestPeer, type OutgoingPeerRequest, StaleConnection } from "./signed-request.ts";
import { CONNECT_TIMEOUT_MS, connectTo } from "./connect.ts";

/** The timeout is multiplied by this on a new connection, because TCP and TLS add two round trips. */
const NEW_CONNECTION_FACTOR = 3;
/** An idle connection is used at least this often, because firewalls and the peer drop idle ones. */
const REFRESH_MS = 30_000;
/** The pause after a failed connection attempt. It doubles up to `REFRESH_MS`. */
const FIRST_PAUSE_MS = 500;

interface RequestLimits {
  timeoutMs: number;
  /** Whether the timeout applies unchanged even if the request needs a new connection. */
  isStrict?: boolean;
  maxBytes?: number;
}

export class PeerLinks {
  readonly #lookup: LookupFunction | undefined;
  readonly #links = new Map<string, PeerLink>();
  #isClosed = false;

  constructor(lookup: LookupFunction | undefined) {
    this.#lookup = lookup;
  }

  /** Like `requestPeer`, but retries on a stale connection. That is safe because every peer request may be repeated. */
  async request(
    peer: PeerTarget,
    peerRequest: OutgoingPeerRequest,
    { timeoutMs, isStrict = false, ...limits }: RequestLimits,
  ) {
    const link = this.#linkTo(peer);
    const deadline = new Deadline(timeoutMs * (isStrict || link.hasIdle ? 1 : NEW_CONNECTION_FACTOR));
    for (;;) {
      try {
        return await requestPeer(peer, peerRequest, {
          ...limits,
          agent: link,
          timeoutMs: Math.ceil(deadline.remainingMs),
        });
      } catch (error) {
        if (!(error instanceof StaleConnection) || deadline.isExpired) throw error;
      }
    }
  }

  /** Opens or refreshes the connection to a peer in the background, if that is due. */
  keepOpen(peer: PeerTarget, greeting: OutgoingPeerRequest): void {
    if (!this.#isClosed) void this.#linkTo(peer).refresh(greeting);
  }

  close(): void {
    this.#isClosed = true;
    for (const link of this.#links.values()) link.close();
  }

  #linkTo(peer: PeerTarget): PeerLink {
    if (this.#isClosed) throw new Error("the peer channel is closed");
    const known = this.#links.get(peer.to);
    if (known?.leadsTo(peer)) return known;
    known?.close();
    const link = new PeerLink(peer, this.#lookup);
    this.#links.set(peer.to, link);
    return link;
  }
}

/** The connections to one peer, at one address and under one key. */
class PeerLink extends Agent {
  readonly #peer: PeerTarget;
  readonly #lookup: LookupFunction | undefined;
  readonly #attempts = new Set<AbortController>();
  readonly #open = new Set<Socket>();
  #isClosed = false;
  #refreshedMs = Number.NEGATIVE_INFINITY;
  #pauseMs = FIRST_PAUSE_MS;

  constructor(peer: PeerTarget, lookup: LookupFunction | undefined) {
    super({ keepAlive: true, keepAliveMsecs: 2 * REFRESH_MS, maxFreeSockets: 2 });
    this.#peer = peer;
    this.#lookup = lookup;
  }

  get hasIdle(): boolean {
    return Object.keys(this.freeSockets).length > 0;
  }

  leadsTo({ endpoint, key }: PeerTarget): boolean {
    const own = this.#peer;
    return own.key === key && own.endpoint.host === endpoint.host && own.endpoint.port === endpoint.port;
  }

  override createConnection(_: unknown, done?: (error: Error | null, socket: Socket) => void): undefined {
    if (done) callbackify(() => this.#connect())(done);
  }

  async #connect(): Promise<Socket> {
    const attempt = new AbortController();
    const timer = setTimeout(() => attempt.abort(), CONNECT_TIMEOUT_MS);
    if (this.#isClosed) attempt.abort();
    this.#attempts.add(attempt);
    try {
      const socket = await connectTo(this.#peer, { signal: attempt.signal, lookup: this.#lookup });
      this.#open.add(socket);
      return socket.once("close", () => this.#open.delete(socket));
    } finally {
      clearTimeout(timer);
      this.#attempts.delete(attempt);
    }
  }

  async refresh(greeting: OutgoingPeerRequest): Promise<void> {
    const nowMs = performance.now();
    if (nowMs - this.#refreshedMs < (this.#open.size > 0 ? REFRESH_MS : this.#pauseMs)) return;
    this.#refreshedMs = nowMs;
    this.#pauseMs = Math.min(2 * this.#pauseMs, REFRESH_MS);
    const limits = { agent: this, timeoutMs: CONNECT_TIMEOUT_MS };
    if (await requestPeer(this.#peer, greeting, limits).catch(() => null)) this.#pauseMs = FIRST_PAUSE_MS;
  }

  close(): void {
    this.#isClosed = true;
    for (const attempt of this.#attempts) attempt.abort();
    for (const socket of this.#open) socket.destroy();
  }
}
