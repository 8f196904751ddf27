/**
 * One attempt to connect a client to a server, up to the server's first response. Until that response arrives, the
 * client can still be sent to another server.
 */
import type { LookupFunction, Socket } from "node:net";
import type { Upstream } from "#shared/domain/messages.ts";
import { KeptBufferSocket } from "./socket-io.ts";
import type { WireProtocol } from "./protocol/wire-protocol.ts";
import { KEEP_ALIVE_SOON_MS, keepAlive } from "./keepalive.ts";

interface AttemptOptions {
  target: Upstream;
  /** The PROXY protocol header with the client's address, or null if the server does not expect one. */
  proxyHeader: Buffer | null;
  dialTimeoutMs: number;
  protocol: WireProtocol;
  /** Resolves the server's name; the system's resolver by default. */
  lookup?: LookupFunction | undefined;
  /** The server's kernel has accepted the connection. */
  onConnected: () => void;
  /** The server has sent its first response, which is buffered until `handOver`. */
  onResponse: () => void;
  /**
   * The attempt has failed: the connection was refused, timed out or closed early, or the server is not ready for
   * clients. Called at most once. `isDown` is true if nothing listens on the port, or the server is starting or
   * stopping.
   */
  onFailed: (why: string, isDown: boolean) => void;
}

export type AttemptEvents = Pick<AttemptOptions, "onConnected" | "onResponse" | "onFailed">;

export class Attempt {
  readonly #options: AttemptOptions;
  readonly #socket: Socket;
  readonly #dialTimer: NodeJS.Timeout;
  #isFinished = false;
  #isConnected = false;
  #hasResponded = false;
  #response: Buffer = Buffer.alloc(0);

  constructor(options: AttemptOptions) {
    this.#options = options;
    const { host, port } = options.target;
    this.#socket = new KeptBufferSocket({
      noDelay: true,
      keepAlive: true,
      keepAliveInitialDelay: KEEP_ALIVE_SOON_MS,
    });
    this.#socket.connect({ host, port, lookup: options.lookup });
    this.#dialTimer = setTimeout(
      () => this.#fail(`no connection within ${options.dialTimeoutMs} ms`),
      options.dialTimeoutMs,
    );
    this.#socket.once("connect", this.#onConnect);
    this.#socket.on("data", this.#onData);
    this.#socket.once("end", this.#onEnd);
    this.#socket.on("error", this.#onError);
  }

  get isConnected(): boolean {
    return this.#isConnected;
  }

  get hasResponded(): boolean {
    return this.#hasResponded;
  }

  write(bytes: Buffer): void {
    this.#socket.write(bytes);
  }

  /** Hands over the socket, paused and without listeners, with the bytes that the server has sent so far. */
  handOver(): { server: Socket; response: Buffer } {
    this.#end();
    this.#socket.pause();
    this.#socket.off("error", this.#onError);
    keepAlive(this.#socket);
    return { server: this.#socket, response: this.#response };
  }

  /** Ends the attempt without calling `onFailed`. */
  abandon(): void {
    if (this.#isFinished) return;
    this.#end();
    resetServer(this.#socket);
  }

  readonly #onConnect = (): void => {
    clearTimeout(this.#dialTimer);
    this.#isConnected = true;
    if (this.#options.proxyHeader) this.#socket.write(this.#options.proxyHeader);
    this.#options.onConnected();
  };

  readonly #onData = (chunk: Buffer): void => {
    this.#response = Buffer.concat([this.#response, chunk]);
    const response = this.#options.protocol.readFirstResponse(this.#response);
    if (response.kind === "incomplete") return;
    if (response.kind === "not-now") {
      this.#fail(`not now (${response.sqlState})`, true);
      return;
    }
    this.#socket.pause();
    this.#hasResponded = true;
    this.#options.onResponse();
  };

  readonly #onEnd = (): void => {
    const remedy = this.#options.proxyHeader ? ": does it expect the PROXY protocol? (send_proxy)" : "";
    this.#fail(`closed without an answer${remedy}`);
  };

  readonly #onError = (error: NodeJS.ErrnoException): void =>
    this.#fail(error.code ?? error.message, error.code === "ECONNREFUSED");

  #fail(why: string, isDown = false): void {
    if (this.#isFinished) return;
    this.abandon();
    this.#options.onFailed(why, isDown);
  }

  /**
   * Stops the dial timer and removes the socket's listeners. The error listener stays, because a socket that is being
   * torn down may still report an error.
   */
  #end(): void {
    this.#isFinished = true;
    clearTimeout(this.#dialTimer);
    this.#socket.off("connect", this.#onConnect).off("data", this.#onData).off("end", this.#onEnd);
  }
}

/**
 * Closes a server socket with a TCP reset, so that bytes still buffered for the server are not delivered. If nothing
 * was ever written, it closes normally instead: PostgreSQL logs each reset, and the health checks of load balancers
 * only connect and close. `hasForwarded` says whether client traffic was forwarded to the socket. The caller must pass
 * it, because `bytesWritten` does not count that traffic. Spec: DOOR-3
 */
export function resetServer(server: Socket, hasForwarded = false): void {
  if (server.connecting || (server.bytesWritten === 0 && !hasForwarded)) server.destroy();
  else if (!server.destroyed) server.resetAndDestroy();
}
