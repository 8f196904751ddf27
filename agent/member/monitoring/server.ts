/** The listener for load balancers and Prometheus. No request changes anything. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface Response {
  status: number;
  type: string;
  body: string;
}

/** `path` is in lower case and without a slash at its end. */
export type Answer = (path: string, query: URLSearchParams) => Response;

const MAX_CONNECTIONS = 128;
const REQUEST_TIMEOUT_MS = 2_000;
/** Longer than the usual interval of checks and scrapes: each then finds its connection open. */
const IDLE_TIMEOUT_MS = 75_000;
const METHODS = ["GET", "HEAD", "OPTIONS"];

/** Rejects with the system's error when it cannot listen. */
export async function listen(address: { host: string; port: number }, answer: Answer): Promise<MonitoringServer> {
  const server = createServer(
    {
      requestTimeout: REQUEST_TIMEOUT_MS,
      headersTimeout: REQUEST_TIMEOUT_MS,
      keepAliveTimeout: IDLE_TIMEOUT_MS,
      // The checks of HAProxy name no host.
      requireHostHeader: false,
    },
    (request, response) => respond(request, response, answer),
  );
  server.maxConnections = MAX_CONNECTIONS;
  await new Promise<void>((resolve, reject) => {
    // Also later: an error that nobody listens for would end the agent.
    server.on("error", reject);
    server.listen(address.port, address.host, resolve);
  });
  return new MonitoringServer(server);
}

export class MonitoringServer {
  readonly port: number;
  readonly #server: Server;

  constructor(server: Server) {
    this.#server = server;
    this.port = (server.address() as AddressInfo).port;
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }
}

function respond(request: IncomingMessage, response: ServerResponse, answer: Answer): void {
  const { method = "", url = "" } = request;
  // No request of ours has a body: none is read, and its connection is not used again.
  const hasBody = request.headers["content-length"] !== undefined || request.headers["transfer-encoding"] !== undefined;
  const [target = "", query = ""] = url.split("?", 2);
  const path = target.toLowerCase().replace(/\/+$/, "") || "/";
  const { status, type, body } = METHODS.includes(method)
    ? answer(path, new URLSearchParams(query))
    : refusal(405, "method-not-allowed", `${method} is not answered here: use ${METHODS.join(", ")}`);
  response.writeHead(status, {
    "content-type": type,
    "content-length": Buffer.byteLength(body),
    "cache-control": "no-store",
    ...(status === 405 && { allow: METHODS.join(", ") }),
    ...(hasBody && { connection: "close" }),
  });
  response.end(body);
}

export function refusal(status: number, code: string, detail: string): Response {
  return jsonResponse(status, { code, detail });
}

export function jsonResponse(status: number, body: object): Response {
  return { status, type: "application/json", body: `${JSON.stringify(body)}\n` };
}
