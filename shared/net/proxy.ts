/** Chooses the egress proxy for a coordinator: the configured one, or else the one that environment variables name. */
import { BlockList, isIP } from "node:net";

export type Environment = Record<string, string | undefined>;

/** The configured value that switches the environment's proxy off. */
const NONE = "none";
export const PROXY_RULE = `an address such as http://proxy.example.com:3128, or "${NONE}"`;

export function isProxySetting(text: string): boolean {
  return text === NONE || parseProxy(text) !== null;
}

/**
 * Returns undefined for a direct connection. An environment variable that does not name an HTTP proxy is ignored. Plain
 * http uses only a configured proxy, because the proxy can read the tokens.
 */
export function chooseProxy(target: URL, configured: string | undefined, environment: Environment): URL | undefined {
  if (configured !== undefined) return (configured !== NONE && parseProxy(configured)) || undefined;
  const variable = (name: string): string => environment[name] || environment[name.toUpperCase()] || "";
  if (target.protocol !== "https:" || isLoopback(target) || matchesNoProxy(target, variable("no_proxy")))
    return undefined;
  return parseProxy(variable("https_proxy")) ?? undefined;
}

/** Like curl, this reads `proxy:3128` as `http://proxy:3128`. */
function parseProxy(text: string): URL | null {
  const withScheme = text.includes("://") ? text.trim() : `http://${text.trim()}`;
  return /^https?:\/\/./i.test(withScheme) && URL.canParse(withScheme) ? new URL(withScheme) : null;
}

/** Returns a URL's host and port. An IPv6 address is returned without brackets. */
export function getUrlEndpoint({ protocol, hostname, port }: URL): { host: string; port: number } {
  return { host: hostname.replace(/^\[(.*)\]$/, "$1"), port: Number(port || (protocol === "https:" ? 443 : 80)) };
}

export function isLoopback({ hostname }: URL): boolean {
  return /^(127(\.\d+){3}|\[::1\]|0\.0\.0\.0|(.*\.)?localhost\.?)$/.test(hostname);
}

/** `NO_PROXY` lists `*`, domains, addresses and networks. A domain or an address may have a port. */
function matchesNoProxy(target: URL, list: string): boolean {
  const { host, port } = getUrlEndpoint(target);
  const entries = list.toLowerCase().split(/[\s,]+/);
  return entries.some((entry) => {
    if (entry === "*") return true;
    const bare = isIP(entry) === 0 ? entry.replace(new RegExp(`:${port}$`), "").replace(/^\[(.*)\]$/, "$1") : entry;
    if (isIP(host) !== 0) return isInNetwork(host, bare);
    const domain = bare.replace(/^\*?\./, "");
    return domain !== "" && `.${host}`.endsWith(`.${domain}`);
  });
}

function isInNetwork(address: string, network: string): boolean {
  const [family, size] = isIP(address) === 4 ? (["ipv4", 32] as const) : (["ipv6", 128] as const);
  const [first = "", bits = String(size)] = network.split("/");
  if (isIP(first) !== isIP(address) || !/^\d+$/.test(bits) || Number(bits) > size) return false;
  const list = new BlockList();
  list.addSubnet(first, Number(bits), family);
  return list.check(address, family);
}
