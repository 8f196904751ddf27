/** Streams the event log to clients as server-sent events. */
import type { EventLine, Status } from "#shared/protocol/api.ts";
import { STREAMED_STATUS_EVERY_MS } from "#shared/protocol/follow-events.ts";
import type { RpcResult } from "../rpc-result.ts";
import type { Store } from "./store.ts";
import { toEventLine, type StoredEvent } from "./events.ts";

/** Something is sent at least this often, so that both sides notice a broken connection. */
const HEARTBEAT_MS = 15_000;
/**
 * The stream ends after this long without an event. An object with an open stream is billed for duration, so a client
 * must show by a new request that it is still there.
 */
const MAX_QUIET_MS = 60_000;
/** A client that reads nothing for this long is considered gone. */
const STALLED_MS = 30_000;
/** How many events are read from storage at a time. */
const PAGE_SIZE = 100;
/** How soon a browser reconnects by itself. */
const RETRY_MS = 1_000;

export interface EventStreamOptions {
  store: Pick<Store, "events">;
  /** Only events after this one are sent. */
  after: number;
  /** Whether the client still has the right to read. */
  isAllowed: () => boolean;
  /** Removes from an event what this client may not see. */
  redact: (event: StoredEvent) => StoredEvent;
  /** If this is given, the heartbeats are more frequent and carry the status, so that the client need not poll it. */
  status?: (() => RpcResult<Status>) | undefined;
  /** Resolves when everything that was written so far is on disk. */
  persisted: () => Promise<void>;
}

export class EventStream {
  readonly readable: ReadableStream<Uint8Array>;
  readonly #options: EventStreamOptions;
  readonly #writer: WritableStreamDefaultWriter<Uint8Array>;
  readonly #encoder = new TextEncoder();
  #sentId: number;
  /** Whether the log may hold more than was sent. */
  #hasUnsent = true;
  #isEnded = false;
  /** Ends the wait for the next event. */
  #wake: () => void = () => {};

  constructor(options: EventStreamOptions) {
    const { readable, writable } = new IdentityTransformStream();
    this.readable = readable;
    this.#options = options;
    this.#writer = writable.getWriter();
    this.#sentId = options.after;
  }

  /** Call this when an event was appended. It is safe to call inside the event's transaction. */
  announce(): void {
    this.#hasUnsent = true;
    this.#wake();
  }

  end(): void {
    this.#isEnded = true;
    this.#wake();
  }

  /** Sends events until the stream is over, for whatever reason. */
  async run(): Promise<void> {
    // Ends the stream when the client goes away.
    this.#writer.closed.catch(() => this.end());
    try {
      await this.#write(`retry: ${RETRY_MS}\n\n`);
      const heartbeatMs = this.#options.status ? STREAMED_STATUS_EVERY_MS : HEARTBEAT_MS;
      for (let quietMs = 0; quietMs < MAX_QUIET_MS && this.#mayContinue();) {
        if (await this.#sendEvents()) quietMs = 0;
        else if (!(await this.#waitForEvent(heartbeatMs))) {
          quietMs += heartbeatMs;
          await this.#sendHeartbeat();
        }
      }
      await this.#writer.close();
    } catch (error) {
      await this.#writer.abort(error).catch(() => {});
    }
  }

  /**
   * Sends the next events, and returns whether there were any. It waits until they are on disk, because no client may
   * see an event that a crash could still undo.
   */
  async #sendEvents(): Promise<boolean> {
    this.#hasUnsent = false;
    const { events } = this.#options.store.events(this.#sentId, PAGE_SIZE);
    const last = events.at(-1);
    if (!last) return false;
    await this.#options.persisted();
    if (this.#mayContinue())
      await this.#write(events.map((event) => formatSseMessage(toEventLine(this.#options.redact(event)))).join(""));
    this.#sentId = last.id;
    return true;
  }

  /** A status that fails is left out. The client then requests it, and gets the error. */
  async #sendHeartbeat(): Promise<void> {
    const status = this.#options.status?.();
    if (!status?.ok) return this.#write(":\n\n");
    const message = `event: status\ndata: ${JSON.stringify(status.value)}\n\n`;
    await this.#options.persisted();
    if (this.#mayContinue()) await this.#write(message);
  }

  /** Waits for the next event. Returns false if a heartbeat is due first. */
  #waitForEvent(heartbeatMs: number): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(false), heartbeatMs);
      this.#wake = () => {
        clearTimeout(timer);
        resolve(true);
      };
      if (this.#hasUnsent || this.#isEnded) this.#wake();
    });
  }

  async #write(text: string): Promise<void> {
    const stalled = setTimeout(() => void this.#writer.abort("the client reads nothing").catch(() => {}), STALLED_MS);
    try {
      await this.#writer.write(this.#encoder.encode(text));
    } finally {
      clearTimeout(stalled);
    }
  }

  #mayContinue(): boolean {
    return !this.#isEnded && this.#options.isAllowed();
  }
}

function formatSseMessage(event: EventLine): string {
  return `id: ${event.id}\ndata: ${JSON.stringify(event)}\n\n`;
}

// The live streams of a dataservice's event log.
//
// Each stream reads the log by itself, starting after the last event that its client has seen. So a client that
// reconnects with that id misses nothing and gets nothing twice, and a slow client does not delay the others.

/** Beyond this many streams the oldest is closed. Its client is usually gone, and otherwise reconnects. */
const MAX_STREAMS = 50;

export class EventStreams {
  readonly #options: Pick<EventStreamOptions, "store" | "persisted">;
  /** The oldest first. */
  readonly #open = new Set<EventStream>();

  constructor(options: Pick<EventStreamOptions, "store" | "persisted">) {
    this.#options = options;
  }

  /** Opens a stream of the events after `after`. It ends when the client loses the right to read. Spec: TOKEN-1 */
  open(after: number, client: Pick<EventStreamOptions, "isAllowed" | "redact" | "status">): ReadableStream<Uint8Array> {
    const [oldest] = this.#open;
    if (oldest && this.#open.size >= MAX_STREAMS) {
      oldest.end();
      this.#open.delete(oldest);
    }
    // An id above the newest one comes from a log that has since been deleted or restored. The client then gets the
    // current log from its start.
    const { last } = this.#options.store.events(after, 1);
    const stream = new EventStream({ ...this.#options, after: after > last ? 0 : after, ...client });
    this.#open.add(stream);
    void stream.run().finally(() => this.#open.delete(stream));
    return stream.readable;
  }

  /** Call this when an event was appended. It is safe to call inside the event's transaction. */
  announce(): void {
    for (const stream of this.#open) stream.announce();
  }

  end(): void {
    for (const stream of this.#open) stream.end();
  }
}
