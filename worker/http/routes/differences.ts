/** `/v1/dataservices/{s}/differences`: the comparison of the members' servers. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zDifferences } from "#shared/protocol/differences.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zPath } from "./common.ts";

const showDifferences = createRoute({
  operationId: "showDifferences",
  method: "get",
  path: "/v1/dataservices/{s}/differences",
  summary: "How each member's configuration differs from the primary's",
  description:
    "Agents read their servers' configuration twice a minute, and at once after `POST /v1/dataservices/{s}/checks`. Values that can hold a secret are not shown.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zDifferences, "What `config diff` shows"), ...errorResponses },
});

export function serveDifferences(app: OpenAPIHono<App>): void {
  app.openapi(showDifferences, async (c) => {
    const { s } = c.req.valid("param");
    return c.json(unwrap(await coordinator(c, s).differences(c.var.caller)), 200);
  });
}
