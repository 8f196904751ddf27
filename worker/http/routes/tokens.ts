/** Creating, listing and revoking tokens, and checking whether an agent's token is valid for its host. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zToken, zTokenCreated, zTokens, zTokenSpec } from "#shared/protocol/api.ts";
import { zHostView } from "#shared/protocol/hosts.ts";
import { parseBearerToken, monitorToken } from "../../auth/token.ts";
import { getCachedMacs } from "../authenticate.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { unwrap } from "../problems.ts";
import {
  body,
  json,
  errorResponses,
  SECURITY,
  WAITS_FOR_HOSTS,
  zPath,
  zPathWithId,
  zIdempotencyHeader,
} from "./common.ts";
import { zTokenExpiry } from "#shared/protocol/rotation.ts";
import { zName } from "#shared/domain/wire/common.ts";

const showHost = createRoute({
  operationId: "showHost",
  method: "get",
  path: "/v1/dataservices/{s}/hosts/{host}",
  summary: "What one host's agent may know before it polls",
  description:
    "Needs the token of that host's agent. Says that the token is good, who the members are and where they are reached. Changes nothing.",
  security: SECURITY,
  request: { params: zPath.extend({ host: zName.describe("the host that the token belongs to") }) },
  responses: { 200: json(zHostView, "The token is good"), ...errorResponses },
});

const createToken = createRoute({
  operationId: "createToken",
  method: "post",
  path: "/v1/dataservices/{s}/tokens",
  summary: "Make a token",
  description:
    "Its text is shown this once. An agent's can be replaced without a gap: make the second, give it to the agent, revoke the first.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zTokenSpec) },
  responses: { 201: json(zTokenCreated, "Made"), ...errorResponses },
});

const listTokens = createRoute({
  operationId: "listTokens",
  method: "get",
  path: "/v1/dataservices/{s}/tokens",
  summary: "The live tokens, oldest first",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zTokens, "Without their texts"), ...errorResponses },
});

const revokeToken = createRoute({
  operationId: "revokeToken",
  method: "delete",
  path: "/v1/dataservices/{s}/tokens/{id}",
  summary: "Revoke a token",
  description: `It is refused from the next request on. If it was the last token of an agent, the other agents are told. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithId },
  responses: { 200: json(zToken, "Revoked"), ...errorResponses },
});

const expireToken = createRoute({
  operationId: "expireToken",
  method: "patch",
  path: "/v1/dataservices/{s}/tokens/{id}",
  summary: "Make an agent's token good for one join",
  description:
    "It is void after this time, unless an agent has polled with it. The first agent that does gets a token of its own in exchange.",
  security: SECURITY,
  request: { params: zPathWithId, body: body(zTokenExpiry) },
  responses: { 200: json(zToken, "Changed"), ...errorResponses },
});

const showMonitorToken = createRoute({
  operationId: "showMonitorToken",
  method: "post",
  path: "/v1/monitor-token",
  summary: "The token that reads all dataservices and their metrics",
  description: "Needs the administrator's token. It is always the same, and is valid until that token is replaced.",
  security: SECURITY,
  responses: { 200: json(zTokenCreated.pick({ token: true }), "The token"), ...errorResponses },
});

export function serveTokens(app: OpenAPIHono<App>): void {
  app.openapi(showMonitorToken, (c) =>
    c.json(
      { token: monitorToken(getCachedMacs(c.env.SECRET), parseBearerToken(c.req.header("Authorization")) ?? "") },
      200,
    ),
  );

  app.openapi(expireToken, async (c) => {
    const [{ s, id }, { expiresInMs }] = [c.req.valid("param"), c.req.valid("json")];
    return c.json(unwrap(await coordinator(c, s).expireToken(c.var.caller, id, expiresInMs)), 200);
  });

  app.openapi(showHost, async (c) => {
    const { s, host } = c.req.valid("param");
    const view = unwrap(await coordinator(c, s).host(c.var.caller, host));
    return c.json(view, 200);
  });

  app.openapi(createToken, async (c) => {
    const { s } = c.req.valid("param");
    const created = unwrap(await makeChange(c, coordinator(c, s), "createToken", c.var.caller, c.req.valid("json")));
    return c.json(created, 201);
  });

  app.openapi(listTokens, async (c) => {
    const { s } = c.req.valid("param");
    const tokens = unwrap(await coordinator(c, s).tokens(c.var.caller));
    return c.json({ tokens }, 200);
  });

  app.openapi(revokeToken, async (c) => {
    const { s, id } = c.req.valid("param");
    const revoked = unwrap(await makeChange(c, coordinator(c, s), "revokeToken", c.var.caller, id));
    return c.json(revoked, 200);
  });
}
