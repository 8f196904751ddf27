/**
 * One direction of a session. It forwards chunks from `source` to `destination`, and checks `mayForward` before each
 * one.
 *
 * At most one chunk is in flight, because bytes in a stream's queue would be written later without another check of
 * `mayForward`. So if the kernel has not accepted a whole chunk, reading stops until it has.
 *
 * A flow of small chunks is lent to the carrier, a faster forwarding thread that follows the same rules.
 */
import type { Socket } from "node:net";
import { NOTHING } from "./bytes.ts";
import type { Carrier, Loan } from "./carrier/carrier.ts";
import type { Cargo } from "./carrier/slots.ts";
import { writeAtOnce, KeptBufferSocket, readChunks } from "./socket-io.ts";
import { crash } from "../process/faults.ts";

/**
 * A flow is lent to the carrier thread after this many consecutive small chunks. A session that ends after its first
 * statement would gain nothing. Large chunks fill the send buffer, which makes the thread give the flow back.
 */
const LEND_AFTER = { chunks: 8, belowBytes: 16_384 };

export interface Lending {
  carrier: Carrier;
  /** Returns for how many more milliseconds `mayForward` stays true, unless a new route arrives. */
  provedForMs: () => number;
}

export interface FlowOptions {
  source: Socket;
  destination: Socket;
  /** Bytes that were read from the source before the flow began. */
  first: Buffer;
  /** Changes each chunk before it goes to the destination. */
  edit?: ((chunk: Buffer) => Buffer) | undefined;
  /** While `edit` holds bytes back, reading pauses and the source's EOF is not forwarded. `wake` runs `edit` again. */
  isHolding?: (() => boolean) | undefined;
  mayForward: (chunk: Buffer) => boolean;
  /** What the carrier may forward from now on. By default that is anything, or nothing if `edit` is set. */
  findCargo?: (() => Cargo | null) | undefined;
  lending?: Lending | null;
  /** Called when everything read has been forwarded: once at the start, and then after each chunk. */
  onForwarded?: (() => void) | undefined;
  /** `edit` has thrown. Nothing more is forwarded. */
  onFault?: (error: unknown) => void;
}

export class Flow {
  readonly #source: Socket;
  readonly #destination: Socket;
  readonly #mayForward: FlowOptions["mayForward"];
  readonly #edit: FlowOptions["edit"];
  readonly #isHolding: FlowOptions["isHolding"];
  readonly #onForwarded: FlowOptions["onForwarded"];
  readonly #stopReading: () => void;
  readonly #isBetweenTlsSockets: boolean;
  #pending: Buffer | null;
  #isStopped = false;
  #isFlushing = false;
  #hasForwarded = false;
  /**
   * Whether `onForwarded` is due. `advance` also runs when a route is renewed, and that alone must not make an idle
   * session look busy.
   */
  #isNotificationDue = true;
  #sourceEnded: boolean;
  #smallChunks = 0;
  #loan: Loan | null = null;
  #watcher: ((chunk: Buffer) => void) | null = null;

  /** Takes over reading a paused `source`; nothing moves before the first `advance`. */
  constructor({
    source,
    destination,
    first,
    edit,
    isHolding,
    findCargo = () => (edit ? null : "anything"),
    mayForward,
    lending,
    onForwarded,
    onFault = crash,
  }: FlowOptions) {
    this.#source = source;
    this.#destination = destination;
    this.#isBetweenTlsSockets = "encrypted" in source && "encrypted" in destination;
    this.#mayForward = mayForward;
    this.#edit =
      edit &&
      ((chunk) => {
        try {
          return edit(chunk);
        } catch (error) {
          this.stop();
          onFault(error);
          return NOTHING;
        }
      });
    this.#isHolding = isHolding;
    this.#pending = first.length > 0 ? first : null;
    this.#sourceEnded = source.readableEnded;
    this.#onForwarded = onForwarded;
    this.#stopReading = readChunks(source, (chunk) => {
      // Only a source that was left reading during a TLS write gets here. It delivers this chunk again afterwards.
      if (this.#isFlushing) return source.pause().unshift(Buffer.from(chunk));
      this.#pending = this.#edit ? this.#edit(chunk) : chunk;
      this.advance();
      this.#smallChunks = chunk.length < LEND_AFTER.belowBytes ? this.#smallChunks + 1 : 0;
      if (lending && this.#smallChunks >= LEND_AFTER.chunks) this.#lend(lending, findCargo());
    });
    source.once("end", this.#onSourceEnd);
  }

  /** Whether everything that was read has been forwarded. */
  get isEmpty(): boolean {
    return this.#pending === null && !this.#isFlushing && this.#isHolding?.() !== true;
  }

  /** Pauses the source and stops reading it, so that the caller can take over. The flow must be empty and not lent. */
  stop(): void {
    this.#isStopped = true;
    this.#stopReading();
    this.#source.off("end", this.#onSourceEnd).pause();
  }

  /**
   * Passes `watcher` each chunk that is not forwarded by the carrier thread. While `provedForMs` returns 0, the carrier
   * forwards nothing, so `watcher` sees every chunk.
   */
  watch(watcher: (chunk: Buffer) => void): void {
    this.#watcher = watcher;
    this.#loan?.renew();
  }

  /** Whether any byte has been forwarded. */
  get hasForwarded(): boolean {
    return this.#hasForwarded;
  }

  /**
   * Forwards the pending chunk if allowed, and resumes reading. Called for each chunk, and when the route is renewed.
   * Spec: DOOR-2
   */
  advance(): void {
    if (this.#loan) return this.#loan.renew();
    if (this.#isFlushing || this.#isStopped) return;
    // A TLS write copies its chunk at once, and nearly always ends before the next one comes. Pausing costs more.
    const mayReadOn = this.#isBetweenTlsSockets && this.#destination.writableLength === 0;
    if (this.#pending && !this.#forward(this.#pending)) {
      if (this.#pending !== null || !mayReadOn) this.#source.pause();
      return;
    }
    if (this.#isHolding?.()) return void this.#source.pause();
    // EOF carries no data and acknowledges nothing, so it is forwarded without checking `mayForward`.
    if (this.#sourceEnded) this.#destination.end();
    else if (this.#source.isPaused()) this.#source.resume();
    if (!this.#isNotificationDue) return;
    this.#isNotificationDue = false;
    this.#onForwarded?.();
  }

  /** Forwards the bytes that `edit` held back, if it now releases them. */
  wake(): void {
    this.#pending = Buffer.concat([this.#pending ?? NOTHING, this.#edit?.(NOTHING) ?? NOTHING]);
    this.advance();
  }

  /** Writes `chunk` if allowed. Returns true if the kernel has accepted all of it. Spec: DOOR-2 */
  #forward(chunk: Buffer): boolean {
    if (!this.#mayForward(chunk)) return false;
    this.#pending = null;
    this.#hasForwarded = this.#isNotificationDue = true;
    this.#watcher?.(chunk);
    if (chunk.length > 0 && "encrypted" in this.#destination) {
      // A TLS socket completes every write asynchronously. The callback goes on this write, because an extra empty
      // write would cost a system call.
      this.#isFlushing = true;
      this.#destination.write(chunk, this.#onFlushed);
      return false;
    }
    const written = writeAtOnce(this.#destination, chunk);
    if (written === chunk.length) return true;
    this.#destination.write(chunk.subarray(written));
    this.#isFlushing = this.#destination.writableLength > 0;
    // The kernel accepts most chunks at once. A callback is requested only for the others, because each costs an extra
    // tick.
    if (this.#isFlushing) this.#destination.write(NOTHING, this.#onFlushed);
    return !this.#isFlushing;
  }

  #lend({ carrier, provedForMs }: Lending, cargo: Cargo | null): void {
    if (!cargo) return;
    carrier.countChunk();
    if (this.#pending || this.#isFlushing) return;
    const [source, destination] = [this.#source, this.#destination];
    if (!(source instanceof KeptBufferSocket && destination instanceof KeptBufferSocket)) return;
    this.#loan = carrier.take({ source, destination, cargo, provedForMs, onReturned: this.#onReturned });
    if (this.#loan) source.pause();
  }

  readonly #onReturned = (bytes: Buffer | null, needsEdit: boolean): void => {
    this.#loan = null;
    this.#smallChunks = 0;
    this.#pending = bytes && needsEdit && this.#edit ? this.#edit(bytes) : bytes;
    // A session that is being cut gets no more bytes.
    if (!this.#source.destroyed && !this.#destination.destroyed) this.advance();
  };

  readonly #onSourceEnd = (): void => {
    this.#sourceEnded = true;
    this.advance();
  };

  readonly #onFlushed = (): void => {
    this.#isFlushing = false;
    this.advance();
  };
}
