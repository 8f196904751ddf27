/** The console's access to the event log, by pages and as a stream. */
import type { EventLog } from "#shared/protocol/follow-events.ts";
import { headersFor, refusal, silence, wayOf } from "./client.ts";
import { Failure } from "./failure.ts";
import { pause } from "./poll.ts";
import { fetchDeciding } from "./reach.ts";
import { clientOf, serviceOf, type Session } from "./session.ts";
import { streamText } from "./stream-text.ts";

const ASK_EVERY_MS = 1_000;
/** The coordinator sends data at least every 15 s, so a stream that is silent for this long is dead. */
const SILENT_MS = 45_000;

/** Returns the event log of the session's dataservice. Ctrl-C ends every wait. */
export function eventLogOf(session: Session): EventLog {
  const service = serviceOf(session);
  const path = `/v1/dataservices/${service}/events/stream`;
  const deadlines = { answerMs: session.settings().requestTimeoutMs, silentMs: SILENT_MS };
  return {
    page: (after) => clientOf(session).events(service, after),
    stream: (after) => streamText((late) => open(session, `${path}?after=${after}`, late), deadlines),
    pause: () => pause(ASK_EVERY_MS, session.signal),
    isPassing: (error) => {
      if (session.signal.aborted) return false;
      // An older coordinator has no stream route, and responds with not-found. An error that is not a Failure comes
      // from a stream that broke after it had started.
      return !(error instanceof Failure) || error.parts.retryable || error.parts.code === "not-found";
    },
  };
}

async function open({ settings, signal }: Session, path: string, late: AbortSignal): Promise<Response> {
  const access = settings();
  const way = wayOf(access);
  const request = { method: "GET", path } as const;
  let response: Response;
  try {
    const headers = { ...headersFor(access.token, request), accept: "text/event-stream, application/problem+json" };
    response = await fetchDeciding(access, way, path, {
      headers,
      redirect: "error",
      signal: AbortSignal.any([signal, late]),
    });
  } catch (error) {
    throw silence(error, {
      settings: access,
      request,
      url: way.url,
      isInterrupted: signal.aborted,
      isLate: late.aborted,
    });
  }
  if (!response.ok) throw refusal(response.status, await response.text(), way.url);
  return response;
}
