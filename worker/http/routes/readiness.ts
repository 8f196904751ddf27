/** `/v1/dataservices/{s}/readiness`, and the host checks on which readiness is based. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { zReadiness } from "#shared/protocol/readiness.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zPath } from "./common.ts";

const showReadiness = createRoute({
  operationId: "showReadiness",
  method: "get",
  path: "/v1/dataservices/{s}/readiness",
  summary: "Whether a failover would succeed now",
  description: "What would stop or hurt it, who would take over, and why each of the other members would not.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zReadiness, "What `validate` and `why` show"), ...errorResponses },
});

const requestChecks = createRoute({
  operationId: "requestChecks",
  method: "post",
  path: "/v1/dataservices/{s}/checks",
  summary: "Have every host checked again",
  description:
    "Each agent runs what `rex agent --check` does. Its results are in `readiness` when `isPending` is false there. Changes nothing, so a viewer may ask.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 202: json(z.object({}), "The agents are asked with their next poll"), ...errorResponses },
});

export function serveReadiness(app: OpenAPIHono<App>): void {
  app.openapi(showReadiness, async (c) => {
    const { s } = c.req.valid("param");
    return c.json(unwrap(await coordinator(c, s).readiness(c.var.caller)), 200);
  });

  app.openapi(requestChecks, async (c) => {
    const { s } = c.req.valid("param");
    unwrap(await coordinator(c, s).requestChecks(c.var.caller));
    return c.json({}, 202);
  });
}
