/** A client's socket, and the bytes that it has sent while no server could take them. */
import type { Socket } from "node:net";
import { NOTHING } from "./bytes.ts";
import type { Link } from "./keep/channel.ts";

/** Larger than any startup packet. If a client sends more than this before the server responds, reading pauses. */
const MAX_EARLY_BYTES = 65_536;

interface ClientEvents {
  /** `isFirst` is true if there were no early bytes before. */
  onEarlyData: (isFirst: boolean) => void;
  onEarlyEnd: () => void;
  onClose: (hadError: boolean) => void;
}

export class ClientSide {
  early: Buffer = NOTHING;
  #link: Link;
  readonly #events: ClientEvents;

  constructor(socket: Socket, events: ClientEvents) {
    this.#link = { raw: socket, stream: socket };
    this.#events = events;
    socket.on("error", ignoreError).once("close", events.onClose);
  }

  get link(): Link {
    return this.#link;
  }

  /** The stream for all client traffic: the TLS stream if there is one, otherwise the raw socket. */
  get stream(): Socket {
    return this.#link.stream;
  }

  /** Called when the connector has terminated the client's TLS. */
  readonly onEncrypted = (link: Link): void => {
    this.stream.off("close", this.#events.onClose);
    this.#link = link;
    this.stream.once("close", this.#events.onClose);
  };

  /** Collects what the client sends from now on, after `early`. */
  readEarly(early: Buffer = NOTHING): void {
    this.early = early;
    this.stream.on("data", this.#onData).once("end", this.#events.onEarlyEnd).resume();
  }

  stopReadingEarly(): void {
    this.stream.pause().off("data", this.#onData).off("end", this.#events.onEarlyEnd);
  }

  takeEarly(): Buffer {
    const { early } = this;
    this.early = NOTHING;
    return early;
  }

  readonly #onData = (chunk: Buffer): void => {
    const isFirst = this.early.length === 0;
    this.early = Buffer.concat([this.early, chunk]);
    if (this.early.length >= MAX_EARLY_BYTES) this.stream.pause();
    this.#events.onEarlyData(isFirst);
  };
}

/** Every socket error is followed by `close`, which is handled. */
export function ignoreError(): void {}
