/**
 * Validates webhook URLs. A webhook makes this coordinator send requests, which may go into its own network only if its
 * operator allows that.
 *
 * Names are not resolved here. The platform must ensure that a public name does not lead to a private address:
 * Cloudflare has no such network, and workerd limits what its outbound service may reach.
 */
import { parseBoolean } from "#shared/domain/values.ts";

/** Whether webhooks may use plain HTTP and private addresses. */
export function allowsInsecureWebhooks(env: { ALLOW_INSECURE_WEBHOOKS?: string }): boolean {
  return parseBoolean(env.ALLOW_INSECURE_WEBHOOKS ?? "") === true;
}

/**
 * Returns why a webhook may not have the URL `text`, or null if it may. `allowInsecure` permits plain HTTP and private
 * addresses. Spec: HOOK-3
 */
export function refuseUrl(text: string, allowInsecure: boolean): string | null {
  const url = URL.parse(text);
  if (url === null) return "it is not a URL: give one like https://example.com/interrex";
  if (url.username !== "" || url.password !== "") return "it carries a user or password: deliveries are signed instead";
  if (url.protocol !== "https:" && !(allowInsecure && url.protocol === "http:")) {
    return `it is '${url.protocol}' and only https: is delivered to${ALLOW_HINT}`;
  }
  if (allowInsecure || !isPrivate(url.hostname)) return null;
  return `'${url.hostname}' is not a public address${ALLOW_HINT}`;
}

const ALLOW_HINT =
  ". To allow it, set REX_ALLOW_INSECURE_WEBHOOKS for the coordinator, as docs/operate/webhooks.md shows";

/** Whether a host, as the URL parser normalised it, is this machine or a private address. */
function isPrivate(hostname: string): boolean {
  const host = hostname.replace(/\.$/, "");
  if (host === "localhost" || host.endsWith(".localhost")) return true;
  if (host.startsWith("[")) return !isPublicV6(host.slice(1, -1));
  const parts = host.split(".").map(Number);
  const isV4 = parts.length === 4 && parts.every((part) => Number.isInteger(part));
  return isV4 && !isPublicV4(parts as [number, number, number, number]);
}

function isPublicV4([a, b, c]: [number, number, number, number]): boolean {
  if (a === 0 || a === 10 || a === 127 || a >= 224) return false;
  if (a === 100) return b < 64 || b > 127;
  if (a === 169) return b !== 254;
  if (a === 172) return b < 16 || b > 31;
  if (a === 192) return b !== 168 && !(b === 0 && c === 0);
  if (a === 198) return b !== 18 && b !== 19;
  return true;
}

/** Global unicast is public, except for the blocks that embed IPv4 addresses and those for documentation. */
function isPublicV6(address: string): boolean {
  const [first = "", second = ""] = address.split(":");
  const group = Number.parseInt(first, 16);
  const isGlobal = group >= 0x2000 && group <= 0x3fff;
  const isTunnel = group === 0x2002 || (group === 0x2001 && (second === "" || second === "0" || second === "db8"));
  return isGlobal && !isTunnel;
}

/** Replaces a webhook's URL or host for callers that may not manage webhooks. */
export const HIDDEN = "(hidden)";
