/** Opens a TCP connection to a coordinator: directly, or by `CONNECT` through an egress proxy. */
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import { connect, isIP, type LookupFunction, type Socket } from "node:net";
import { unescape } from "node:querystring";
import { hostAndPort } from "../domain/names.ts";
import { endpointOf, type Proxy } from "./proxy.ts";

export interface Destination {
  host: string;
  port: number;
  proxy?: Proxy | undefined;
}

export interface Dialing {
  /** Aborts the attempt. It has no effect once the socket has been returned. */
  signal: AbortSignal;
  /** The system's resolver by default. */
  lookup?: LookupFunction | undefined;
}

/** The proxy cannot be reached, or refuses to open the tunnel. The message never contains a password. */
export class ProxyError extends Error {
  readonly code = "ERR_PROXY";
  constructor(proxy: URL, what: string) {
    super(`the proxy ${proxy.host} ${what}`);
  }
}

/** The head start of the preferred attempt, direct or through the proxy. */
const STAGGER_MS = 250;

/** Resolves to a connected socket. If all attempts fail, it rejects with the error of the preferred one. */
export function dial(to: Destination, dialing: Dialing): Promise<Socket> {
  const { proxy } = to;
  if (!proxy) return directly(to, dialing);
  if (proxy.order === "only") return through(proxy.url, to, dialing);
  const direct: Attempt = (each) => directly(to, each);
  const proxied: Attempt = (each) => through(proxy.url, to, each);
  return proxy.order === "first" ? either(proxied, direct, dialing) : either(direct, proxied, dialing);
}

type Attempt = (dialing: Dialing) => Promise<Socket>;

/** Tries `other` too when `preferred` fails or is slow. The first connection wins. */
async function either(preferred: Attempt, other: Attempt, dialing: Dialing): Promise<Socket> {
  const won = new AbortController();
  const each = { ...dialing, signal: AbortSignal.any([dialing.signal, won.signal]) };
  const first = preferred(each);
  const second = new Promise((begin) => {
    setTimeout(begin, STAGGER_MS).unref();
    first.catch(begin);
  }).then(() => {
    each.signal.throwIfAborted();
    return other(each);
  });
  const winner = await Promise.any([first, second]).catch(() => first);
  won.abort();
  for (const attempt of [first, second])
    attempt.then((socket) => socket === winner || socket.destroy()).catch(() => {});
  return winner;
}

async function directly({ host, port }: Destination, { signal, lookup }: Dialing): Promise<Socket> {
  const socket = connect({ host, port, lookup, noDelay: true });
  try {
    await once(socket, "connect", { signal });
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

async function through(proxy: URL, to: Destination, { signal, lookup }: Dialing): Promise<Socket> {
  const path = hostAndPort(to.host, to.port);
  const login = Buffer.from(unescape(`${proxy.username}:${proxy.password}`)).toString("base64");
  const headers = { host: path, ...(proxy.username !== "" && { "proxy-authorization": `Basic ${login}` }) };
  const at = endpointOf(proxy);
  // Without `servername`, Node would check the proxy's certificate against the name in the `Host` header.
  const servername = isIP(at.host) === 0 ? at.host : "";
  const send = proxy.protocol === "https:" ? httpsRequest : httpRequest;
  const request = send({ ...at, servername, method: "CONNECT", path, headers, lookup, agent: false });
  request.on("error", () => {}).end();
  const [{ statusCode = 0 }, socket] = (await once(request, "connect", { signal }).catch((error: unknown) => {
    request.destroy();
    const { code } = error as NodeJS.ErrnoException;
    throw new ProxyError(proxy, signal.aborted ? "does not answer in time" : `cannot be reached (${code})`);
  })) as [IncomingMessage, Socket];
  if (statusCode >= 200 && statusCode < 300) return socket.setNoDelay(true);
  socket.destroy();
  throw new ProxyError(proxy, `answers ${statusCode} to CONNECT ${path}`);
}
