/**
 * Relays a peer's poll to the coordinator that this agent polls itself, never to one that the request names. Bytes are
 * forwarded unchanged in both directions, for as long as one poll may take.
 *
 * So TLS runs from end to end. If the peer relayed the poll as a request, it would see the other member's token. With
 * plain HTTP the peer can read it anyway, like every host on the direct path. Spec: ALONE-5
 */
import type { LookupFunction, Socket } from "node:net";
import { dial, type Destination } from "#shared/net/dial.ts";
import { createHttpTarget } from "#shared/net/http-target.ts";

export type { Destination };

/** A poll and its reply are far smaller than this. */
const MAX_BYTES = 4_194_304;
const TUNNEL_LIFETIME_MS = 5_000;
/** The limit on concurrent tunnels. */
const MAX_TUNNELS = 16;

/** `configured` is the value of `proxy` in agent.toml. */
export function resolveTunnelDestination(coordinator: string, configured?: string): Destination {
  const { host, port, proxy } = createHttpTarget(coordinator, { proxy: configured });
  return { host, port, proxy };
}

export class PollRelay {
  readonly #destination: () => Destination;
  readonly #lookup: LookupFunction | undefined;
  readonly #tunnels = new Set<Socket>();

  constructor(destination: () => Destination, lookup?: LookupFunction) {
    this.#destination = destination;
    this.#lookup = lookup;
  }

  /** Connects the requesting peer to the coordinator. Spec: ALONE-5 */
  carry(peer: Socket, head: Buffer): void {
    if (this.#tunnels.size >= MAX_TUNNELS) return refuseTunnel(peer, "503 busy");
    this.#tunnels.add(peer);
    const ended = new AbortController();
    let onward: Socket | undefined;
    const timer = setTimeout(() => end(), TUNNEL_LIFETIME_MS);
    const end = (): void => {
      clearTimeout(timer);
      this.#tunnels.delete(peer);
      peer.destroy();
      ended.abort();
      onward?.destroy();
    };
    let size = 0;
    const count = (chunk: Buffer): void => {
      size += chunk.length;
      if (size > MAX_BYTES) end();
    };
    peer.setNoDelay(true).on("error", end).on("close", end);
    const pass = (socket: Socket): void => {
      onward = socket.on("error", end).on("close", end);
      if (ended.signal.aborted) return end();
      peer.write("HTTP/1.1 200 carried\r\n\r\n");
      socket.write(head);
      peer.on("data", count);
      socket.on("data", count);
      peer.pipe(socket).pipe(peer);
    };
    dial(this.#destination(), { signal: ended.signal, lookup: this.#lookup }).then(pass, end);
  }

  close(): void {
    for (const socket of this.#tunnels) socket.destroy();
  }
}

/** Refuses a tunnel and closes the connection, whether the other end closes it or not. Spec: PEER-3 */
export function refuseTunnel(peer: Socket, status: string): void {
  peer.write(`HTTP/1.1 ${status}\r\n\r\n`);
  peer.destroySoon();
}
