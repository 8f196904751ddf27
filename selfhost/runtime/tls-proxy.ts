/**
 * Terminates TLS in front of workerd, which could change its certificate only by restarting. The first byte of a
 * connection distinguishes TLS from plain http. So one port serves both while hosts migrate, and a tunnel through a
 * peer works for either.
 *
 * The cost is that the coordinator is unreachable if this process is killed, until systemd restarts it.
 */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { TLSSocket, type SecureContext } from "node:tls";
import { problem } from "#shared/protocol/errors.ts";

const TLS_HANDSHAKE = 0x16;
/** One timeout covers both the first byte and the TLS handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000;
const KEEP_ALIVE_MS = 60_000;

export interface TlsProxyOptions {
  host: string;
  port: number;
  /** Where workerd listens, on 127.0.0.1. */
  innerPort: number;
  certificate: { readonly context: SecureContext };
  /** Called with the sender's address for all plain http traffic. If null, plain http is refused. */
  onHttp: ((address: string) => void) | null;
}

export interface TlsProxy {
  port: number;
  close: () => void;
}

/** Rejects if it cannot listen. */
export async function startTlsProxy(options: TlsProxyOptions): Promise<TlsProxy> {
  const sockets = new Set<Socket>();
  const listening = { noDelay: true, allowHalfOpen: true, keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS };
  const server = createServer(listening, (socket) => {
    sockets.add(socket);
    socket.on("close", () => sockets.delete(socket));
    handleConnection(socket, options);
  });
  await once(server.listen({ host: options.host, port: options.port }), "listening");
  // A failed accept(), such as for lack of file descriptors, must not end the coordinator.
  server.on("error", () => {});
  const close = (): void => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { port: (server.address() as AddressInfo).port, close };
}

function handleConnection(socket: Socket, { innerPort, certificate, onHttp }: TlsProxyOptions): void {
  const deadline = setTimeout(() => socket.destroy(), HANDSHAKE_TIMEOUT_MS);
  socket.on("error", () => {}).on("close", () => clearTimeout(deadline));
  const forward = (client: Socket): void => {
    clearTimeout(deadline);
    pipeToWorkerd(client, innerPort);
  };
  socket.once("readable", () => {
    const first = socket.read() as Buffer | null;
    if (first === null) return void socket.destroy();
    socket.unshift(first);
    if (first[0] === TLS_HANDSHAKE) {
      const secured = new TLSSocket(socket, { isServer: true, secureContext: certificate.context });
      secured.on("error", () => secured.destroy()).once("secure", () => forward(secured));
    } else if (onHttp) {
      forward(socket);
      const address = socket.remoteAddress?.replace(/^::ffff:/, "") ?? "";
      socket.on("data", () => onHttp(address));
    } else {
      socket.resume().end(REFUSAL);
    }
  });
}

/** Pipes the client to workerd. When workerd closes, the data that it has already sent is still delivered. */
function pipeToWorkerd(client: Socket, port: number): void {
  const inner = connect({ host: "127.0.0.1", port, noDelay: true });
  inner.on("error", () => client.destroy()).on("end", () => client.destroySoon());
  client.on("close", () => inner.destroy());
  client.pipe(inner).pipe(client);
}

const BODY = JSON.stringify(
  problem("invalid-request", "this coordinator speaks only TLS: write `https://` in its address"),
);
const REFUSAL = [
  "HTTP/1.1 400 Bad Request",
  "Content-Type: application/problem+json",
  `Content-Length: ${BODY.length}`,
  "Connection: close",
  "",
  BODY,
].join("\r\n");
