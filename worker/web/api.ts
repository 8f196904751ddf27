/**
 * The status page's client for the coordinator's HTTP API. URLs are relative to the page's own address, and the token
 * is sent in a header.
 *
 * It is separate from the console's client, which validates each response because it may meet another version. The page
 * always comes from the coordinator that it calls, so the schemas would only make it larger.
 */
import type { Dataservices, Events, OperationStatus, Samples, Status, CommandRequest } from "#shared/protocol/api.ts";
import type { ProblemDetails } from "#shared/protocol/errors.ts";
import type { EventLog } from "#shared/protocol/follow-events.ts";
import { streamText } from "#shared/net/stream-text.ts";

const RESPONSE_TIMEOUT_MS = 8_000;
/** The event stream counts as broken after this silence. The coordinator sends the status every 2 s. */
const STREAM_IDLE_TIMEOUT_MS = 10_000;

/** The coordinator's refusal of a request. */
export class Refused extends Error {
  readonly code: string;
  readonly isRetryable: boolean;

  constructor({ code, detail, retryable }: Pick<ProblemDetails, "detail" | "retryable"> & { code: string }) {
    super(detail);
    this.name = "Refused";
    this.code = code;
    this.isRetryable = retryable;
  }
}

export interface Api {
  dataservices: () => Promise<Dataservices>;
  /** `withAccepts` also asks which commands would work, which is more work for the coordinator. */
  status: (service: string, withAccepts?: boolean) => Promise<Status>;
  events: (service: string, after: number, limit: number) => Promise<Events>;
  samples: (service: string) => Promise<Samples>;
  /** Any other resource of a dataservice. */
  read: <T>(service: string, path: string) => Promise<T>;
  /** Sends a command, and returns the operation that carries it out. */
  command: (service: string, command: CommandRequest) => Promise<OperationStatus>;
  operation: (service: string, op: number) => Promise<OperationStatus>;
  /** The live event log, with the status between the events, until `signal` is aborted. */
  eventLog: (service: string, signal: AbortSignal) => EventLog;
}

export function createApi(token: string): Api {
  // A proxy may serve the page at `/interrex` as well as at `/interrex/`.
  const last = location.pathname.split("/").at(-1);
  const base = last ? `./${last}/` : "";
  const fetchFrom = async (path: string, init: RequestInit): Promise<Response> => {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    const response = await fetch(`${base}v1/dataservices${path}`, {
      ...init,
      headers,
      cache: "no-store",
      redirect: "error",
    });
    if (!response.ok) throw await parseRefusal(response);
    return response;
  };
  const request = async <T>(path: string, init: RequestInit = {}): Promise<T> => {
    const response = await fetchFrom(path, { ...init, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) });
    return (await response.json()) as T;
  };
  const events = (service: string, after: number, limit: number) =>
    request<Events>(`/${service}/events?after=${after}&limit=${limit}`);
  return {
    dataservices: () => request(""),
    status: (service, withAccepts = false) => request(`/${service}${withAccepts ? "?accepts=true" : ""}`),
    events,
    samples: (service) => request(`/${service}/samples`),
    read: (service, path) => request(`/${service}/${path}`),
    command: async (service, command) => {
      const body = JSON.stringify(command);
      return (await request<{ operation: OperationStatus }>(`/${service}/commands`, { method: "POST", body }))
        .operation;
    },
    operation: (service, op) => request(`/${service}/operations/${op}`),
    eventLog: (service, signal) => ({
      page: async (after) => {
        signal.throwIfAborted();
        return events(service, after, 1_000);
      },
      stream: (after) => {
        const open = (timeout: AbortSignal) =>
          fetchFrom(`/${service}/events/stream?after=${after}&status=true&accepts=true`, {
            signal: AbortSignal.any([signal, timeout]),
          });
        return streamText(open, { responseTimeoutMs: RESPONSE_TIMEOUT_MS, silentMs: STREAM_IDLE_TIMEOUT_MS });
      },
      pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
      nowMs: () => performance.now(),
      isTransient: (error) => !signal.aborted && !isTokenRefused(error),
    }),
  };
}

export function isTokenRefused(error: unknown): error is Refused {
  return error instanceof Refused && ["unauthorized", "forbidden"].includes(error.code);
}

/** Returns a message for people: the coordinator's refusal, or that it does not respond. */
export function describeApiError(error: unknown): string {
  return error instanceof Refused ? error.message : "The coordinator does not answer.";
}

async function parseRefusal(response: Response): Promise<Refused> {
  try {
    const { code, detail, retryable } = (await response.json()) as ProblemDetails;
    return new Refused({ code, detail, retryable });
  } catch {
    const detail = `The answer has the status ${response.status} and does not come from a coordinator.`;
    return new Refused({ code: "unexpected-answer", detail, retryable: response.status >= 500 });
  }
}
