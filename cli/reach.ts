/**
 * Finds the active coordinator when there is a standby. It probes the configured addresses, and follows a standby's
 * referral.
 */
import { USER_AGENT } from "#shared/domain/version.ts";
import { type Asked, fetchBy, mayFollow, type Way, wayTo } from "#shared/net/way.ts";
import { DECIDING_HEADER } from "#shared/protocol/copies.ts";
import { zAddress } from "#shared/protocol/wire.ts";
import type { Settings } from "./settings.ts";

const PROBE_TIMEOUT_MS = 2_000;

type Reach = Pick<Settings, "otherUrls" | "isPinned">;

/** The coordinator that last responded successfully, for each command's settings. */
const found = new WeakMap<Reach, Way>();

/**
 * Sends a request to `first`, or to the coordinator that is active instead. A request is repeated only after a standby
 * has refused it, so no command runs twice. If no coordinator is active, the standby serves reads from its copy.
 */
export async function fetchDeciding(settings: Reach, first: Way, path: string, asked: Asked): Promise<Response> {
  if (settings.isPinned) return fetchBy(first, path, asked);
  const ask = async (way: Way): Promise<Response> => {
    found.delete(settings);
    const response = await fetchBy(way, path, { ...asked, headers: { ...asked.headers, [DECIDING_HEADER]: "1" } });
    if (response.ok) found.set(settings, way);
    return response;
  };
  const way = found.get(settings) ?? (await firstAlive(first, settings.otherUrls ?? [], asked.signal));
  const response = await ask(way);
  const other = await referralOf(response);
  if (!other) return response;
  if (mayFollow(way.url.href, other.url.href) && (await isAlive(other, asked.signal))) {
    const second = await ask(other);
    if (!(await referralOf(second))) return second;
  }
  return asked.method === "DELETE" ? response : fetchBy(way, path, asked);
}

/** Returns the route to the coordinator that last responded successfully, or undefined if none has. */
export function reached(settings: Reach): Way | undefined {
  return found.get(settings);
}

async function firstAlive(first: Way, others: URL[], signal: AbortSignal): Promise<Way> {
  if (others.length === 0) return first;
  for (const way of [first, ...others.map((url) => wayTo(url, { ca: first.ca }))])
    if (await isAlive(way, signal)) return way;
  return first;
}

async function isAlive(way: Way, signal: AbortSignal): Promise<boolean> {
  const late = AbortSignal.timeout(PROBE_TIMEOUT_MS);
  const headers = { "user-agent": USER_AGENT.console };
  try {
    const response = await fetchBy(way, "healthz", {
      headers,
      redirect: "error",
      signal: AbortSignal.any([signal, late]),
    });
    await response.text();
    return response.ok && !late.aborted;
  } catch {
    return false;
  }
}

async function referralOf(response: Response): Promise<Way | null> {
  if (response.status !== 409) return null;
  const body = (await response
    .clone()
    .json()
    .catch(() => null)) as { code?: unknown; coordinator?: unknown } | null;
  const address = body?.code === "coordinator-standby" ? zAddress.safeParse(body.coordinator).data : undefined;
  return address ? wayTo(address.url, { ca: address.ca ?? undefined }) : null;
}
