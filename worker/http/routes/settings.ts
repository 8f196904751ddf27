/**
 * `/v1/dataservices/{s}/settings` and `/tolerance`: shows and changes the settings, and shows which disturbances their
 * timing tolerates.
 */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zSettingsChange, zSettingsInForce } from "#shared/protocol/api.ts";
import { zTolerance } from "#shared/protocol/tolerance.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, WAITS_FOR_HOSTS, zPath, zIdempotencyHeader } from "./common.ts";

const path = "/v1/dataservices/{s}/settings";

const showSettings = createRoute({
  operationId: "showSettings",
  method: "get",
  path,
  summary: "The settings in force",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zSettingsInForce, "All of them"), ...errorResponses },
});

const changeSettings = createRoute({
  operationId: "changeSettings",
  method: "patch",
  path,
  summary: "Change settings while the dataservice lives",
  description: `What is left out stays as it is. Settings by which leases and operations are timed cannot be changed while an operation is under way. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zSettingsChange) },
  responses: { 200: json(zSettingsInForce, "All that is in force now"), ...errorResponses },
});

const showTolerance = createRoute({
  operationId: "showTolerance",
  method: "get",
  path: "/v1/dataservices/{s}/tolerance",
  summary: "What the timing tolerates, and each host's longest silences",
  description: "Of the last 30 days. Restarts of an agent, reboots and outages of more than 30 s are left out.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zTolerance, "What `settings` and `validate` say of the timing"), ...errorResponses },
});

export function serveSettings(app: OpenAPIHono<App>): void {
  app.openapi(showTolerance, async (c) => {
    const { s } = c.req.valid("param");
    return c.json(unwrap(await coordinator(c, s).tolerance(c.var.caller)), 200);
  });

  app.openapi(showSettings, async (c) => {
    const { s } = c.req.valid("param");
    const settings = unwrap(await coordinator(c, s).settings(c.var.caller));
    return c.json(settings, 200);
  });

  app.openapi(changeSettings, async (c) => {
    const { s } = c.req.valid("param");
    const change = c.req.valid("json");
    const settings = unwrap(await makeChange(c, coordinator(c, s), "changeSettings", c.var.caller, change));
    return c.json(settings, 200);
  });
}
