/** `/v1/dataservices/{s}/poll`: agents' polls, and the replies to them. */
import { createHmac } from "node:crypto";
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import type { MiddlewareHandler, Context } from "hono";
import { OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { zPoll, zReply } from "#shared/protocol/wire.ts";
import type { Reply } from "#shared/domain/messages.ts";
import {
  REPLY_SIGNATURE_HEADER,
  buildSignedFenceOrderText,
  buildSignedReplyText,
} from "#shared/protocol/reply-signature.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";
import { parseBearerToken } from "../../auth/token.ts";

/**
 * Rejects unsupported protocol versions. This runs before schema validation, because polls of other versions can have
 * another shape.
 */
const checkProtocolVersion: MiddlewareHandler<App> = async (c, next) => {
  const poll: unknown = await c.req.json();
  const protocol = typeof poll === "object" && poll !== null && "protocol" in poll ? poll.protocol : undefined;
  const isUnsupported =
    typeof protocol === "number" && (protocol < OLDEST_PROTOCOL_VERSION || protocol > PROTOCOL_VERSION);
  if (!isUnsupported) return next();
  throw new HttpProblem(
    "unsupported-protocol",
    `protocol: ${protocol} is not supported: this coordinator speaks ${OLDEST_PROTOCOL_VERSION} to ${PROTOCOL_VERSION}; upgrade the older side`,
  );
};

const pollDataservice = createRoute({
  operationId: "pollDataservice",
  method: "post",
  path: "/v1/dataservices/{s}/poll",
  summary: "An agent's report and its answer",
  description:
    "The token must be the one of the host that the poll speaks for. The header `interrex-reply` of the answer is an HMAC-SHA256 under that token, in base64url, over the JSON text of `[\"interrex-reply-1\", the poll's body, the answer's body]`.",
  security: SECURITY,
  middleware: [checkProtocolVersion],
  request: { params: zPath, body: body(zPoll) },
  responses: { 200: json(zReply, "Lease, commands, routes"), ...errorResponses },
});

export function servePoll(app: OpenAPIHono<App>): void {
  app.openapi(pollDataservice, async (c) => {
    const { s } = c.req.valid("param");
    const poll = c.req.valid("json");
    if (poll.dataservice !== s) {
      const detail = `dataservice: '${poll.dataservice}' is not '${s}', to which this poll was sent: poll your own dataservice`;
      throw new HttpProblem("invalid-request", detail);
    }
    const result = await coordinator(c, s).poll(c.var.caller, poll, c.req.header("User-Agent"));
    if (!result.ok && result.mustFence) {
      const fenceOrder = sign(c, buildSignedFenceOrderText(await c.req.text()));
      throw new HttpProblem(result.code, result.detail, fenceOrder === null ? {} : { fenceOrder });
    }
    const reply = unwrap(result);
    return c.json(reply, 200, await buildSignatureHeader(c, reply));
  });
}

/** Returns the header that signs `reply` as the response to this request. Refusals are sent without it. */
export async function buildSignatureHeader(c: Context, reply: Reply): Promise<Record<string, string>> {
  const signature = sign(c, buildSignedReplyText(await c.req.text(), JSON.stringify(reply)));
  return signature === null ? {} : { [REPLY_SIGNATURE_HEADER]: signature };
}

/** Signs `text` with the request's bearer token. Returns null if the request has none. */
function sign(c: Context, text: string): string | null {
  const token = parseBearerToken(c.req.header("Authorization"));
  return token === null ? null : createHmac("sha256", token).update(text).digest("base64url");
}
