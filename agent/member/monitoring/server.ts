/** The HTTP server for load balancers and Prometheus. All of its endpoints are read-only. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface MonitoringResponse {
  status: number;
  type: string;
  body: string;
}

/** `path` is lower case and has no trailing slash. */
export type MonitoringHandler = (path: string, query: URLSearchParams) => MonitoringResponse;

const MAX_CONNECTIONS = 128;
const REQUEST_TIMEOUT_MS = 2_000;
/** Longer than the usual interval of checks and scrapes, so that they can reuse their connection. */
const IDLE_TIMEOUT_MS = 75_000;
const METHODS = ["GET", "HEAD", "OPTIONS"];

/** Rejects with the system's error when it cannot listen. */
export async function listen(
  address: { host: string; port: number },
  handler: MonitoringHandler,
): Promise<MonitoringServer> {
  const server = createServer(
    {
      requestTimeout: REQUEST_TIMEOUT_MS,
      headersTimeout: REQUEST_TIMEOUT_MS,
      keepAliveTimeout: IDLE_TIMEOUT_MS,
      // HAProxy's checks send no Host header.
      requireHostHeader: false,
    },
    (request, response) => respond(request, response, handler),
  );
  server.maxConnections = MAX_CONNECTIONS;
  await new Promise<void>((resolve, reject) => {
    // This listener stays after startup, because an unhandled error event would end the agent.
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

function respond(request: IncomingMessage, response: ServerResponse, handler: MonitoringHandler): void {
  const { method = "", url = "" } = request;
  // No endpoint takes a body. A body is never read, so its connection is not reused.
  const hasBody = request.headers["content-length"] !== undefined || request.headers["transfer-encoding"] !== undefined;
  const [target = "", query = ""] = url.split("?", 2);
  const path = target.toLowerCase().replace(/\/+$/, "") || "/";
  const { status, type, body } = METHODS.includes(method)
    ? handler(path, new URLSearchParams(query))
    : errorResponse(405, "method-not-allowed", `${method} is not answered here: use ${METHODS.join(", ")}`);
  response.writeHead(status, {
    "content-type": type,
    "content-length": Buffer.byteLength(body),
    "cache-control": "no-store",
    ...(status === 405 && { allow: METHODS.join(", ") }),
    ...(hasBody && { connection: "close" }),
  });
  response.end(body);
}

export function errorResponse(status: number, code: string, detail: string): MonitoringResponse {
  return jsonResponse(status, { code, detail });
}

export function jsonResponse(status: number, body: object): MonitoringResponse {
  return { status, type: "application/json", body: `${JSON.stringify(body)}\n` };
}
