/** An established session: it forwards bytes in both directions between a client and one server. */
import type { Socket } from "node:net";
import { resetServer } from "./attempt.ts";
import { keepAliveSoon } from "./keepalive.ts";
import { Flow, type FlowOptions } from "./flow.ts";
import type { Link } from "./keep/channel.ts";
import { partWith } from "./refusal.ts";
import type { LastWords } from "./last-words.ts";

type Direction = Pick<FlowOptions, "first" | "edit" | "isHolding">;

export interface SessionOptions extends Pick<FlowOptions, "mayForward" | "lending" | "onPassed"> {
  client: Socket;
  server: Link;
  toServer: Direction;
  toClient: Direction;
  /** Whether the client had already logged in before the session began forwarding. */
  hasLoggedIn: boolean;
  /** The server ended the session before the client did, after it had sent data. The server may have failed. */
  onServerLeft: (how: "closed" | "reset") => void;
  onServerClosed: () => void;
  onFault: (error: unknown) => void;
  /**
   * Builds the error that tells the client why its session ends. Returns null if no error can follow the bytes already
   * sent.
   */
  parting?: ((why: string) => Buffer | null) | undefined;
}

const SERVER_LEFT = "the server has closed the connection";

export class Session {
  readonly server: Link;
  readonly #options: SessionOptions;
  readonly #up: Flow;
  readonly #down: Flow;
  #lastWords: LastWords | null = null;
  /** Whether the server ended the session before the client did. */
  #hasServerLeft = false;
  #isParting = false;

  /** Takes over reading both paused sockets; nothing moves before the first `advance`. */
  constructor(options: SessionOptions) {
    const { client, server, toServer, toClient, mayForward, lending = null, onPassed, onFault } = options;
    this.#options = options;
    this.server = server;
    const rules = { mayForward, lending, onPassed, onFault };
    this.#up = new Flow({ source: client, destination: server.stream, ...toServer, ...rules });
    this.#down = new Flow({ source: server.stream, destination: client, ...toClient, ...rules });
    client.once("end", this.#clientEnded);
    // The listener is prepended so that it runs before the flow forwards the EOF.
    server.stream.prependOnceListener("end", this.#serverEnded).once("close", this.#serverClosed);
  }

  get isServerClosed(): boolean {
    return this.server.stream.closed;
  }

  /** Whether the client has neither closed nor ended its side. */
  get isClientThere(): boolean {
    const { client } = this.#options;
    return !client.readableEnded && !client.destroyed && !this.#isParting;
  }

  /** Whether both sides are open, and no bytes are in flight. */
  get isQuiet(): boolean {
    return this.isClientThere && this.server.stream.readable && this.#up.isEmpty && this.#down.isEmpty;
  }

  /** Whether the server has ended the session, or has announced that since `watch` was called. */
  get isDismissed(): boolean {
    return this.#hasServerLeft || this.#lastWords?.areServers === true;
  }

  watch(lastWords: LastWords): void {
    this.#lastWords = lastWords;
    this.#up.watch(lastWords.fromClient);
    this.#down.watch(lastWords.fromServer);
  }

  advance(): void {
    this.#up.advance();
    this.#down.advance();
  }

  /** Forwards the client bytes that the filter has held back. */
  wakeClient(): void {
    this.#up.wake();
  }

  /** Spec: DOOR-3 */
  resetServer(): void {
    resetLink(this.server, this.#up.hasForwarded);
  }

  /** Closes the client's side, and sends it `why` as an error if possible. Spec: DOOR-8 */
  closeClient(why: string): void {
    if (this.#isParting) return;
    const last = this.#parting(why);
    if (!last) return void this.#options.client.destroy();
    this.#isParting = true;
    this.#up.stop();
    this.#down.stop();
    partWith(this.#options.client, last);
  }

  #parting(why: string): Buffer | null {
    const { client, parting } = this.#options;
    return parting && this.isClientThere && client.writable && this.#down.isEmpty ? parting(why) : null;
  }

  /**
   * Stops forwarding, and leaves both sockets open and paused. The session must be quiet, and must never have been
   * lent.
   */
  detach(): void {
    this.#up.stop();
    this.#down.stop();
    this.#options.client.off("end", this.#clientEnded);
    this.server.stream.off("end", this.#serverEnded).off("close", this.#serverClosed);
  }

  readonly #clientEnded = (): void => keepAliveSoon(this.server.raw);

  readonly #serverEnded = (): void => {
    const last = this.#parting(SERVER_LEFT);
    if (last) this.#options.client.write(last);
    this.#serverLeft("closed");
  };

  readonly #serverClosed = (hadError: boolean): void => {
    const { readableEnded } = this.server.stream;
    // A server that has closed responds to further client bytes with a reset, so a reset after EOF is no new failure.
    if (hadError && !readableEnded) this.#serverLeft("reset");
    if (hadError || !readableEnded) this.closeClient(SERVER_LEFT);
    this.#options.onServerClosed();
  };

  #serverLeft(how: "closed" | "reset"): void {
    const { hasLoggedIn, onServerLeft } = this.#options;
    this.#hasServerLeft ||= this.isClientThere;
    if (this.isClientThere && (hasLoggedIn || this.#down.hasForwarded)) onServerLeft(how);
  }
}

export function resetLink({ raw, stream }: Link, hasForwarded = false): void {
  resetServer(raw, hasForwarded);
  if (stream !== raw) stream.destroy();
}
