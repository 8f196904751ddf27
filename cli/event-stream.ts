/** The console's access to the event log, by pages and as a stream. */
import type { EventLog } from "#shared/protocol/follow-events.ts";
import { buildHeaders, errorResponseFailure, noResponseFailure, getConfiguredRoute } from "./client.ts";
import { Failure } from "./failure.ts";
import { pause } from "./poll.ts";
import { fetchFromActive } from "./active-coordinator.ts";
import { getClient, requireService, type Session } from "./session.ts";
import { streamText } from "#shared/net/stream-text.ts";

/** The coordinator sends data at least every 15 s, so a stream that is silent for this long is dead. */
const IDLE_TIMEOUT_MS = 45_000;

/** Returns the event log of the session's dataservice. Ctrl-C ends every wait. With `onStatus`, its stream brings the status too. */
export function createEventLog(session: Session, onStatus?: EventLog["onStatus"]): EventLog {
  const service = requireService(session);
  const path = `/v1/dataservices/${service}/events/stream?${onStatus ? "status=true&" : ""}`;
  const deadlines = { responseTimeoutMs: session.settings().requestTimeoutMs, silentMs: IDLE_TIMEOUT_MS };
  return {
    page: (after) => getClient(session).events(service, after),
    stream: (after) => streamText((timeout) => openStream(session, `${path}after=${after}`, timeout), deadlines),
    pause: (ms) => pause(ms, session.signal),
    ...(onStatus && { onStatus }),
    nowMs: () => performance.now(),
    isTransient: (error) => {
      if (session.signal.aborted) return false;
      // An error that is not a Failure comes from a stream that broke after it had started.
      return !(error instanceof Failure) || error.parts.retryable;
    },
  };
}

async function openStream({ settings, signal }: Session, path: string, timeout: AbortSignal): Promise<Response> {
  const access = settings();
  const route = getConfiguredRoute(access);
  const request = { method: "GET", path } as const;
  let response: Response;
  try {
    const headers = { ...buildHeaders(access.token, request), accept: "text/event-stream, application/problem+json" };
    response = await fetchFromActive(access, route, path, {
      headers,
      redirect: "manual",
      signal: AbortSignal.any([signal, timeout]),
    });
  } catch (error) {
    throw noResponseFailure(error, {
      settings: access,
      request,
      url: route.url,
      isInterrupted: signal.aborted,
      isTimedOut: timeout.aborted,
    });
  }
  if (!response.ok) throw errorResponseFailure(response, await response.text(), route.url);
  return response;
}
