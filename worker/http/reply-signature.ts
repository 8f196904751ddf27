/** The signature of a reply to an agent. Its key is the agent's own token. */
import { createHmac } from "node:crypto";
import type { Context } from "hono";
import type { Reply } from "#shared/domain/messages.ts";
import { REPLY_SIGNATURE_HEADER, signedPartOf } from "#shared/protocol/reply-signature.ts";
import { bearerOf } from "../auth/token.ts";

/** The header that signs `reply` as the answer to this request. Refusals carry no authority, so they have none. */
export async function signatureOf(c: Context, reply: Reply): Promise<Record<string, string>> {
  const token = bearerOf(c.req.header("Authorization"));
  if (token === null) return {};
  const signed = signedPartOf(await c.req.text(), JSON.stringify(reply));
  return { [REPLY_SIGNATURE_HEADER]: createHmac("sha256", token).update(signed).digest("base64url") };
}
