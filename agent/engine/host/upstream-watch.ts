/**
 * An idle connection to the upstream's server. When the upstream dies, the kernel closes it within milliseconds, long
 * before any timeout of the stream.
 */
import { setTimeout as pause } from "node:timers/promises";
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline, within } from "../../deadline.ts";

const CONNECT_TIMEOUT_MS = 2_000;
const BACKOFF_MS = { first: 250, last: 2_000 };
/** How long the local receiver may outlive this connection before the loss is reported anyway. */
const SETTLE_MS = 300;
const SETTLE_EVERY_MS = 5;
/** The time for one question about the receiver. */
const QUESTION_MS = 300;

interface IdleConnection {
  connect: () => Promise<unknown>;
  discard: () => void;
}

export interface UpstreamWatchOptions {
  /** `onEnd` is to be called when the upstream ends the connection. */
  connectionTo: (upstream: Endpoint, onEnd: () => void) => IdleConnection;
  /** Whether the local receiver has ended, so that the log it received is final. No answer counts as yes. */
  hasReceiverEnded: () => Promise<boolean>;
  onLost: () => void;
}

/** Spec: FREEZE-1 */
export class UpstreamWatch {
  readonly #options: UpstreamWatchOptions;
  #upstream: Endpoint | null = null;
  #connection: IdleConnection | null = null;
  #timer: NodeJS.Timeout | null = null;

  constructor(options: UpstreamWatchOptions) {
    this.#options = options;
  }

  /** Watches `upstream` from now on; null ends the watch. */
  watch(upstream: Endpoint | null): void {
    if (isSame(upstream, this.#upstream)) return;
    this.close();
    this.#upstream = upstream;
    if (upstream) this.#connect(upstream, BACKOFF_MS.first);
  }

  close(): void {
    if (this.#timer) clearTimeout(this.#timer);
    this.#connection?.discard();
    this.#timer = null;
    this.#connection = null;
    this.#upstream = null;
  }

  #connect(upstream: Endpoint, backoffMs: number): void {
    const connection = this.#options.connectionTo(upstream, () => void this.#ended(connection, upstream));
    this.#connection = connection;
    within(connection.connect(), CONNECT_TIMEOUT_MS, "the upstream").catch(() => {
      connection.discard();
      // The server still streams from an upstream that cannot be watched. The polls notice the stream's end, only
      // later.
      if (this.#connection === connection) this.#retry(upstream, backoffMs);
    });
  }

  #retry(upstream: Endpoint, backoffMs: number): void {
    const next = Math.min(BACKOFF_MS.last, backoffMs * 2);
    this.#timer = setTimeout(() => this.#connect(upstream, next), backoffMs);
    this.#timer.unref();
  }

  async #ended(connection: IdleConnection, upstream: Endpoint): Promise<void> {
    const isWatched = () => this.#connection === connection;
    const hasEnded = () => within(this.#options.hasReceiverEnded(), QUESTION_MS, "the server").catch(() => true);
    const deadline = new Deadline(SETTLE_MS);
    while (isWatched() && !deadline.isOver && !(await hasEnded())) await pause(SETTLE_EVERY_MS);
    if (!isWatched()) return;
    this.#options.onLost();
    this.#retry(upstream, BACKOFF_MS.first);
  }
}

function isSame(a: Endpoint | null, b: Endpoint | null): boolean {
  return a === b || (a !== null && b !== null && a.host === b.host && a.port === b.port);
}
