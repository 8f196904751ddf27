/**
 * The listening side of the peer channel. An unauthenticated request learns nothing and changes nothing. Every wait for
 * the other end is bounded. Otherwise a stranger could use up the connections, or keep an exiting agent alive until its
 * lease expires and the guardian kills a healthy primary. Spec: PEER-3
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo, Socket } from "node:net";
import type { ConfigurationSource } from "../../engine/configuration.ts";
import { TUNNEL } from "./signed-request.ts";
import { CONFIGURATION, serveConfiguration } from "./configuration.ts";
import { COPY, COPY_PRECHECK, type CopyServer } from "./copy.ts";
import { handlePeerRequest, type PeerHandlers } from "./requests.ts";
import {
  RESPONSE_SIGNATURE_HEADER,
  isSigned,
  readClaim,
  signResponse,
  SIGNATURE_HEADER,
  type SignatureClaim,
} from "./signature.ts";
import { buildServerOptions } from "./tls.ts";
import { refuseTunnel } from "./tunnel.ts";

const MAX_BODY_BYTES = 65_536;
const MAX_CONNECTIONS = 256;
const REQUEST_TIMEOUT_MS = 2_000;
const IDLE_TIMEOUT_MS = 300_000;
const CHECK_EVERY_MS = 1_000;

export interface PeerServerOptions {
  /** This host's name: requests for other hosts are refused. */
  self: string;
  /** The accepted peer keys, that of the newest reply first. Empty before the first reply. */
  keys: () => readonly string[];
  handlers: PeerHandlers;
  copies: CopyServer;
  configuration?: ConfigurationSource | null | undefined;
  /** Connects an authenticated peer to the coordinator. */
  carry: (socket: Socket, head: Buffer) => void;
}

/** Listens; rejects with the system's error when it cannot. */
export async function listenToPeers(
  address: { host: string; port: number },
  options: PeerServerOptions,
): Promise<{ port: number; close: () => Promise<void> }> {
  const server = createServer(
    {
      ...buildServerOptions(options.self, options.keys),
      handshakeTimeout: REQUEST_TIMEOUT_MS,
      requestTimeout: REQUEST_TIMEOUT_MS,
      headersTimeout: REQUEST_TIMEOUT_MS,
      connectionsCheckingInterval: CHECK_EVERY_MS,
      keepAliveTimeout: IDLE_TIMEOUT_MS,
      noDelay: true,
    },
    (request, response) => receive(request, response, options),
  );
  server.maxConnections = MAX_CONNECTIONS;
  server.on("tlsClientError", (_, socket) => socket.destroy());
  const sockets = new Set<Socket>();
  server.on("connection", (socket: Socket) => {
    sockets.add(socket);
    socket.once("close", () => sockets.delete(socket));
  });
  server.on("checkExpectation", (request, response) => refuse(request, response, 417));
  server.on("connect", (request, socket, head) => tunnel({ request, socket: socket as Socket, head }, options));
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject);
    server.listen(address.port, address.host, resolve);
  });
  return { port: (server.address() as AddressInfo).port, close: () => close(server, sockets) };
}

/**
 * Closes the server, and destroys all its sockets. Node's HTTP server would not close a connection that became a
 * tunnel, but would still wait for it to end. Spec: PEER-3
 */
function close(server: Server, sockets: ReadonlySet<Socket>): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    for (const socket of sockets) socket.destroy();
  });
}

/** Checks the signature header's recipient, reads the body up to its size limit, and passes the request on. Spec: PEER-1 */
function receive(request: IncomingMessage, response: ServerResponse, options: PeerServerOptions): void {
  const claim = readClaim(request.headers[SIGNATURE_HEADER]);
  if (claim?.to !== options.self) return refuse(request, response, 401);
  const chunks: Buffer[] = [];
  let size = 0;
  request.on("error", () => request.destroy());
  request.on("data", (chunk: Buffer) => {
    size += chunk.length;
    if (size <= MAX_BODY_BYTES) return void chunks.push(chunk);
    if (!response.headersSent) refuse(request, response, 413);
  });
  request.on("end", () => {
    if (response.headersSent) return;
    void handleRequest({ request, response, claim, body: Buffer.concat(chunks).toString() }, options);
  });
}

function tunnel(
  { request, socket, head }: { request: IncomingMessage; socket: Socket; head: Buffer },
  options: PeerServerOptions,
): void {
  const { keys, carry } = options;
  socket.on("error", () => socket.destroy());
  const claim = readClaim(request.headers[SIGNATURE_HEADER]);
  const isAuthentic =
    claim?.to === options.self &&
    keys().some((key) => isSigned(key, claim, { method: request.method ?? "", path: request.url ?? "", body: "" }));
  if (!isAuthentic || request.url !== TUNNEL.path) return refuseTunnel(socket, "401 refused");
  carry(socket, head);
}

async function handleRequest(
  {
    request,
    response,
    claim,
    body,
  }: { request: IncomingMessage; response: ServerResponse; claim: SignatureClaim; body: string },
  { keys, handlers, copies, configuration }: PeerServerOptions,
): Promise<void> {
  const { method = "", url: path = "" } = request;
  const matchingKey = keys().find((key) => isSigned(key, claim, { method, path, body }));
  if (matchingKey === undefined) return refuse(request, response, 401);
  if (method === COPY.method && path === COPY.path) return copies.serveCopy({ from: claim.from, body }, response);
  if (method === COPY_PRECHECK.method && path === COPY_PRECHECK.path) return copies.servePrecheck(response);
  if (method === CONFIGURATION.method && path === CONFIGURATION.path)
    return serveConfiguration(configuration, body, response);
  const { status, body: text = "" } = await handlePeerRequest(
    { method, path, from: claim.from, address: request.socket.remoteAddress, body },
    handlers,
  ).catch(() => ({
    status: 503,
    body: "",
  }));
  response
    .writeHead(status, { [RESPONSE_SIGNATURE_HEADER]: signResponse(matchingKey, claim.mac, { status, body: text }) })
    .end(text);
}

/** Responds with `status`, and closes the connection without reading the rest of the request. Spec: PEER-3 */
function refuse(request: IncomingMessage, response: ServerResponse, status: number): void {
  response.writeHead(status, { connection: "close" }).end(() => request.destroy());
}
