/** `/v1/dataservices/{s}/config`: the servers' configuration. The commands `config` and `config-undo` change it. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zConfig } from "#shared/protocol/config.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { valueOf } from "../problems.ts";
import { json, refused, SECURITY, zPath } from "./parts.ts";

const showConfig = createRoute({
  operationId: "showConfig",
  method: "get",
  path: "/v1/dataservices/{s}/config",
  summary: "The configuration of the database servers",
  description: "The commands `config` and `config-undo` change it. Values that can hold a secret are `***`.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zConfig, "The version in force, and what each member holds"), ...refused },
});

export function serveConfig(app: OpenAPIHono<App>): void {
  app.openapi(showConfig, async (c) => {
    const config = valueOf(await coordinator(c, c.req.valid("param").s).config(c.var.caller));
    return c.json(config, 200);
  });
}
