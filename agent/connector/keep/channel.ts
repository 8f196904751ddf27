/**
 * A socket that the connector reads and writes itself instead of relaying it: during a login, and to save or restore a
 * session.
 */
import type { X509Certificate } from "node:crypto";
import { isIP, type Socket } from "node:net";
import { connect, type SecureContext } from "node:tls";
import type { MemberKey, Upstream } from "#shared/domain/messages.ts";
import { readChain } from "#shared/net/chain.ts";
import { type Chain, verifyServer } from "../../engine/server-key.ts";
import { ByteQueue } from "../bytes.ts";
import { startServerTls, type ClientTls } from "./client-tls.ts";
import { queueHandshake } from "./login-limits.ts";
import { CannotMove } from "./errors.ts";

/** Each read counts at least this much towards `maxBytes`, because a short message also has a memory overhead. */
const MIN_READ_BYTES = 64;
/** The socket is paused once this many unread bytes are buffered. */
const READ_AHEAD_BYTES = 65_536;

/** The values have the same meaning as in libpq's `sslmode`. */
export type TlsMode = "disable" | "prefer" | "require" | "verify-ca" | "verify-full";

export interface ServerTls {
  mode: TlsMode;
  context: () => SecureContext;
  /** The keys that the members' agents report. */
  keys?: { list: () => readonly MemberKey[]; refresh: (member: string) => Promise<unknown> };
}

/** A connection. `stream` is either `raw` itself or the TLS socket that wraps it. */
export interface Link {
  raw: Socket;
  stream: Socket;
  /** The certificate that the connector presented to the client. */
  certificate?: X509Certificate;
}

export interface ChannelOptions {
  link: Link;
  /** Bytes that were already read from the socket. The channel returns them first. */
  first: Buffer;
  /** The server of this session. */
  target: Upstream;
  tls: ServerTls;
  /** Whether the route to the server is still valid, so that traffic is allowed at this moment. */
  mayPass: () => boolean;
  /**
   * The total number of bytes that may be read. This also bounds what is kept in memory, or queued for a peer that does
   * not read. Spec: KEEP-5
   */
  maxBytes: number;
  /**
   * Server channels only: whether the session has been encrypted so far, on the client's side or to its previous
   * server.
   */
  wasEncrypted?: () => boolean;
  /** Server channels only: whether a reader has fallen back to the primary, so that its session must be read-only. */
  isFallback?: boolean;
  /** Client channels only: set if the connector terminates the client's TLS. */
  clientTls?: ClientTls | undefined;
  /** Client channels only: whether the client connected from this host. */
  isLocal?: boolean;
  /**
   * Called when the TLS handshake with a client begins. From then on, the client's bytes pass through the new stream.
   */
  onLink?: (link: Link) => void;
  onData?: () => void;
  /** Called when the peer has closed the connection. */
  onEnd?: () => void;
}

export class ChannelClosed extends Error {}

export class Channel {
  readonly #options: ChannelOptions;
  #link: Link;
  #readBytes = 0;
  readonly #unread = new ByteQueue();
  /** Why the channel no longer waits for anything, or null while it is in use. */
  #endReason: string | null = null;
  #wake: (() => void) | null = null;

  /** Takes over reading from a paused socket. The caller must have added an `error` listener. */
  constructor(options: ChannelOptions) {
    this.#options = options;
    this.#link = options.link;
    this.#unread.push(options.first);
    if (options.link.stream.readableEnded || options.link.stream.destroyed) this.#endReason = "closed";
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

  /**
   * Client channels only: whether the connector terminates TLS, in which case it may also authenticate on the client's
   * behalf.
   */
  get endsTls(): boolean {
    return this.#options.clientTls !== undefined;
  }

  /** Client channels only: whether a client without TLS is refused. */
  get requiresTls(): boolean {
    return this.#options.clientTls?.isRequired === true;
  }

  /**
   * Client channels only: whether the client is on this host, so that it may be asked for its password without TLS.
   * Always false with `accept_proxy`.
   */
  get isLocal(): boolean {
    return this.#options.isLocal === true;
  }

  /** Server channels only: whether the session must be made read-only. Spec: READ-3 */
  get isFallback(): boolean {
    return this.#options.isFallback === true;
  }

  /** Whether to encrypt the connection to a server that offers it. */
  get wantsTls(): boolean {
    return this.#options.tls.mode !== "disable";
  }

  /** Whether `server_tls` is `prefer`, which also accepts a server without TLS. */
  get prefersTls(): boolean {
    return this.#options.tls.mode === "prefer";
  }

  /**
   * Server channels only: whether a client's TLS may pass through. With a certificate from setup it may not, because
   * clients that only prefer TLS would hide their cancels and sessions from the connector. Spec: TLS-7
   */
  get passesTls(): boolean {
    return !this.wantsTls || this.#findKey()?.isFromSetup !== true;
  }

  #findKey(): MemberKey | undefined {
    const { tls, target } = this.#options;
    return tls.keys?.list().find(({ member }) => member === target.member);
  }

  /** Throws unless the server has the key that its agent reports. Spec: TLS-5 */
  async #verify(chain: Chain): Promise<void> {
    const { tls, target } = this.#options;
    await verifyServer(chain, this.#findKey(), async () =>
      tls.keys?.refresh(target.member).then(() => this.#findKey()),
    );
    if (this.#endReason !== null) throw new ChannelClosed(this.#endReason);
  }

  /** Rejects if a server that offers no TLS must not be used. */
  async assertPlainIsAllowed(): Promise<void> {
    const { mode } = this.#options.tls;
    if (!this.wantsTls) return;
    if (mode !== "prefer") throw new Error(`the server offers no TLS, and server_tls is ${mode}`);
    if (this.#options.wasEncrypted?.())
      throw new Error(
        'the server offers no TLS, and the session is encrypted: turn TLS on in the server, or set server_tls = "disable"',
      );
    if (this.#findKey()?.hash) await this.#verify([]);
  }

  /**
   * Waits for the next `bytes` bytes and returns them without consuming them. The caller must bound `bytes`. Throws
   * `ChannelClosed`.
   */
  async peek(bytes: number): Promise<Buffer> {
    while (this.#unread.length < bytes) {
      if (this.#endReason === null) this.#link.stream.resume();
      await this.#waitForEvent();
    }
    return this.#unread.bytes.subarray(0, bytes);
  }

  /** Like `peek`, but consumes the bytes. The caller may keep or modify the result. */
  async read(bytes: number): Promise<Buffer> {
    const { maxBytes } = this.#options;
    this.#readBytes += Math.max(bytes, MIN_READ_BYTES);
    if (this.#readBytes > maxBytes) throw new CannotMove("too-large", `the exchange is longer than ${maxBytes} bytes`);
    await this.peek(bytes);
    // The channel may have been released during the wait.
    if (this.#unread.length < bytes) throw new ChannelClosed("released");
    return this.#unread.take(bytes);
  }

  /** Consumes bytes without keeping them. They do not count towards `maxBytes`. */
  async skip(bytes: number): Promise<void> {
    for (let left = bytes; left > 0;) {
      await this.peek(1);
      left -= this.#unread.take(Math.min(left, this.#unread.length)).length;
    }
  }

  /** Puts bytes back, so that the next read returns them first. */
  unread(bytes: Buffer): void {
    this.#unread.push(Buffer.concat([bytes, this.#unread.take()]));
  }

  /**
   * Waits until `mayPass` allows traffic, and then writes without waiting for the peer to read. Throws `ChannelClosed`.
   * Spec: DOOR-2
   */
  async write(bytes: Buffer): Promise<void> {
    while (!this.#options.mayPass()) await this.#waitForEvent();
    if (!this.#link.stream.writable) throw new ChannelClosed(this.#endReason ?? "closed");
    this.#link.stream.write(bytes);
  }

  /** Starts TLS as the client side, after the database protocol has negotiated it. */
  async startTls(): Promise<void> {
    // Buffered plaintext would later be mistaken for bytes that arrived over TLS.
    if (this.#unread.length > 0) throw new Error("the server sent unencrypted bytes after it had agreed to TLS");
    if (this.#endReason !== null) throw new ChannelClosed(this.#endReason);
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
      // Node.js leaves the socket open after a corrupt TLS record.
      stream.destroy();
    });
    stream.once("secureConnect", () => {
      handshake.isDone = true;
      this.wake();
    });
    this.#link = { raw, stream };
    this.#listen();
    try {
      while (!handshake.isDone) await this.#waitForEvent();
    } catch (closed) {
      const { error } = handshake;
      const isLost = error === null || error.code === "ECONNRESET" || error.code === "EPIPE";
      throw isLost ? closed : new Error(`TLS with the server failed: ${error.message}`);
    }
    if (!tls.mode.startsWith("verify") && this.#findKey()?.hash) await this.#verify(readChain(stream));
  }

  /**
   * Starts TLS as the server side, after the database protocol has negotiated it. Unread bytes are treated as the start
   * of the handshake. A client that uses ALPN must offer `alpn`. A failed handshake closes the socket. Throws
   * `ChannelClosed`.
   */
  async acceptTls(alpn?: string): Promise<void> {
    const { clientTls } = this.#options;
    if (!clientTls || this.isEncrypted) throw new Error("TLS cannot begin here");
    // Wait for the first byte, so that a silent client does not occupy a handshake slot.
    await this.peek(1);
    const slot = { isGranted: false };
    const begin = (): void => {
      slot.isGranted = true;
      this.wake();
    };
    const releaseSlot = queueHandshake({ begin, close: () => this.#link.stream.destroy() });
    try {
      while (!slot.isGranted) await this.#waitForEvent();
      await this.#runServerHandshake(clientTls, alpn);
    } finally {
      releaseSlot();
    }
  }

  async #runServerHandshake(clientTls: ClientTls, alpn: string | undefined): Promise<void> {
    const { raw } = this.#link;
    if (this.#endReason !== null || raw.destroyed) throw new ChannelClosed(this.#endReason ?? "closed");
    this.#stopListening();
    const { context, certificate } = clientTls.identity();
    const stream = startServerTls(raw.pause(), { early: this.#unread.take(), context, alpn });
    const handshake = { isDone: false };
    stream.once("secure", () => {
      handshake.isDone = true;
      this.wake();
    });
    this.#link = { raw, stream, certificate };
    this.#options.onLink?.(this.#link);
    this.#listen();
    while (!handshake.isDone) await this.#waitForEvent();
  }

  /** Makes the pending read or write check its condition again, for example because the route may have been renewed. */
  wake(): void {
    const wake = this.#wake;
    this.#wake = null;
    wake?.();
  }

  /** Makes all current and future waits throw `ChannelClosed`. Bytes that have already arrived can still be read. */
  interrupt(reason: string): void {
    this.#endReason ??= reason;
    this.wake();
  }

  /** Stops using the socket and leaves it paused. Returns the unread bytes. */
  release(): Buffer {
    this.#stopListening();
    this.#link.stream.pause();
    this.interrupt("released");
    return this.#unread.take();
  }

  #waitForEvent(): Promise<void> {
    if (this.#endReason !== null) return Promise.reject(new ChannelClosed(this.#endReason));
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
