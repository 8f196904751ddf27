/**
 * Sends HTTP requests from agents and the console to a coordinator. An `HttpTarget` holds what that takes: the address
 * with any path prefix, the trusted CA, and the proxy.
 */
import { once } from "node:events";
import { Agent as HttpAgent, request as httpRequest, type AgentOptions, type IncomingMessage } from "node:http";
import { Agent as HttpsAgent, request as httpsRequest } from "node:https";
import { isIP, type Socket } from "node:net";
import { Readable, type Duplex } from "node:stream";
import { connect, type ConnectionOptions, type TLSSocket } from "node:tls";
import { callbackify } from "node:util";
import { dial, type Destination } from "./dial.ts";
import { endpointOf, isLoopback, proxyFor, type Environment } from "./proxy.ts";

export interface Way extends Destination {
  /** Ends in a slash. */
  url: URL;
  /** PEM. It replaces the public CAs. */
  ca: string | undefined;
}

export interface WayOptions {
  ca?: string | undefined;
  /** The configured proxy; without it the environment decides. */
  proxy?: string | undefined;
}

export function wayTo(address: string | URL, { ca, proxy }: WayOptions = {}, env: Environment = process.env): Way {
  const url = new URL(address);
  url.pathname = url.pathname.replace(/\/*$/, "/");
  return { url, ...endpointOf(url), ca, proxy: proxyFor(url, proxy, env) };
}

/** Formats the address as people write it: with its path prefix, and without a trailing slash or a password. */
export function addressOf({ origin, pathname }: URL): string {
  return origin + pathname.replace(/\/+$/, "");
}

/**
 * Whether a client may follow a coordinator's referral to another one, and send its token there. A referral from https
 * to plain http is refused, except on loopback.
 */
export function mayFollow(from: string, to: string): boolean {
  return !from.startsWith("https:") || to.startsWith("https:") || isLoopback(new URL(to));
}

/** Resolves an API path relative to the target's path prefix. */
export function urlOf({ url }: Way, path: string): URL {
  return new URL(path.replace(/^\//, ""), url);
}

/** Starts TLS on a connection that leads to the coordinator. */
export function secure(socket: Socket, { host, ca }: Way, more: ConnectionOptions = {}): TLSSocket {
  return connect({ socket, host, ca, ...(isIP(host) === 0 && { servername: host }), ...more });
}

/**
 * Creates the Node HTTP agent for requests to the target. `connectMs` is the connection timeout when there is a proxy.
 */
export function agentFor(way: Way, { connectMs, ...options }: AgentOptions & { connectMs: number }): HttpAgent {
  const isSecure = way.url.protocol === "https:";
  const agent = isSecure ? new HttpsAgent({ ...options, ca: way.ca }) : new HttpAgent(options);
  if (!way.proxy) return agent;
  const open = callbackify(async (): Promise<Duplex> => {
    const socket = await dial(way, { signal: AbortSignal.timeout(connectMs), lookup: options.lookup });
    return isSecure ? secure(socket, way) : socket;
  });
  agent.createConnection = (_, done): undefined => {
    if (done) open(done);
  };
  return agent;
}

export interface Asked {
  method?: string;
  headers: Record<string, string>;
  body?: string | null;
  /** Redirects are never followed, because they could send the token to another host. */
  redirect: "error" | "manual";
  signal: AbortSignal;
}

/** This is shorter than the callers' own timeouts, so that the error names a proxy that does not respond. */
const CONNECT_TIMEOUT_MS = 2_500;
const WITHOUT_BODY = new Set([204, 205, 304]);

/**
 * Replaces Node's `fetch`, which accepts neither a CA nor a proxy. On Node 20, `fetch` also never settles if its first
 * connection is closed immediately, and the process then exits without a message.
 */
export async function fetchBy(way: Way, path: string, asked: Asked): Promise<Response> {
  const url = urlOf(way, path);
  const { method = "GET", headers, body, redirect, signal } = asked;
  const agent = agentFor(way, { connectMs: CONNECT_TIMEOUT_MS });
  const request = (url.protocol === "https:" ? httpsRequest : httpRequest)(url, { method, headers, signal, agent });
  // Once the response has begun, errors are reported through its stream.
  request.on("error", () => {}).end(body ?? undefined);
  const [answer] = (await once(request, "response", { signal })) as [IncomingMessage];
  const { statusCode: status = 0 } = answer;
  if (redirect === "error" && status >= 300 && answer.headers.location !== undefined) {
    request.destroy();
    throw new Error("unexpected redirect");
  }
  const fields = Object.entries(answer.headers).map(([name, value]): [string, string] => [name, String(value)]);
  if (WITHOUT_BODY.has(status)) answer.resume();
  return new Response(WITHOUT_BODY.has(status) ? null : Readable.toWeb(answer), { status, headers: fields });
}

/** Sends a plain http GET to a port of this host or of a peer, bypassing any proxy, and reads the whole response. */
export async function getDirectly(
  address: string,
  path: string,
  asked: Pick<Asked, "headers" | "signal">,
): Promise<Pick<Response, "ok" | "status" | "headers"> & { text: string }> {
  const response = await fetchBy(wayTo(address, { proxy: "none" }), path, { ...asked, redirect: "manual" });
  return { ok: response.ok, status: response.status, headers: response.headers, text: await response.text() };
}
