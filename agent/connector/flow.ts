/**
 * One direction of a session: passes chunks from `source` to `destination`, and asks `mayForward` before each of them.
 *
 * At most one chunk is under way. Bytes in a stream's queue would be written later without another check of the proof.
 * So if the kernel has not taken a whole chunk, reading stops until it has.
 *
 * A flow of small chunks is lent to the carrier, which keeps the same rules.
 */
import type { Socket } from "node:net";
import { NOTHING } from "./bytes.ts";
import type { Carrier, Loan } from "./carrier/carrier.ts";
import { writeAtOnce, KeptBufferSocket, readChunks } from "./socket-io.ts";
import { crash } from "../process/faults.ts";

/**
 * A flow is lent after so many small chunks in a row. A session that ends with its first statement would gain nothing, and large chunks
 * fill the kernel's buffer, which ends a loan.
 */
const LEND_AFTER = { chunks: 8, belowBytes: 16_384 };

export interface Lending {
  carrier: Carrier;
  /** For how long from now on `mayForward` is true at least, unless a route arrives. */
  provedForMs: () => number;
}

export interface FlowOptions {
  source: Socket;
  destination: Socket;
  /** Bytes that were read from the source before the flow began. */
  first: Buffer;
  /** Changes each chunk before it goes to the destination. */
  edit?: ((chunk: Buffer) => Buffer) | undefined;
  /** While `edit` holds bytes back, no more are read, and the source's end is not passed on. `wake` asks it again. */
  isHolding?: (() => boolean) | undefined;
  mayForward: () => boolean;
  /** Of no effect beside `edit`. */
  lending?: Lending | null;
  /** All that was read has been forwarded. Called once at the beginning, and then after each chunk. */
  onPassed?: (() => void) | undefined;
  /** `edit` has thrown. Nothing more is forwarded. */
  onFault?: (error: unknown) => void;
}

export class Flow {
  readonly #source: Socket;
  readonly #destination: Socket;
  readonly #mayForward: () => boolean;
  readonly #edit: FlowOptions["edit"];
  readonly #isHolding: FlowOptions["isHolding"];
  readonly #onPassed: FlowOptions["onPassed"];
  readonly #stopReading: () => void;
  #waiting: Buffer | null;
  #isStopped = false;
  #isFlushing = false;
  #hasForwarded = false;
  /** Whether `onPassed` is due. A proof alone must not make an idle session look busy. */
  #hasNews = true;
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
    mayForward,
    lending,
    onPassed,
    onFault = crash,
  }: FlowOptions) {
    this.#source = source;
    this.#destination = destination;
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
    this.#waiting = first.length > 0 ? first : null;
    this.#sourceEnded = source.readableEnded;
    this.#onPassed = onPassed;
    this.#stopReading = readChunks(source, (chunk) => {
      this.#waiting = this.#edit ? this.#edit(chunk) : chunk;
      this.advance();
      this.#smallChunks = chunk.length < LEND_AFTER.belowBytes ? this.#smallChunks + 1 : 0;
      if (lending && !edit && this.#smallChunks >= LEND_AFTER.chunks) this.#lend(lending);
    });
    source.once("end", this.#ended);
  }

  /** Whether no byte that was read is still to be forwarded. */
  get isEmpty(): boolean {
    return this.#waiting === null && !this.#isFlushing && this.#isHolding?.() !== true;
  }

  /** Pauses the source, and leaves it to somebody else. For an empty flow that is not lent. */
  stop(): void {
    this.#isStopped = true;
    this.#stopReading();
    this.#source.off("end", this.#ended).pause();
  }

  /** Shows `watcher` each chunk that is forwarded here: all of them while the lending's proof is 0. */
  watch(watcher: (chunk: Buffer) => void): void {
    this.#watcher = watcher;
    this.#loan?.renew();
  }

  /** Whether any byte has been forwarded. */
  get hasForwarded(): boolean {
    return this.#hasForwarded;
  }

  /**
   * Forwards the waiting chunk if allowed, and reads on. Called for each chunk, and when a proof has come.
   * Spec: DOOR-2
   */
  advance(): void {
    if (this.#loan) return this.#loan.renew();
    if (this.#isFlushing || this.#isStopped) return;
    if (this.#waiting && !this.#forward(this.#waiting)) {
      this.#source.pause();
      return;
    }
    if (this.#isHolding?.()) return void this.#source.pause();
    // An end carries no bytes and acknowledges nothing, so it needs no proof.
    if (this.#sourceEnded) this.#destination.end();
    else if (this.#source.isPaused()) this.#source.resume();
    if (!this.#hasNews) return;
    this.#hasNews = false;
    this.#onPassed?.();
  }

  /** Forwards what `edit` has held back, if it lets that pass now. */
  wake(): void {
    this.#waiting = Buffer.concat([this.#waiting ?? NOTHING, this.#edit?.(NOTHING) ?? NOTHING]);
    this.advance();
  }

  /** Writes `chunk` if that is allowed; true if the kernel has taken all of it. Spec: DOOR-2 */
  #forward(chunk: Buffer): boolean {
    if (!this.#mayForward()) return false;
    this.#waiting = null;
    this.#hasForwarded = this.#hasNews = true;
    this.#watcher?.(chunk);
    if (chunk.length > 0 && "encrypted" in this.#destination) {
      // TLS reports every write in a later turn. Asking for the report by an empty write would cost a system call.
      this.#isFlushing = true;
      this.#destination.write(chunk, this.#flushed);
      return false;
    }
    const taken = writeAtOnce(this.#destination, chunk);
    if (taken === chunk.length) return true;
    this.#destination.write(chunk.subarray(taken));
    this.#isFlushing = this.#destination.writableLength > 0;
    // The kernel takes most chunks at once. Node would report each of them in a turn of its own.
    if (this.#isFlushing) this.#destination.write(NOTHING, this.#flushed);
    return !this.#isFlushing;
  }

  #lend({ carrier, provedForMs }: Lending): void {
    carrier.noteChunk();
    if (this.#waiting || this.#isFlushing) return;
    const [source, destination] = [this.#source, this.#destination];
    if (!(source instanceof KeptBufferSocket && destination instanceof KeptBufferSocket)) return;
    this.#loan = carrier.take({ source, destination, provedForMs, onBack: this.#cameBack });
    if (this.#loan) source.pause();
  }

  readonly #cameBack = (bytes: Buffer | null): void => {
    this.#loan = null;
    this.#smallChunks = 0;
    this.#waiting = bytes;
    // A session that is being cut gets no more bytes.
    if (!this.#source.destroyed && !this.#destination.destroyed) this.advance();
  };

  readonly #ended = (): void => {
    this.#sourceEnded = true;
    this.advance();
  };

  readonly #flushed = (): void => {
    this.#isFlushing = false;
    this.advance();
  };
}
