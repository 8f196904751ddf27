/** Finds and calls the Durable Objects that handle a request. */
import { createHash } from "node:crypto";
import type { Context } from "hono";
import { type Create, UNCONFIRMED_HEADER } from "#shared/protocol/api.ts";
import type { KeyedRequest } from "../object/answered-requests.ts";
import type { ChangeName, Coordinator } from "../object/coordinator.ts";
import type { Registry } from "../object/registry.ts";
import type { App } from "./env.ts";

/**
 * How long a response waits for the hosts to confirm a change. It is longer than the state machine's default wait for
 * confirmations (4 s), and short enough for clients with a timeout of 5 s. Spec: COMMAND-2
 */
export const CONFIRMATION_WAIT_MS = 4_500;
/** A client can allow more, for hosts that poll rarely, with the header `Prefer: wait=SECONDS` of RFC 7240. */
const MAX_CONFIRMATION_WAIT_MS = 30_000;

function readConfirmationWaitMs({ req }: Context<App>): number {
  const seconds = Number(/\bwait=(\d+)/i.exec(req.header("Prefer") ?? "")?.[1] ?? 0);
  return Math.min(MAX_CONFIRMATION_WAIT_MS, Math.max(CONFIRMATION_WAIT_MS, seconds * 1_000));
}

/**
 * Returns the stub of a dataservice's Durable Object. Platform retries are off, because a retry would deliver an old
 * poll late.
 */
export function coordinator(
  c: Context<App>,
  dataservice: string,
  /** The region in which the platform creates the object. An object never moves afterwards. */
  location?: Create["location"],
): DurableObjectStub<Coordinator> {
  const placement = location === undefined ? {} : { locationHint: location };
  return c.env.COORDINATOR.getByName(dataservice, { ...placement, retry: { maxRetries: 0 } });
}

/**
 * Sends a change to a Durable Object, and lists the hosts that have not confirmed it in a response header. With an
 * `Idempotency-Key`, the change is applied only once.
 */
export async function makeChange<K extends ChangeName>(
  c: Context<App>,
  stub: DurableObjectStub<Coordinator>,
  name: K,
  ...args: Parameters<Coordinator[K]>
): Promise<ReturnType<Coordinator[K]>> {
  const request = { name, args, keyed: await readIdempotencyKey(c), waitMs: readConfirmationWaitMs(c) };
  // The RPC types of a stub cannot express `unknown`.
  const object = stub as unknown as Pick<Coordinator, "change">;
  const { answer, unconfirmed } = await object.change(c.var.caller, request);
  if (unconfirmed.length > 0) c.header(UNCONFIRMED_HEADER, unconfirmed.join(", "));
  return answer as ReturnType<Coordinator[K]>;
}

async function readIdempotencyKey({ req }: Context<App>): Promise<KeyedRequest | null> {
  const key = req.header("Idempotency-Key");
  if (key === undefined) return null;
  const request = [req.method, req.path, await req.text()].join("\n");
  return { key, fingerprint: createHash("sha256").update(request).digest("hex") };
}

export function registry(c: Context<App>): DurableObjectStub<Registry> {
  return c.env.REGISTRY.getByName("registry");
}
