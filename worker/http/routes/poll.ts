/** `/v1/dataservices/{s}/poll`: agents' polls, and the replies to them. */
import { createHmac } from "node:crypto";
import { createRoute, type OpenAPIHono, z } from "@hono/zod-openapi";
import type { Context } from "hono";
import { HTTPException } from "hono/http-exception";
import { describeUnsupported, PROTOCOL_VERSION } from "#shared/domain/version.ts";
import type { Poll } from "#shared/domain/messages.ts";
import { dropRowValues } from "#shared/domain/row-values.ts";
import {
  REPLY_SIGNATURE_HEADER,
  buildSignedFenceOrderText,
  buildSignedReplyText,
} from "#shared/protocol/reply-signature.ts";
import type { App } from "../env.ts";
import { describeInvalidInput, redactAndTruncate } from "../invalid-input.ts";
import { coordinator } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";
import { parseBearerToken } from "../../auth/token.ts";
import { zPoll } from "#shared/domain/wire/poll.ts";
import { zReply } from "#shared/domain/wire/reply.ts";

/** Polls are nearly all of the requests, so their schema is compiled. workerd allows that only while the Worker starts. */
const zCompiledPoll = z.compile(zPoll);

const pollDataservice = createRoute({
  operationId: "pollDataservice",
  method: "post",
  path: "/v1/dataservices/{s}/poll",
  summary: "An agent's report and its answer",
  description:
    "The token must be the one of the host that the poll speaks for. The header `interrex-reply` of the answer is an HMAC-SHA256 under that token, in base64url, over the JSON text of `[\"interrex-reply-1\", the poll's body, the answer's body]`.",
  security: SECURITY,
  request: { params: zPath, body: body(zPoll) },
  responses: { 200: json(zReply, "Lease, commands, routes"), ...errorResponses },
});

/** The route validates its body itself, because Hono's validators are asynchronous and cannot use a compiled schema. */
export function servePoll(app: OpenAPIHono<App>): void {
  app.openAPIRegistry.registerPath(pollDataservice);
  app.post(pollDataservice.getRoutingPath(), async (c) => {
    if (!/^application\/([a-z.-]+\+)?json\b/i.test(c.req.header("Content-Type") ?? "")) throw new HTTPException(415);
    const text = await c.req.text();
    const poll = parsePoll(text, c.req.param("s"));
    const object = coordinator(c, poll.dataservice);
    // The previous release's agents send what their servers have quoted.
    const forwarded = JSON.stringify(poll, poll.protocol < PROTOCOL_VERSION ? dropRowValues : undefined);
    const result = await object.poll(c.var.caller, forwarded, c.req.header("User-Agent"));
    if (!result.ok && result.mustFence)
      throw new HttpProblem(result.code, result.detail, { fenceOrder: sign(c, buildSignedFenceOrderText(text)) });
    const reply = unwrap(result);
    const signature = sign(c, buildSignedReplyText(text, reply));
    return new Response(reply, {
      headers: { "Content-Type": "application/json", [REPLY_SIGNATURE_HEADER]: signature },
    });
  });
}

function parsePoll(text: string, dataservice: string): Poll {
  const given: unknown = JSON.parse(text);
  checkProtocolVersion(given);
  const { data: poll, error } = zCompiledPoll.safeParse(given);
  if (error) throw new HttpProblem("invalid-request", describeInvalidInput(error, given));
  if (poll.dataservice === dataservice) return poll;
  const detail = `dataservice: '${poll.dataservice}' is not '${redactAndTruncate(dataservice)}', to which this poll was sent: poll your own dataservice`;
  throw new HttpProblem("invalid-request", detail);
}

/**
 * Rejects unsupported protocol versions. This runs before schema validation, because polls of other versions can have
 * another shape.
 */
function checkProtocolVersion(poll: unknown): void {
  const protocol = typeof poll === "object" && poll !== null && "protocol" in poll ? poll.protocol : undefined;
  const unsupported = typeof protocol === "number" ? describeUnsupported(protocol) : null;
  if (unsupported !== null) throw new HttpProblem("unsupported-protocol", unsupported);
}

/** Signs `text` with the bearer token with which the request was authenticated. */
function sign(c: Context, text: string): string {
  const token = parseBearerToken(c.req.header("Authorization"));
  if (token === null)
    throw new HttpProblem("unauthorized", "Authorization: no token: send 'Bearer' and the agent's token");
  return createHmac("sha256", token).update(text).digest("base64url");
}
