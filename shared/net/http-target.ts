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
import { getUrlEndpoint, isLoopback, chooseProxy, type Environment } from "./proxy.ts";

export interface HttpTarget extends Destination {
  /** Ends in a slash. */
  url: URL;
  /** PEM. It replaces the public CAs. */
  ca: string | undefined;
}

export interface HttpTargetOptions {
  ca?: string | undefined;
  /** The configured proxy; without it the environment decides. */
  proxy?: string | undefined;
}

export function createHttpTarget(
  address: string | URL,
  { ca, proxy }: HttpTargetOptions = {},
  env: Environment = process.env,
): HttpTarget {
  const url = new URL(address);
  url.pathname = url.pathname.replace(/\/*$/, "/");
  return { url, ...getUrlEndpoint(url), ca, proxy: chooseProxy(url, proxy, env) };
}

/** Formats the address as people write it: with its path prefix, and without a trailing slash or a password. */
export function formatBaseUrl({ origin, pathname }: URL): string {
  return origin + pathname.replace(/\/+$/, "");
}

/**
 * Whether a client may follow a coordinator's referral to another one, and send its token there. A referral from https
 * to plain http is refused, except on loopback.
 */
export function isSafeReferral(from: string, to: string): boolean {
  return !from.startsWith("https:") || to.startsWith("https:") || isLoopback(new URL(to));
}

/** Resolves an API path relative to the target's path prefix. */
export function resolveApiUrl({ url }: HttpTarget, path: string): URL {
  return new URL(path.replace(/^\//, ""), url);
}

/**
 * Does the TLS handshake on a connection that leads to the coordinator, and closes it if that fails. Start a request only
 * afterwards, and at once: Node refuses a connection on which bytes are waiting, even those of the handshake.
 */
export async function startTlsClient(
  socket: Socket,
  { host, ca }: HttpTarget,
  { signal, ...extraOptions }: ConnectionOptions & { signal: AbortSignal },
): Promise<TLSSocket> {
  const secured = connect({ socket, host, ca, ...(isIP(host) === 0 && { servername: host }), ...extraOptions });
  try {
    await once(secured, "secureConnect", { signal });
    return secured;
  } catch (error) {
    secured.on("error", () => {}).destroy();
    throw signal.aborted ? signal.reason : error;
  }
}

/** A request has its own timeout. This one ends a handshake that the request no longer waits for. */
const HANDSHAKE_TIMEOUT_MS = 10_000;

/**
 * Creates the Node HTTP agent for requests to the target. `connectMs` is the connection timeout when there is a proxy.
 */
export function createHttpAgent(
  target: HttpTarget,
  { connectMs, ...options }: AgentOptions & { connectMs: number },
): HttpAgent {
  const isSecure = target.url.protocol === "https:";
  const agent = isSecure ? new HttpsAgent({ ...options, ca: target.ca }) : new HttpAgent(options);
  if (!target.proxy) return agent;
  const open = callbackify(async (): Promise<Duplex> => {
    const socket = await dial(target, { signal: AbortSignal.timeout(connectMs), lookup: options.lookup });
    return isSecure ? startTlsClient(socket, target, { signal: AbortSignal.timeout(HANDSHAKE_TIMEOUT_MS) }) : socket;
  });
  agent.createConnection = (_, done): undefined => {
    if (done) open(done);
  };
  return agent;
}

export interface FetchOptions {
  method?: string;
  headers: Record<string, string>;
  body?: string | null;
  /** Redirects are never followed, because they could send the token to another host. */
  redirect: "error" | "manual";
  signal: AbortSignal;
}

/**
 * The connection timeout when there is a proxy. It is shorter than the callers' own timeouts, so that the error can
 * name a proxy that does not respond.
 */
const CONNECT_TIMEOUT_MS = 2_500;
const WITHOUT_BODY = new Set([204, 205, 304]);

/** Replaces Node's `fetch`, which accepts neither a CA nor a proxy for one request. */
export async function fetchFrom(target: HttpTarget, path: string, options: FetchOptions): Promise<Response> {
  const url = resolveApiUrl(target, path);
  const { method = "GET", headers, body, redirect, signal } = options;
  const agent = createHttpAgent(target, { connectMs: CONNECT_TIMEOUT_MS });
  const request = (url.protocol === "https:" ? httpsRequest : httpRequest)(url, { method, headers, signal, agent });
  // Once the response has begun, errors are reported through its stream.
  request.on("error", () => {}).end(body ?? undefined);
  const [incoming] = (await once(request, "response", { signal })) as [IncomingMessage];
  const { statusCode: status = 0 } = incoming;
  if (redirect === "error" && status >= 300 && incoming.headers.location !== undefined) {
    request.destroy();
    throw new Error("unexpected redirect");
  }
  const fields = Object.entries(incoming.headers).map(([name, value]): [string, string] => [name, String(value)]);
  if (WITHOUT_BODY.has(status)) incoming.resume();
  return new Response(WITHOUT_BODY.has(status) ? null : Readable.toWeb(incoming), { status, headers: fields });
}

/** Sends a plain http GET to a port of this host or of a peer, bypassing any proxy, and reads the whole response. */
export async function getDirectly(
  address: string,
  path: string,
  options: Pick<FetchOptions, "headers" | "signal">,
): Promise<Pick<Response, "ok" | "status" | "headers"> & { text: string }> {
  const response = await fetchFrom(createHttpTarget(address, { proxy: "none" }), path, {
    ...options,
    redirect: "manual",
  });
  return { ok: response.ok, status: response.status, headers: response.headers, text: await response.text() };
}
