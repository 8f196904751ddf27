/** `/v1/dataservices/{s}/config`: the servers' configuration. The commands `config` and `config-undo` change it. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zConfig } from "#shared/protocol/config.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zPath } from "./common.ts";

const showConfig = createRoute({
  operationId: "showConfig",
  method: "get",
  path: "/v1/dataservices/{s}/config",
  summary: "The configuration of the database servers",
  description: "The commands `config` and `config-undo` change it. Values that can hold a secret are `***`.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zConfig, "The version in force, and what each member holds"), ...errorResponses },
});

export function serveConfig(app: OpenAPIHono<App>): void {
  app.openapi(showConfig, async (c) => {
    const config = unwrap(await coordinator(c, c.req.valid("param").s).config(c.var.caller));
    return c.json(config, 200);
  });
}
