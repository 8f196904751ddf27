/** `/v1/dataservices/{s}/production`: the checklist of what a dataservice still needs for production use. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zProduction } from "#shared/protocol/production.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zPath } from "./common.ts";

const showProduction = createRoute({
  operationId: "showProduction",
  method: "get",
  path: "/v1/dataservices/{s}/production",
  summary: "What the dataservice still lacks for production",
  description:
    "Durability, rebuilds, kept sessions, proved backups, alerts, a standby, and a backup of the coordinator.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zProduction, "What `validate --production` adds"), ...errorResponses },
});

export function serveProduction(app: OpenAPIHono<App>): void {
  app.openapi(showProduction, async (c) =>
    c.json({ items: unwrap(await coordinator(c, c.req.valid("param").s).production(c.var.caller)) }, 200),
  );
}
