/** `/v1/dataservices/{s}/webhooks`: creating, listing and deleting them, and their deliveries. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import {
  zDeliveries,
  zDelivery,
  zRetried,
  zWebhook,
  zWebhookCreated,
  zWebhooks,
  zWebhookSpec,
} from "#shared/protocol/api.ts";
import { EVENT_KINDS } from "../../object/events.ts";
import { refuseWebhook } from "../../webhooks/manage-webhooks.ts";
import { allowsInsecureWebhooks } from "../../webhooks/url.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import {
  body,
  json,
  errorResponses,
  SECURITY,
  zNumber,
  zPage,
  zPath,
  zPathWithId,
  zIdempotencyHeader,
} from "./common.ts";

const createWebhook = createRoute({
  operationId: "createWebhook",
  method: "post",
  path: "/v1/dataservices/{s}/webhooks",
  summary: "Have events delivered",
  description:
    "By the Standard Webhooks specification, or as messages that Slack or PagerDuty understand. The secret is shown this once. Each event is delivered at least once, and in order unless its receiver fails for more than an hour: repetitions carry the same `webhook-id`.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zWebhookSpec) },
  responses: { 201: json(zWebhookCreated, "Its creation is the first event that it is told"), ...errorResponses },
});

const listWebhooks = createRoute({
  operationId: "listWebhooks",
  method: "get",
  path: "/v1/dataservices/{s}/webhooks",
  summary: "The webhooks, oldest first",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zWebhooks, "Without their secrets"), ...errorResponses },
});

const deleteWebhook = createRoute({
  operationId: "deleteWebhook",
  method: "delete",
  path: "/v1/dataservices/{s}/webhooks/{id}",
  summary: "Delete a webhook and what is pending for it",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithId },
  responses: { 200: json(zWebhook, "Deleted"), ...errorResponses },
});

const enableWebhook = createRoute({
  operationId: "enableWebhook",
  method: "post",
  path: "/v1/dataservices/{s}/webhooks/{id}/enable",
  summary: "Enable a webhook that its receiver has disabled",
  description: "A receiver that answers with 410 disables its webhook. What was given up stays so until it is retried.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithId },
  responses: { 200: json(zWebhook, "It gets events again"), ...errorResponses },
});

const listDeliveries = createRoute({
  operationId: "listDeliveries",
  method: "get",
  path: "/v1/dataservices/{s}/webhooks/{id}/deliveries",
  summary: "What is pending, was delivered lately, and was given up",
  security: SECURITY,
  request: {
    params: zPathWithId,
    query: zPage(1_000).extend({
      state: zDelivery.shape.state.optional().describe("only these; without it there is one page of each"),
    }),
  },
  responses: { 200: json(zDeliveries, "Up to `limit` of each"), ...errorResponses },
});

const retryDelivery = createRoute({
  operationId: "retryDelivery",
  method: "post",
  path: "/v1/dataservices/{s}/webhooks/{id}/deliveries/{n}/retry",
  summary: "Send a dead delivery again",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithId.extend({ n: zNumber }) },
  responses: { 202: json(zDelivery, "Pending again"), ...errorResponses },
});

const retryDeliveries = createRoute({
  operationId: "retryDeliveries",
  method: "post",
  path: "/v1/dataservices/{s}/webhooks/{id}/retry",
  summary: "Send all dead deliveries again",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithId },
  responses: { 202: json(zRetried, "How many are pending again"), ...errorResponses },
});

export function serveWebhooks(app: OpenAPIHono<App>): void {
  app.openapi(createWebhook, async (c) => {
    const { s } = c.req.valid("param");
    const spec = c.req.valid("json");
    const refusal = refuseWebhook(spec, { allowInsecure: allowsInsecureWebhooks(c.env), kinds: EVENT_KINDS });
    if (refusal) throw new HttpProblem(refusal.code, refusal.detail);
    const created = unwrap(await makeChange(c, coordinator(c, s), "createWebhook", c.var.caller, spec));
    return c.json(created, 201);
  });

  app.openapi(listWebhooks, async (c) => {
    const { s } = c.req.valid("param");
    const webhooks = unwrap(await coordinator(c, s).webhooks(c.var.caller));
    return c.json({ webhooks }, 200);
  });

  app.openapi(deleteWebhook, async (c) => {
    const { s, id } = c.req.valid("param");
    const deleted = unwrap(await makeChange(c, coordinator(c, s), "deleteWebhook", c.var.caller, id));
    return c.json(deleted, 200);
  });

  app.openapi(enableWebhook, async (c) => {
    const { s, id } = c.req.valid("param");
    const enabled = unwrap(await makeChange(c, coordinator(c, s), "enableWebhook", c.var.caller, id));
    return c.json(enabled, 200);
  });

  app.openapi(listDeliveries, async (c) => {
    const { s, id } = c.req.valid("param");
    const deliveries = unwrap(await coordinator(c, s).deliveries(c.var.caller, id, c.req.valid("query")));
    return c.json(deliveries, 200);
  });

  app.openapi(retryDelivery, async (c) => {
    const { s, id, n } = c.req.valid("param");
    const delivery = unwrap(await makeChange(c, coordinator(c, s), "retryDelivery", c.var.caller, id, n));
    return c.json(delivery, 202);
  });

  app.openapi(retryDeliveries, async (c) => {
    const { s, id } = c.req.valid("param");
    const retried = unwrap(await makeChange(c, coordinator(c, s), "retryDeliveries", c.var.caller, id));
    return c.json(retried, 202);
  });
}
