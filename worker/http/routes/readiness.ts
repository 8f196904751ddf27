/** `/v1/dataservices/{s}/readiness`, and the host checks on which readiness is based. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { newJobRun } from "#shared/domain/jobs.ts";
import { withCode } from "#shared/protocol/released-checks.ts";
import { zCheckReport, zReadiness } from "#shared/protocol/readiness.ts";
import { zName } from "#shared/protocol/wire.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";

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

const reportCheck = createRoute({
  operationId: "reportCheck",
  method: "put",
  path: "/v1/dataservices/{s}/hosts/{host}/check",
  summary: "What an agent's check of its host has found",
  description:
    "Needs the token of that host's agent. `id` is the `check` of the reply to its poll. Since protocol version 4 the polls carry the results.",
  security: SECURITY,
  request: {
    params: zPath.extend({ host: zName.describe("the host that the token belongs to") }),
    body: body(zCheckReport),
  },
  responses: {
    200: json(z.object({ isTaken: z.boolean() }), "Not taken if it was cancelled, or is late"),
    ...errorResponses,
  },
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

  app.openapi(reportCheck, async (c) => {
    const { s, host } = c.req.valid("param");
    const { id, results } = c.req.valid("json");
    const run = { ...newJobRun(id), state: "done", results: results.map(withCode) } as const;
    const isTaken = unwrap(await coordinator(c, s).reportCheck(c.var.caller, host, run));
    return c.json({ isTaken }, 200);
  });
}
