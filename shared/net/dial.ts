/** Opens a TCP connection to a coordinator: directly, or by `CONNECT` through an egress proxy. */
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";
import { connect, isIP, type LookupFunction, type Socket } from "node:net";
import { unescape } from "node:querystring";
import { hostAndPort } from "../domain/names.ts";
import { getUrlEndpoint } from "./proxy.ts";

export interface Destination {
  host: string;
  port: number;
  proxy?: URL | undefined;
}

export interface DialOptions {
  /** Aborts the attempt. It has no effect once the socket has been returned. */
  signal: AbortSignal;
  /** The system's resolver by default. */
  lookup?: LookupFunction | undefined;
}

/** The proxy cannot be reached, or refuses to open the tunnel. The message never contains a password. */
export class ProxyError extends Error {
  readonly code = "ERR_PROXY";
  constructor(proxy: URL, problem: string) {
    super(`the proxy ${proxy.host} ${problem}`);
  }
}

/** Resolves to a connected socket. */
export function dial(to: Destination, options: DialOptions): Promise<Socket> {
  return to.proxy ? dialThroughProxy(to.proxy, to, options) : dialDirectly(to, options);
}

async function dialDirectly({ host, port }: Destination, { signal, lookup }: DialOptions): Promise<Socket> {
  const socket = connect({ host, port, lookup, noDelay: true });
  try {
    await once(socket, "connect", { signal });
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

async function dialThroughProxy(proxy: URL, to: Destination, { signal, lookup }: DialOptions): Promise<Socket> {
  const path = hostAndPort(to.host, to.port);
  const login = Buffer.from(unescape(`${proxy.username}:${proxy.password}`)).toString("base64");
  const headers = { host: path, ...(proxy.username !== "" && { "proxy-authorization": `Basic ${login}` }) };
  const proxyEndpoint = getUrlEndpoint(proxy);
  // Without `servername`, Node would check the proxy's certificate against the name in the `Host` header.
  const servername = isIP(proxyEndpoint.host) === 0 ? proxyEndpoint.host : "";
  const send = proxy.protocol === "https:" ? httpsRequest : httpRequest;
  const request = send({ ...proxyEndpoint, servername, method: "CONNECT", path, headers, lookup, agent: false });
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
