/**
 * Finds the active coordinator when there is a standby. It probes the configured addresses, and follows a standby's
 * referral.
 */
import { USER_AGENT } from "#shared/domain/version.ts";
import {
  type FetchOptions,
  fetchFrom,
  isSafeReferral,
  type HttpTarget,
  createHttpTarget,
} from "#shared/net/http-target.ts";
import { DECIDING_HEADER } from "#shared/protocol/copies.ts";
import type { ConsoleSettings } from "./settings.ts";
import { zAddress } from "#shared/domain/wire/common.ts";

const PROBE_TIMEOUT_MS = 2_000;

type RouteSettings = Pick<ConsoleSettings, "otherUrls" | "isPinned">;

/**
 * The coordinator that last responded successfully. The key is the settings object, of which each command has its own.
 */
const lastRoutes = new WeakMap<RouteSettings, HttpTarget>();

/**
 * Sends a request to the active coordinator, trying `first` before the others. A standby refuses the request and names
 * the other coordinator, which is then tried. If neither is active, the request goes to the standby again, which serves
 * reads from its copy. A request is repeated only after such a refusal, so no command runs twice.
 */
export async function fetchFromActive(
  settings: RouteSettings,
  first: HttpTarget,
  path: string,
  request: FetchOptions,
): Promise<Response> {
  if (settings.isPinned) return fetchFrom(first, path, request);
  const send = async (route: HttpTarget): Promise<Response> => {
    lastRoutes.delete(settings);
    const response = await fetchFrom(route, path, {
      ...request,
      headers: { ...request.headers, [DECIDING_HEADER]: "1" },
    });
    if (response.ok) lastRoutes.set(settings, route);
    return response;
  };
  const route = lastRoutes.get(settings) ?? (await firstAlive(first, settings.otherUrls ?? [], request.signal));
  const response = await send(route);
  const other = await readReferral(response);
  if (!other) return response;
  if (isSafeReferral(route.url.href, other.url.href) && (await isAlive(other, request.signal))) {
    const second = await send(other);
    if (!(await readReferral(second))) return second;
  }
  return request.method === "DELETE" ? response : fetchFrom(route, path, request);
}

/** Returns the route to the coordinator that last responded successfully, or undefined if none has. */
export function getLastRoute(settings: RouteSettings): HttpTarget | undefined {
  return lastRoutes.get(settings);
}

async function firstAlive(first: HttpTarget, others: URL[], signal: AbortSignal): Promise<HttpTarget> {
  if (others.length === 0) return first;
  for (const route of [first, ...others.map((url) => createHttpTarget(url, { ca: first.ca }))])
    if (await isAlive(route, signal)) return route;
  return first;
}

async function isAlive(route: HttpTarget, signal: AbortSignal): Promise<boolean> {
  const timeout = AbortSignal.timeout(PROBE_TIMEOUT_MS);
  const headers = { "user-agent": USER_AGENT.console };
  try {
    const response = await fetchFrom(route, "healthz", {
      headers,
      redirect: "error",
      signal: AbortSignal.any([signal, timeout]),
    });
    await response.text();
    return response.ok && !timeout.aborted;
  } catch {
    return false;
  }
}

async function readReferral(response: Response): Promise<HttpTarget | null> {
  if (response.status !== 409) return null;
  const body = (await response
    .clone()
    .json()
    .catch(() => null)) as { code?: unknown; coordinator?: unknown } | null;
  const address = body?.code === "coordinator-standby" ? zAddress.safeParse(body.coordinator).data : undefined;
  return address ? createHttpTarget(address.url, { ca: address.ca ?? undefined }) : null;
}
