/** The Durable Objects that answer a request. */
import { createHash } from "node:crypto";
import type { Context } from "hono";
import { type Create, UNCONFIRMED_HEADER } from "#shared/protocol/api.ts";
import type { KeyedRequest } from "../object/answered-requests.ts";
import type { ChangeName, Coordinator } from "../object/coordinator.ts";
import type { Registry } from "../object/registry.ts";
import type { App } from "./env.ts";

/** How long an answer waits for the hosts to confirm a request. It outlasts the default wait, and suits clients with a timeout of 5 s. */
export const CONFIRMATION_WAIT_MS = 4_500;

/** The object of a dataservice. The platform must not repeat a failed call: an old poll would then arrive late. */
export function coordinator(
  c: Context<App>,
  dataservice: string,
  /** The region in which the platform creates the object, which never moves. */
  location?: Create["location"],
): DurableObjectStub<Coordinator> {
  const placed = location === undefined ? {} : { locationHint: location };
  return c.env.COORDINATOR.getByName(dataservice, { ...placed, retry: { maxRetries: 0 } });
}

/** Asks an object for a change, and names the hosts that have not confirmed it. With an `Idempotency-Key` it is made only once. */
export async function makeChange<K extends ChangeName>(
  c: Context<App>,
  stub: DurableObjectStub<Coordinator>,
  name: K,
  ...args: Parameters<Coordinator[K]>
): Promise<ReturnType<Coordinator[K]>> {
  const asked = { name, args, keyed: await keyedOf(c), waitMs: CONFIRMATION_WAIT_MS };
  // The types of a stub have no room for `unknown`.
  const object = stub as unknown as Pick<Coordinator, "change">;
  const { answer, unconfirmed } = await object.change(c.var.caller, asked);
  if (unconfirmed.length > 0) c.header(UNCONFIRMED_HEADER, unconfirmed.join(", "));
  return answer as ReturnType<Coordinator[K]>;
}

async function keyedOf({ req }: Context<App>): Promise<KeyedRequest | null> {
  const key = req.header("Idempotency-Key");
  if (key === undefined) return null;
  const request = [req.method, req.path, await req.text()].join("\n");
  return { key, fingerprint: createHash("sha256").update(request).digest("hex") };
}

export function registry(c: Context<App>): DurableObjectStub<Registry> {
  return c.env.REGISTRY.getByName("registry");
}
