/** A socket on which the connector itself speaks: for a login, and to save or restore a session. */
import type { X509Certificate } from "node:crypto";
import { isIP, type Socket } from "node:net";
import { connect, type SecureContext } from "node:tls";
import type { Upstream } from "#shared/domain/messages.ts";
import { ByteQueue } from "../bytes.ts";
import { answerHandshake, type ClientTls } from "./client-tls.ts";
import { queueHandshake } from "./strangers.ts";
import { CannotMove } from "./errors.ts";

/** A shorter message counts as so long: it takes memory too. */
const MIN_READ_BYTES = 64;
/** With so much that nobody has asked for, the socket is not read. */
const READ_AHEAD_BYTES = 65_536;

/** The words of libpq's `sslmode`. */
export type TlsMode = "disable" | "prefer" | "require" | "verify-ca" | "verify-full";

export interface ServerTls {
  mode: TlsMode;
  context: () => SecureContext;
}

/** A connection. `stream` is `raw`, or TLS over it. */
export interface Link {
  raw: Socket;
  stream: Socket;
  /** What the connector has shown a client. */
  certificate?: X509Certificate;
}

export interface ChannelOptions {
  link: Link;
  /** Bytes that were read before. */
  first: Buffer;
  /** The server of this session. */
  target: Upstream;
  tls: ServerTls;
  /** Whether the route's proof lets bytes pass at this moment. */
  mayPass: () => boolean;
  /** How much may be read in all. That also limits what is kept of it, or queued for a peer that does not read. Spec: KEEP-5 */
  maxBytes: number;
  /** Of a server: whether the session has been encrypted so far, here or on its last server. */
  wasEncrypted?: () => boolean;
  /** Of a server: whether it is the primary, and the client a reader whose session must be read-only. */
  isFallback?: boolean;
  /** Of a client, if its TLS ends in the connector. */
  clientTls?: ClientTls | undefined;
  /** Of a client: whether its bytes have not left this host. */
  isLocal?: boolean;
  /** A client's handshake has begun: from now on its bytes pass through the new stream. */
  onLink?: (link: Link) => void;
  onData?: () => void;
  /** No more bytes will come. */
  onEnd?: () => void;
}

export class ChannelClosed extends Error {}

export class Channel {
  readonly #options: ChannelOptions;
  #link: Link;
  #readBytes = 0;
  readonly #unread = new ByteQueue();
  /** Why nothing is waited for any more; null while it is. */
  #ended: string | null = null;
  #wake: (() => void) | null = null;

  /** Takes over reading a paused socket, which must have a listener for errors. */
  constructor(options: ChannelOptions) {
    this.#options = options;
    this.#link = options.link;
    this.#unread.push(options.first);
    if (options.link.stream.readableEnded || options.link.stream.destroyed) this.#ended = "closed";
    this.#listen();
  }

  get target(): Upstream {
    return this.#options.target;
  }

  get link(): Link {
    return this.#link;
  }

  get isEncrypted(): boolean {
    return this.#link.stream !== this.#link.raw;
  }

  /** Of a client: whether its TLS ends in the connector, which may then also complete its login. */
  get endsTls(): boolean {
    return this.#options.clientTls !== undefined;
  }

  /** Of a client: whether it is refused without TLS. */
  get requiresTls(): boolean {
    return this.#options.clientTls?.isRequired === true;
  }

  /** Of a client: whether it is on this host, and so may be asked for its password without TLS. Never behind `accept_proxy`. */
  get isLocal(): boolean {
    return this.#options.isLocal === true;
  }

  /** Of a server: whether the session must be made read-only. Spec: READ-3 */
  get isFallback(): boolean {
    return this.#options.isFallback === true;
  }

  /** Whether to encrypt the connection to a server that offers it. */
  get wantsTls(): boolean {
    return this.#options.tls.mode !== "disable";
  }

  /** Whether `server_tls` leaves it to the server if the connection is encrypted. */
  get prefersTls(): boolean {
    return this.#options.tls.mode === "prefer";
  }

  /** Throws if a server that offers no TLS must not be used. */
  assertPlainIsAllowed(): void {
    const { mode } = this.#options.tls;
    if (!this.wantsTls) return;
    if (mode !== "prefer") throw new Error(`the server offers no TLS, and server_tls is ${mode}`);
    if (this.#options.wasEncrypted?.())
      throw new Error(
        'the server offers no TLS, and the session is encrypted: turn TLS on in the server, or set server_tls = "disable"',
      );
  }

  /** The next `bytes` bytes, which stay to be read. The caller limits their number. Throws `ChannelClosed`. */
  async peek(bytes: number): Promise<Buffer> {
    while (this.#unread.length < bytes) {
      if (this.#ended === null) this.#link.stream.resume();
      await this.#news();
    }
    return this.#unread.bytes.subarray(0, bytes);
  }

  /** The same, and takes them. They are the caller's to keep or change. */
  async read(bytes: number): Promise<Buffer> {
    const { maxBytes } = this.#options;
    this.#readBytes += Math.max(bytes, MIN_READ_BYTES);
    if (this.#readBytes > maxBytes) throw new CannotMove("too-large", `the exchange is longer than ${maxBytes} bytes`);
    await this.peek(bytes);
    // The channel may have been released meanwhile.
    if (this.#unread.length < bytes) throw new ChannelClosed("released");
    return this.#unread.take(bytes);
  }

  /** Puts bytes back, to be read first. */
  unread(bytes: Buffer): void {
    this.#unread.push(Buffer.concat([bytes, this.#unread.take()]));
  }

  /** Waits for a proof, but not for the peer to read. Throws `ChannelClosed`. Spec: DOOR-2 */
  async write(bytes: Buffer): Promise<void> {
    while (!this.#options.mayPass()) await this.#news();
    if (!this.#link.stream.writable) throw new ChannelClosed(this.#ended ?? "closed");
    this.#link.stream.write(bytes);
  }

  /** Begins TLS as a client, once the protocol has agreed on it. */
  async startTls(): Promise<void> {
    // They would be taken for bytes that came encrypted.
    if (this.#unread.length > 0) throw new Error("the server sent unencrypted bytes after it had agreed to TLS");
    if (this.#ended !== null) throw new ChannelClosed(this.#ended);
    const { tls, target } = this.#options;
    const { raw } = this.#link;
    this.#stopListening();
    const stream = connect({
      socket: raw,
      host: target.host,
      ...(isIP(target.host) === 0 && { servername: target.host }),
      secureContext: tls.context(),
      rejectUnauthorized: tls.mode.startsWith("verify"),
      ...(tls.mode !== "verify-full" && { checkServerIdentity: () => undefined }),
    });
    const handshake: { isDone: boolean; error: NodeJS.ErrnoException | null } = { isDone: false, error: null };
    stream.on("error", (error) => {
      handshake.error ??= error;
      // A damaged record leaves the socket open.
      stream.destroy();
    });
    stream.once("secureConnect", () => {
      handshake.isDone = true;
      this.wake();
    });
    this.#link = { raw, stream };
    this.#listen();
    try {
      while (!handshake.isDone) await this.#news();
    } catch (closed) {
      const { error } = handshake;
      const isLost = error === null || error.code === "ECONNRESET" || error.code === "EPIPE";
      throw isLost ? closed : new Error(`TLS with the server failed: ${error.message}`);
    }
  }

  /**
   * Begins TLS as a server, once the protocol has agreed on it. Bytes that were not read are the beginning of the handshake. A client
   * that names protocols must name `alpn`. A handshake that fails closes the socket. Throws `ChannelClosed`.
   */
  async acceptTls(alpn?: string): Promise<void> {
    const { clientTls } = this.#options;
    if (!clientTls || this.isEncrypted) throw new Error("TLS cannot begin here");
    // A client that says nothing takes no turn.
    await this.peek(1);
    const turn = { hasCome: false };
    const begin = (): void => {
      turn.hasCome = true;
      this.wake();
    };
    const endTurn = queueHandshake({ begin, close: () => this.#link.stream.destroy() });
    try {
      while (!turn.hasCome) await this.#news();
      await this.#shakeHands(clientTls, alpn);
    } finally {
      endTurn();
    }
  }

  async #shakeHands(clientTls: ClientTls, alpn: string | undefined): Promise<void> {
    const { raw } = this.#link;
    if (this.#ended !== null || raw.destroyed) throw new ChannelClosed(this.#ended ?? "closed");
    this.#stopListening();
    const { context, certificate } = clientTls.identity();
    const stream = answerHandshake(raw.pause(), { early: this.#unread.take(), context, alpn });
    const handshake = { isDone: false };
    stream.once("secure", () => {
      handshake.isDone = true;
      this.wake();
    });
    this.#link = { raw, stream, certificate };
    this.#options.onLink?.(this.#link);
    this.#listen();
    while (!handshake.isDone) await this.#news();
  }

  /** The proof may have changed. */
  wake(): void {
    const wake = this.#wake;
    this.#wake = null;
    wake?.();
  }

  /** Ends every wait, now and later. What has arrived can still be read. */
  interrupt(why: string): void {
    this.#ended ??= why;
    this.wake();
  }

  /** Leaves the socket paused, and returns the bytes that were not read. */
  release(): Buffer {
    this.#stopListening();
    this.#link.stream.pause();
    this.interrupt("released");
    return this.#unread.take();
  }

  #news(): Promise<void> {
    if (this.#ended !== null) return Promise.reject(new ChannelClosed(this.#ended));
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  #listen(): void {
    this.#link.stream.on("data", this.#onData).on("end", this.#onEnd).on("close", this.#onEnd);
  }

  #stopListening(): void {
    this.#link.stream.off("data", this.#onData).off("end", this.#onEnd).off("close", this.#onEnd);
  }

  readonly #onData = (chunk: Buffer): void => {
    this.#unread.push(chunk);
    if (this.#unread.length >= READ_AHEAD_BYTES) this.#link.stream.pause();
    this.#options.onData?.();
    this.wake();
  };

  readonly #onEnd = (): void => {
    this.interrupt("closed");
    this.#options.onEnd?.();
  };
}
