/** The requests that agents may send each other. */
import { setImmediate } from "node:timers/promises";
import type {
  PromiseRequest,
  PromiseTerms,
  ReaderRequest,
  Route,
  ServerKey,
  Upstream,
} from "#shared/domain/messages.ts";
import type { SessionQuestion, SessionState } from "../../engine/session-state.ts";
import { SESSION, zSessionQuestion } from "./session.ts";
import { TAIL, type TailRequest, zTailRequest } from "./tail.ts";
import { readJson } from "../../os/json.ts";
import { zPromiseRequest, zReaderQuestion } from "#shared/domain/wire/promises.ts";
import { zUpstream } from "#shared/domain/wire/common.ts";
import { zRoute } from "#shared/domain/wire/connector.ts";

/** A request that has been authenticated. */
export interface PeerRequest {
  method: string;
  path: string;
  /** The host that sent it. */
  from: string;
  /** The address from which it has arrived. */
  address?: string | undefined;
  body: string;
}

export interface PeerResponse {
  status: number;
  body?: string;
}

/** The actions that peers' requests can trigger in this agent. */
export interface PeerHandlers {
  /** Poll at once: something may have happened. */
  onNudge: () => void;
  /** Resolves once the promise is stored or refused. Rejects if it cannot be stored. */
  onPromise: (request: PromiseRequest) => Promise<string | PromiseTerms | null>;
  /**
   * Returns the route for writing to this host's server, with how long it is guaranteed. Null if the server may not be
   * written to.
   */
  route: (asker: string) => Route | null;
  /** Returns the address for reading from this host's server, or null if it may not be read. */
  readable: (question: ReaderRequest) => Upstream | null;
  /** Returns a piece of this host's log, or null if the log may not be handed out. */
  giveTail: (wanted: TailRequest) => Promise<Buffer | null>;
  /** A member's host has shown from which address it connects. */
  onAnnounced?: (member: string, address: string) => Promise<void> | undefined;
  /** Looks at the TLS key of this host's server. Rejects if that cannot be seen. */
  readServerKey?: () => Promise<ServerKey>;
  inspectSession?: (question: SessionQuestion) => Promise<SessionState | null>;
}

/** Dispatches a request, which must already be authenticated. */
export async function handlePeerRequest(request: PeerRequest, handlers: PeerHandlers): Promise<PeerResponse> {
  if (request.method !== "POST") return { status: 404 };
  switch (request.path) {
    case HELLO.path:
      return { status: 204 };
    case ANNOUNCE.path:
      if (request.address !== undefined) await handlers.onAnnounced?.(request.from, request.address);
      return { status: 204 };
    case NUDGE.path:
      return handleNudge(handlers);
    case PROMISE.path:
      return handlePromise(request, handlers);
    case ROUTE.path:
      return handleRoute(request, handlers);
    case READER.path:
      return handleReader(request, handlers);
    case TAIL.path:
      return handleTail(request, handlers);
    case SESSION.path: {
      const state = await handlers.inspectSession?.(zSessionQuestion.parse(JSON.parse(request.body)));
      return state ? { status: 200, body: JSON.stringify(state) } : { status: 404 };
    }
    case SERVER_KEY.path: {
      const key = await handlers.readServerKey?.();
      return key ? { status: 200, body: JSON.stringify(key) } : { status: 404 };
    }
    default:
      return { status: 404 };
  }
}

/** Like `HELLO`, from a member's host. Spec: HOSTS-4 */
export const ANNOUNCE = { method: "POST", path: "/member", body: "" } as const;

export const SERVER_KEY = { method: "POST", path: "/server-key", body: "" } as const;

/** A no-op, which shows that the agent is alive. */
export const HELLO = { method: "POST", path: "/hello", body: "" } as const;

export const NUDGE = { method: "POST", path: "/nudge", body: "" } as const;

export async function handleNudge({ onNudge }: Pick<PeerHandlers, "onNudge">): Promise<PeerResponse> {
  onNudge();
  // Lets a pending poll go out first, because clients may be waiting for that poll and nobody waits for this response.
  await setImmediate();
  return { status: 204 };
}

export const PROMISE = { method: "POST", path: "/promise" } as const;

export async function handlePromise({ from, body }: PeerRequest, { onPromise }: PeerHandlers): Promise<PeerResponse> {
  const request = readJson(body, zPromiseRequest);
  // A member may request a promise only for itself.
  if (!request || request.holder !== from) return { status: 400 };
  const result = await onPromise(request);
  if (typeof result === "string") return { status: 409, body: JSON.stringify({ refusal: result }) };
  const isOrdinary = result?.extraMs === undefined && result?.log === undefined;
  return { status: 200, ...(!isOrdinary && { body: JSON.stringify(result) }) };
}

export const READER = { method: "POST", path: "/reader" } as const;

/**
 * Responds with the address at which readers reach this host's server, or with 404 if it may not serve them.
 * Spec: READ-2
 */
export function handleReader(
  { body }: Pick<PeerRequest, "body">,
  { readable }: Pick<PeerHandlers, "readable">,
): PeerResponse {
  const question = readJson(body, zReaderQuestion);
  if (!question) return { status: 400 };
  const target = readable(question);
  return target ? { status: 200, body: JSON.stringify(target) } : { status: 404 };
}

/** Parses the server's address from a response. Returns null if the body is invalid. */
export function parseReaderResponse(body: string): Upstream | null {
  return readJson(body, zUpstream);
}

export const ROUTE = { method: "POST", path: "/route" } as const;

/**
 * Responds with the read-write route to this host's server, or with 404 if there is none for the requester.
 * Spec: DOOR-6
 */
export function handleRoute({ from }: Pick<PeerRequest, "from">, { route }: Pick<PeerHandlers, "route">): PeerResponse {
  const known = route(from);
  return known ? { status: 200, body: JSON.stringify(known) } : { status: 404 };
}

/** Parses the route from a response. Returns null if the body is invalid. */
export function parseRouteResponse(body: string): Route | null {
  return readJson(body, zRoute);
}

/**
 * Responds with a piece of the log of this host's stopped primary, or with 409 if the log may not be handed out.
 * Spec: PEER-2
 */
export async function handleTail(
  { body }: Pick<PeerRequest, "body">,
  { giveTail }: Pick<PeerHandlers, "giveTail">,
): Promise<PeerResponse> {
  const wanted = readJson(body, zTailRequest);
  if (!wanted) return { status: 400 };
  const piece = await giveTail(wanted);
  return piece ? { status: 200, body: piece.toString("base64") } : { status: 409 };
}
