/**
 * Connections that only monitor: whether the local server accepts new connections, and whether the upstream is alive.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Observation } from "./engine.ts";
import { Deadline, OutOfTime, withTimeout } from "../os/deadline.ts";
import { until } from "../os/wait.ts";
import { awakeMs } from "../os/awake-clock.ts";

// `AcceptWatch` checks whether a primary still responds to new connections. The agent's own session is long-lived, and
// keeps working without the process or thread that accepts new ones. So the agent connects periodically, and waits for
// the server's first byte. Any byte will do: a server that is full or rejects the login has still responded. A packet
// filter in front of the TCP port is not noticed here, and replicas are not watched. Spec: FENCE-8

/**
 * Opens a connection, and calls `onEnd` when the server has responded or the connection has failed. Returns a function
 * that closes it.
 */
export type Dial = (onEnd: () => void) => () => void;

export interface AcceptWatchOptions {
  dial: Dial;
  /** The interval between connections. Each one costs the server a process or a thread. */
  everyMs: number;
  /**
   * Whether the process that accepts connections is in the stopped state. Called at every probe, and must not throw.
   */
  isStopped?: () => boolean;
}

/**
 * Measures how long the primary has left a new connection unanswered, so that the coordinator can replace a primary
 * that clients can no longer connect to. Spec: FENCE-8
 */
export class AcceptWatch {
  readonly #options: AcceptWatchOptions;
  /** When the next connection is due, or null while the server is not a primary. */
  #dueMs: number | null = null;
  #attempt: { isPending: boolean; close: () => void } | null = null;
  /**
   * The time of the first probe, in an unbroken series, that found the new connection still unanswered. The wait counts
   * from that probe and not from the connection's start, because a paused agent may see a response late.
   */
  #sinceMs: number | null = null;

  constructor(options: AcceptWatchOptions) {
    this.#options = options;
  }

  /** Adds `acceptWaitMs` to an observation. */
  annotate(observation: Observation): Observation {
    const { report, health } = observation;
    // A writable server is watched. So is a server that has never responded to this agent, because it may be a primary.
    // If a known primary stops responding, that counts as a stalled commit instead.
    const isWatched =
      report.state === "running" ? report.writable : report.state === "unresponsive" && health.commitWaitMs === null;
    if (!isWatched) {
      this.close();
      return observation;
    }
    const nowMs = awakeMs();
    const isWaiting = this.#attempt?.isPending === true || this.#options.isStopped?.() === true;
    this.#sinceMs = isWaiting ? (this.#sinceMs ?? nowMs) : null;
    this.#dueMs ??= nowMs + this.#options.everyMs;
    if (!isWaiting && nowMs >= this.#dueMs) this.#dial(nowMs);
    if (this.#sinceMs === null) return observation;
    return { ...observation, health: { ...health, acceptWaitMs: Math.round(nowMs - this.#sinceMs) } };
  }

  /** Brings the next connection forward, for when something else suggests that it would hang. */
  checkWithin(ms: number): void {
    if (this.#dueMs !== null) this.#dueMs = Math.min(this.#dueMs, awakeMs() + ms);
  }

  close(): void {
    this.#attempt?.close();
    this.#attempt = null;
    this.#dueMs = null;
    this.#sinceMs = null;
  }

  #dial(nowMs: number): void {
    this.#attempt?.close();
    this.#dueMs = nowMs + this.#options.everyMs;
    const attempt = { isPending: true, close: () => {} };
    this.#attempt = attempt;
    attempt.close = this.#options.dial(() => (attempt.isPending = false));
  }
}

// `UpstreamWatch` keeps an idle connection to the upstream's server. When that server dies, the kernel closes the
// connection within milliseconds, long before the replication stream times out.

const CONNECT_TIMEOUT_MS = 2_000;
const BACKOFF_MS = { first: 250, last: 2_000 };
/**
 * After the upstream has closed this connection, the agent waits up to this long for the local server's replication
 * receiver to exit. Then it reports the loss anyway.
 */
const SETTLE_MS = 300;
const SETTLE_EVERY_MS = 5;
/** The timeout of one query about the receiver. */
const QUERY_TIMEOUT_MS = 300;

interface IdleConnection {
  connect: () => Promise<unknown>;
  discard: () => void;
}

export interface UpstreamWatchOptions {
  /** The connection must call `onEnd` when the upstream closes it. */
  connectionTo: (upstream: Endpoint, onEnd: () => void) => IdleConnection;
  /** Whether the local receiver has exited, so that the received log is final. A timeout or an error counts as true. */
  hasReceiverEnded: () => Promise<boolean>;
  onLost: () => void;
}

/**
 * Notices when the upstream's server goes away, and measures how long it has been unreachable. The coordinator uses
 * that time to replace a synchronous primary that its replicas cannot reach. Spec: FREEZE-1, FENCE-9
 */
export class UpstreamWatch {
  readonly #options: UpstreamWatchOptions;
  #upstream: Endpoint | null = null;
  #connection: IdleConnection | null = null;
  #timer: NodeJS.Timeout | null = null;
  #wasReached = false;
  /** When the first of the consecutive unanswered connection attempts began. */
  #unreachedSinceMs: number | null = null;

  constructor(options: UpstreamWatchOptions) {
    this.#options = options;
  }

  /**
   * Adds to an observation how long the upstream has been unreachable, and its address.
   *
   * That is reported only for an upstream that was reached before, so a port that is closed everywhere causes one
   * failover at most. A refused login is an answer. A silent host is noticed when TCP keepalive ends the idle
   * connection, after 11 s. Spec: FENCE-9
   */
  annotate(observation: Observation): Observation {
    if (!this.#upstream || !this.#wasReached || this.#unreachedSinceMs === null) return observation;
    const { host, port } = this.#upstream;
    const upstreamWaitMs = Math.round(awakeMs() - this.#unreachedSinceMs);
    return { ...observation, health: { ...observation.health, upstreamWaitMs, unreached: { host, port } } };
  }

  /** Watches `upstream` from now on. Null ends the watch. */
  watch(upstream: Endpoint | null): void {
    if (isSame(upstream, this.#upstream)) return;
    this.close();
    this.#upstream = upstream;
    if (upstream) void this.#connect(upstream, BACKOFF_MS.first);
  }

  close(): void {
    if (this.#timer) clearTimeout(this.#timer);
    this.#connection?.discard();
    this.#timer = null;
    this.#connection = null;
    this.#upstream = null;
    this.#wasReached = false;
  }

  async #connect(upstream: Endpoint, backoffMs: number): Promise<void> {
    const connection = this.#options.connectionTo(upstream, () => void this.#onConnectionEnd(connection, upstream));
    this.#connection = connection;
    const beganMs = awakeMs();
    try {
      await withTimeout(connection.connect(), CONNECT_TIMEOUT_MS, "the upstream");
      if (this.#connection === connection) [this.#wasReached, this.#unreachedSinceMs] = [true, null];
    } catch (error) {
      connection.discard();
      if (this.#connection !== connection) return;
      const { code, syscall } = error as NodeJS.ErrnoException;
      const isUnanswered = error instanceof OutOfTime || syscall === "connect" || code === "ECONNREFUSED";
      this.#unreachedSinceMs = isUnanswered ? (this.#unreachedSinceMs ?? beganMs) : null;
      // A failed connection is not reported as a lost upstream, because the server may still be streaming from it. If
      // the stream does end, the regular polls notice that too, only later.
      this.#retry(upstream, backoffMs);
    }
  }

  #retry(upstream: Endpoint, backoffMs: number): void {
    const next = Math.min(BACKOFF_MS.last, backoffMs * 2);
    this.#timer = setTimeout(() => void this.#connect(upstream, next), backoffMs);
    this.#timer.unref();
  }

  async #onConnectionEnd(connection: IdleConnection, upstream: Endpoint): Promise<void> {
    const isWatched = () => this.#connection === connection;
    const hasEnded = () =>
      withTimeout(this.#options.hasReceiverEnded(), QUERY_TIMEOUT_MS, "the server").catch(() => true);
    const deadline = new Deadline(SETTLE_MS);
    await until({ everyMs: SETTLE_EVERY_MS }, () => !isWatched() || deadline.isExpired || hasEnded());
    if (!isWatched()) return;
    this.#options.onLost();
    this.#retry(upstream, BACKOFF_MS.first);
  }
}

function isSame(a: Endpoint | null, b: Endpoint | null): boolean {
  return a === b || (a !== null && b !== null && a.host === b.host && a.port === b.port);
}
