/** An established session: it forwards bytes in both directions between a client and one server. */
import type { Socket } from "node:net";
import { resetServer } from "./attempt.ts";
import { mayWarnOfCancel } from "./cancel-signs.ts";
import { keepAliveSoon } from "./keepalive.ts";
import { Flow, type FlowOptions } from "./flow.ts";
import type { Link } from "./keep/channel.ts";
import { closeNowWith } from "./refusal.ts";
import type { TerminationDetector } from "./termination-detector.ts";

type Direction = Pick<FlowOptions, "first" | "edit" | "isHolding" | "findCargo">;

export interface SessionOptions extends Pick<FlowOptions, "lending" | "onForwarded"> {
  mayForward: () => boolean;
  /** A further condition for the client's bytes. It is not checked while the carrier thread forwards them. */
  mayForwardRequest: (chunk: Buffer) => boolean;
  /** Called before a response is forwarded that may warn of a cancelled wait for a replica. */
  onWarning?: (() => void) | undefined;
  client: Socket;
  server: Link;
  toServer: Direction;
  toClient: Direction;
  /** Whether the client had already logged in before the session began forwarding. */
  hasLoggedIn: boolean;
  /** The server ended the session before the client did, after it had sent data. The server may have failed. */
  onServerLeft: (how: "closed" | "reset") => void;
  onServerClosed: () => void;
  /** Called first when the server ends the session. Returns true if it has detached the session, to keep its client. */
  outlivesServer: () => boolean;
  onFault: (error: unknown) => void;
  /**
   * Builds the error that tells the client why its session ends. Returns null if no error can follow the bytes already
   * sent.
   */
  buildFinalError?: ((why: string) => Buffer | null) | undefined;
}

export const SERVER_LEFT = "the server has closed the connection";
/** A client's logout: PostgreSQL's Terminate, and MySQL's COM_QUIT. */
const LOGOUTS = ["5800000004", "0100000001"].map((hex) => Buffer.from(hex, "hex"));

export class Session {
  readonly server: Link;
  /** The server's chunk that waits for `holdResponses`, if any. */
  heldResponse: Buffer | null = null;
  /** For each hold, the chunk that it lets pass. */
  readonly #holds = new Map<object, Buffer | null>();
  readonly #options: SessionOptions;
  readonly #up: Flow;
  readonly #down: Flow;
  #termination: TerminationDetector | null = null;
  #wasReset = false;
  /** Whether the server ended the session before the client did. */
  #hasServerLeft = false;
  #isClosingClient = false;
  /** After a logout the server closes first, and that is no failure. */
  #hasLoggedOut = false;

  /** Takes over reading both paused sockets; nothing moves before the first `advance`. */
  constructor(options: SessionOptions) {
    const { client, server, toServer, toClient, lending: given, onForwarded, onFault } = options;
    this.#options = options;
    this.server = server;
    const lending = given ? { ...given, provedForMs: () => (this.#holds.size > 0 ? 0 : given.provedForMs()) } : null;
    const rules = { lending, onForwarded, onFault };
    this.#up = new Flow({
      source: client,
      destination: server.stream,
      ...toServer,
      ...rules,
      mayForward: this.#mayForwardRequest,
    });
    this.#down = new Flow({
      source: server.stream,
      destination: client,
      ...toClient,
      ...rules,
      mayForward: this.#mayForwardResponse,
    });
    client.once("end", this.#onClientEnd);
    // The listener is prepended so that it runs before the flow forwards the EOF.
    server.stream.prependOnceListener("end", this.#onServerEnd).once("close", this.#onServerClose);
  }

  /** Whether its commits need `CancelGuard`. */
  get isGuarded(): boolean {
    return this.#options.onWarning !== undefined;
  }

  get isServerClosed(): boolean {
    return this.server.stream.closed;
  }

  /** Whether the client has neither closed nor ended its side. */
  get isClientOpen(): boolean {
    const { client } = this.#options;
    return !client.readableEnded && !client.destroyed && !this.#isClosingClient;
  }

  /** Whether both sides are open, and no bytes are in flight. */
  get isQuiet(): boolean {
    return this.isClientQuiet && this.server.stream.readable;
  }

  /** Like `isQuiet`, but the server may be gone. */
  get isClientQuiet(): boolean {
    return this.isClientOpen && this.#up.isEmpty && this.#down.isEmpty;
  }

  /** Whether the server has ended the session, or has announced that since `watch` was called. */
  get isTerminatedByServer(): boolean {
    return this.#hasServerLeft || this.#termination?.isTerminatedByServer === true;
  }

  watch(termination: TerminationDetector): void {
    this.#termination = termination;
    this.#up.watch(termination.fromClient);
    this.#down.watch(termination.fromServer);
  }

  advance(): void {
    this.#up.advance();
    this.#down.advance();
  }

  /** Until `release`, only a `heldResponse` that is given to `pass` reaches the client. Spec: COMMIT-2 */
  holdResponses(): { pass: (response: Buffer | null) => void; release: () => void } {
    const hold = {
      pass: (response: Buffer | null) => this.#holds.set(hold, response) && this.#advanceHeld(),
      release: () => void (this.#holds.delete(hold) && this.#advanceHeld()),
    };
    this.#holds.set(hold, null);
    // This takes the flow from the carrier thread.
    if (!this.heldResponse) this.#down.advance();
    return hold;
  }

  #advanceHeld(): void {
    if (!this.#wasReset && !this.#options.client.destroyed) this.advance();
  }

  /** Forwards the client bytes that the filter has held back. */
  wakeClient(): void {
    this.#up.wake();
  }

  /**
   * Cuts the connection to the server, and discards buffered data so that it cannot reach that server later.
   * Spec: DOOR-3
   */
  resetServer(): void {
    this.#wasReset = true;
    resetLink(this.server, this.#up.hasForwarded);
  }

  /** Closes the client's side, and sends it `why` as an error if possible. Spec: DOOR-8 */
  closeClient(why: string): void {
    if (this.#isClosingClient) return;
    const last = this.#buildFinalError(why);
    if (!last) return void this.#options.client.destroy();
    this.#isClosingClient = true;
    this.#up.stop();
    this.#down.stop();
    closeNowWith(this.#options.client, last);
  }

  #buildFinalError(why: string): Buffer | null {
    const { client, buildFinalError } = this.#options;
    return buildFinalError && this.isClientOpen && client.writable && this.#down.isEmpty ? buildFinalError(why) : null;
  }

  /**
   * Stops forwarding, and leaves both sockets open and paused. `isClientQuiet` must be true, and the carrier thread must
   * never have forwarded this session.
   */
  detach(): void {
    this.#up.stop();
    this.#down.stop();
    this.#options.client.off("end", this.#onClientEnd);
    this.server.stream.off("end", this.#onServerEnd).off("close", this.#onServerClose);
  }

  readonly #mayForwardRequest = (chunk: Buffer): boolean => {
    this.#hasLoggedOut ||= LOGOUTS.some((logout) => logout.length === chunk.length && logout.equals(chunk));
    return this.#options.mayForward() && this.#options.mayForwardRequest(chunk);
  };

  readonly #mayForwardResponse = (chunk: Buffer): boolean => {
    const { onWarning, mayForward } = this.#options;
    const isNew = chunk !== this.heldResponse;
    this.heldResponse = chunk;
    if (isNew && onWarning && mayWarnOfCancel(chunk)) onWarning();
    if (!mayForward() || (this.#holds.size > 0 && this.#holds.values().some((passed) => passed !== chunk)))
      return false;
    this.heldResponse = null;
    return true;
  };

  readonly #onClientEnd = (): void => keepAliveSoon(this.server.raw);

  readonly #onServerEnd = (): void => {
    if (this.#options.outlivesServer()) return;
    const last = this.#buildFinalError(SERVER_LEFT);
    if (last) this.#options.client.write(last);
    this.#reportServerLeft("closed");
  };

  readonly #onServerClose = (hadError: boolean): void => {
    const { readableEnded } = this.server.stream;
    if (!readableEnded && this.#options.outlivesServer()) return;
    // A server that has closed responds to further client bytes with a reset, so a reset after EOF is no new failure.
    if (hadError && !readableEnded) this.#reportServerLeft("reset");
    // A TLS stream closes during `resetServer`, whose caller then closes the client with the real reason.
    if (!this.#wasReset && (hadError || !readableEnded)) this.closeClient(SERVER_LEFT);
    this.#options.onServerClosed();
  };

  #reportServerLeft(how: "closed" | "reset"): void {
    const { hasLoggedIn, onServerLeft } = this.#options;
    if (this.#hasLoggedOut) return;
    this.#hasServerLeft ||= this.isClientOpen;
    if (this.isClientOpen && (hasLoggedIn || this.#down.hasForwarded)) onServerLeft(how);
  }
}

export function resetLink({ raw, stream }: Link, hasForwarded = false): void {
  resetServer(raw, hasForwarded);
  if (stream !== raw) stream.destroy();
}
