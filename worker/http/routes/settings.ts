/** `/v1/dataservices/{s}/settings`: those in force, and changing them. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zSettingsChange, zSettingsInForce } from "#shared/protocol/api.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { valueOf } from "../problems.ts";
import { body, json, refused, SECURITY, WAITS_FOR_HOSTS, zPath, zRepeatable } from "./parts.ts";

const path = "/v1/dataservices/{s}/settings";

const showSettings = createRoute({
  operationId: "showSettings",
  method: "get",
  path,
  summary: "The settings in force",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zSettingsInForce, "All of them"), ...refused },
});

const changeSettings = createRoute({
  operationId: "changeSettings",
  method: "patch",
  path,
  summary: "Change settings while the dataservice lives",
  description: `What is left out stays as it is. Settings by which leases and operations are timed cannot be changed while an operation is under way. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath, body: body(zSettingsChange) },
  responses: { 200: json(zSettingsInForce, "All that is in force now"), ...refused },
});

export function serveSettings(app: OpenAPIHono<App>): void {
  app.openapi(showSettings, async (c) => {
    const { s } = c.req.valid("param");
    const settings = valueOf(await coordinator(c, s).settings(c.var.caller));
    return c.json(settings, 200);
  });

  app.openapi(changeSettings, async (c) => {
    const { s } = c.req.valid("param");
    const change = c.req.valid("json");
    const settings = valueOf(await makeChange(c, coordinator(c, s), "changeSettings", c.var.caller, change));
    return c.json(settings, 200);
  });
}
