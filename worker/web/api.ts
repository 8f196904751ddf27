/**
 * The status page's client for the coordinator's HTTP API. URLs are relative to the page's own address, and the token
 * is sent in a header.
 */
import type { Dataservices, Events, OperationStatus, Samples, Status } from "#shared/protocol/api.ts";
import type { Problem } from "#shared/protocol/errors.ts";
import type { EventLog } from "#shared/protocol/follow-events.ts";
import type { CommandRequest } from "../../cli/client.ts";
import { streamText } from "../../cli/stream-text.ts";

const ANSWER_MS = 8_000;
/** The event stream counts as broken after this silence. The coordinator sends a heartbeat every 15 s. */
const SILENT_MS = 45_000;
const ASK_EVERY_MS = 1_000;

/** The coordinator's refusal of a request. */
export class Refused extends Error {
  readonly code: string;
  readonly isPassing: boolean;

  constructor({ code, detail, retryable }: Pick<Problem, "detail" | "retryable"> & { code: string }) {
    super(detail);
    this.name = "Refused";
    this.code = code;
    this.isPassing = retryable;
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
  /** The live event log, until `signal` is aborted. */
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
    if (!response.ok) throw await refusalOf(response);
    return response;
  };
  const ask = async <T>(path: string, init: RequestInit = {}): Promise<T> => {
    const response = await fetchFrom(path, { ...init, signal: AbortSignal.timeout(ANSWER_MS) });
    return (await response.json()) as T;
  };
  const events = (service: string, after: number, limit: number) =>
    ask<Events>(`/${service}/events?after=${after}&limit=${limit}`);
  return {
    dataservices: () => ask(""),
    status: (service, withAccepts = false) => ask(`/${service}${withAccepts ? "?accepts=true" : ""}`),
    events,
    samples: (service) => ask(`/${service}/samples`),
    read: (service, path) => ask(`/${service}/${path}`),
    command: async (service, command) => {
      const body = JSON.stringify(command);
      return (await ask<{ operation: OperationStatus }>(`/${service}/commands`, { method: "POST", body })).operation;
    },
    operation: (service, op) => ask(`/${service}/operations/${op}`),
    eventLog: (service, signal) => ({
      page: async (after) => {
        signal.throwIfAborted();
        return events(service, after, 1_000);
      },
      stream: (after) => {
        const open = (late: AbortSignal) =>
          fetchFrom(`/${service}/events/stream?after=${after}`, { signal: AbortSignal.any([signal, late]) });
        return streamText(open, { answerMs: ANSWER_MS, silentMs: SILENT_MS });
      },
      pause: () => new Promise((resolve) => setTimeout(resolve, ASK_EVERY_MS)),
      isPassing: (error) => !signal.aborted && (!(error instanceof Refused) || error.isPassing),
    }),
  };
}

/** Returns a message for people: the coordinator's refusal, or that it does not respond. */
export function messageOf(error: unknown): string {
  return error instanceof Refused ? error.message : "The coordinator does not answer.";
}

async function refusalOf(response: Response): Promise<Refused> {
  try {
    const { code, detail, retryable } = (await response.json()) as Problem;
    return new Refused({ code, detail, retryable });
  } catch {
    const detail = `The answer has the status ${response.status} and does not come from a coordinator.`;
    return new Refused({ code: "unexpected-answer", detail, retryable: response.status >= 500 });
  }
}
