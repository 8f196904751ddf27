/**
 * One attempt to deliver a message: a request that is signed as Standard Webhooks specifies, its timeout, and when to
 * retry.
 */
import { Webhook } from "standardwebhooks";
import { connect } from "cloudflare:sockets";
import { USER_AGENT } from "#shared/domain/version.ts";
import type { WebhookTemplate } from "#shared/protocol/api.ts";
import { refuseUrl } from "./url.ts";

/** How long a receiver may take to answer. */
export const DELIVERY_TIMEOUT_MS = 15_000;
/** After this many failures, which take about three days, a delivery is given up and becomes `dead`. */
export const MAX_TRIES = 83;
/** The longest wait that a receiver can request with `Retry-After`. */
export const MAX_RETRY_AFTER_MS = 86_400_000;
const FIRST_BACKOFF_MS = 2_000;
const MAX_BACKOFF_MS = 3_600_000;
/** Waits are up to this fraction shorter or longer, so that deliveries that fail together do not retry together. */
const JITTER = 0.2;
const MAX_ERROR_LENGTH = 200;

export interface WebhookMessage {
  /** The same for every attempt, so that a receiver can recognise duplicates. */
  id: string;
  url: string;
  secret: string;
  body: string;
}

/** Why a receiver did not accept a message. */
export interface DeliveryFailure {
  error: string;
  /** Whether the receiver responded with 410, which means that it wants no more messages. */
  isGone: boolean;
  /** Whether the receiver rejected this particular message. Slack and PagerDuty would reject it on every retry. */
  isRefused: boolean;
  /** How long the receiver asked to wait before the next attempt, or 0 if it did not. */
  retryAfterMs: number;
}

/** Sends one message. Returns null if the receiver accepted it. Never throws. Spec: HOOK-3 */
export async function sendWebhook(
  { id, url, secret, body }: WebhookMessage,
  options: { wallMs: number; allowInsecure: boolean; signal: AbortSignal },
): Promise<DeliveryFailure | null> {
  const refused = refuseUrl(url, options.allowInsecure);
  if (refused !== null) return plainFailure(refused);
  // A timer that is left running would keep the object in memory, which Cloudflare charges for.
  const deadline = new AbortController();
  const timer = setTimeout(() => deadline.abort(), DELIVERY_TIMEOUT_MS);
  const signal = AbortSignal.any([options.signal, deadline.signal]);
  try {
    const sentAt = new Date(options.wallMs);
    const response = await fetch(url, {
      method: "POST",
      headers: {
        "content-type": "application/json",
        "user-agent": USER_AGENT.webhooks,
        "webhook-id": id,
        "webhook-timestamp": String(Math.floor(options.wallMs / 1_000)),
        "webhook-signature": new Webhook(secret).sign(id, sentAt, body),
      },
      body,
      // Redirects are not followed, because their target has not been checked.
      redirect: "manual",
      signal,
    });
    await response.body?.cancel();
    return response.ok ? null : responseToFailure(response, options.wallMs);
  } catch (error) {
    if (deadline.signal.aborted) return plainFailure(`no answer within ${DELIVERY_TIMEOUT_MS} ms`);
    const cause = await explainFetchError(error, new URL(url), { allowInsecure: options.allowInsecure, signal });
    return plainFailure(`not delivered: ${cause}`.slice(0, MAX_ERROR_LENGTH));
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Returns how long to wait after `tries` attempts, of which the last ended with this failure. Returns null if the
 * message is given up. A message that Slack or PagerDuty refuses is given up at once, so that it holds up no other.
 * Spec: HOOK-4, HOOK-1
 */
export function retryDelayMs(
  { isGone, isRefused, retryAfterMs: requestedMs }: DeliveryFailure,
  template: WebhookTemplate,
  tries: number,
): number | null {
  const isFinal = isGone || (isRefused && template !== "standard");
  const backoff = isFinal ? null : backoffMs(tries, Math.random());
  return backoff === null ? null : Math.max(backoff, requestedMs);
}

function plainFailure(error: string): DeliveryFailure {
  return { error, isGone: false, isRefused: false, retryAfterMs: 0 };
}

/**
 * Describes an unsuccessful response. A receiver can end all deliveries with status 410, or delay the next attempt with
 * `Retry-After`. Spec: HOOK-4
 */
function responseToFailure({ status, headers }: Response, wallMs: number): DeliveryFailure {
  const isRedirect = status >= 300 && status < 400;
  return {
    error: `answered ${status}${isRedirect ? ": redirects are not followed" : ""}`,
    isGone: status === 410,
    // 408 (timeout) and 429 (too many requests) are temporary, and say nothing about the message.
    isRefused: status >= 400 && status < 500 && status !== 408 && status !== 429,
    retryAfterMs: retryAfterMs(headers.get("Retry-After"), wallMs),
  };
}

/** Parses `Retry-After`, which is a number of seconds or a date. Returns 0 if the header is missing or invalid. */
export function retryAfterMs(header: string | null, wallMs: number): number {
  if (header === null) return 0;
  const requestedMs = /^\d+$/.test(header) ? Number(header) * 1_000 : Date.parse(header) - wallMs;
  return Number.isNaN(requestedMs) ? 0 : Math.min(Math.max(requestedMs, 0), MAX_RETRY_AFTER_MS);
}

/**
 * Returns how long to wait after `failures` consecutive failures: 2 s, 4 s and so on, up to 1 h. Returns null after the
 * last allowed attempt. Spec: HOOK-1
 */
export function backoffMs(failures: number, random: number): number | null {
  if (failures >= MAX_TRIES) return null;
  const baseMs = Math.min(FIRST_BACKOFF_MS * 2 ** (failures - 1), MAX_BACKOFF_MS);
  return Math.round(baseMs * (1 - JITTER + 2 * JITTER * random));
}

/**
 * workerd's error when the name does not resolve, the address is not allowed, or TLS fails. Its older versions call all
 * of these an internal error.
 */
const NOT_CONNECTED = /^internal error\b|failed to lookup address|TLS handshake failed/;
/** workerd's error when nothing listens on the port, or the connection was closed. */
const CONNECTION_LOST = /^Network connection lost\b/;
const PORTS: Record<string, number> = { "http:": 80, "https:": 443 };

/** Explains to people why `fetch` failed. To find out, it opens one more TCP connection, on which it sends nothing. */
export async function explainFetchError(
  error: unknown,
  url: URL,
  { allowInsecure, signal }: { allowInsecure: boolean; signal: AbortSignal },
): Promise<string> {
  const message = error instanceof Error ? error.message : String(error);
  if (!NOT_CONNECTED.test(message) && !CONNECTION_LOST.test(message)) return message;
  const { hostname } = url;
  const port = Number(url.port) || PORTS[url.protocol] || 0;
  const isOpen = await canConnect({ hostname, port }, signal);
  if (CONNECTION_LOST.test(message)) {
    return isOpen ? `${hostname}:${port} hung up without an answer` : `${hostname}:${port} cannot be reached`;
  }
  if (isOpen) {
    const reason = /TLS handshake failed: (.+)/.exec(message)?.[1] ?? "the coordinator's log says more";
    return `no TLS with ${hostname}:${port}: it needs a valid certificate for that name; ${reason}`;
  }
  return `the name ${hostname} does not resolve${allowInsecure ? "" : ", or leads to no public address"}`;
}

async function canConnect(address: { hostname: string; port: number }, signal: AbortSignal): Promise<boolean> {
  const { promise: aborted, resolve: giveUp } = Promise.withResolvers<false>();
  signal.addEventListener("abort", () => giveUp(false));
  if (signal.aborted) return false;
  const socket = connect(address, { secureTransport: "off", allowHalfOpen: false });
  const ignore = (): void => {};
  socket.closed.catch(ignore);
  const opened = socket.opened.then(
    () => true,
    () => false,
  );
  const isOpen = await Promise.race([opened, aborted]);
  socket.close().catch(ignore);
  return isOpen;
}
