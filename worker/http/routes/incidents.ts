/** `/v1/dataservices/{s}/incidents`: the list of write outages, and the report of each. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { zIncident, zIncidents } from "#shared/protocol/incidents.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zNumber, zPath } from "./common.ts";

const listIncidents = createRoute({
  operationId: "listIncidents",
  method: "get",
  path: "/v1/dataservices/{s}/incidents",
  summary: "The times without writes, and the availability over 30 days",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zIncidents, "The newest thousand"), ...errorResponses },
});

const showIncident = createRoute({
  operationId: "showIncident",
  method: "get",
  path: "/v1/dataservices/{s}/incidents/{n}",
  summary: "The report of one incident",
  security: SECURITY,
  request: { params: zPath.extend({ n: zNumber }) },
  responses: { 200: json(zIncident, "As far as it is known now"), ...errorResponses },
});

const showLastIncident = createRoute({
  operationId: "showLastIncident",
  method: "get",
  path: "/v1/dataservices/{s}/last-incident",
  summary: "The report of the newest incident",
  security: SECURITY,
  request: { params: zPath },
  responses: {
    200: json(z.strictObject({ incident: zIncident.nullable() }), "Null if there is none"),
    ...errorResponses,
  },
});

export function serveIncidents(app: OpenAPIHono<App>): void {
  app.openapi(showLastIncident, async (c) =>
    c.json({ incident: unwrap(await coordinator(c, c.req.valid("param").s).incident(c.var.caller)) }, 200),
  );
  app.openapi(listIncidents, async (c) =>
    c.json(unwrap(await coordinator(c, c.req.valid("param").s).incidents(c.var.caller)), 200),
  );
  app.openapi(showIncident, async (c) => {
    const { s, n } = c.req.valid("param");
    const incident = unwrap(await coordinator(c, s).incident(c.var.caller, n));
    if (!incident) throw new HttpProblem("not-found", `there is no incident ${n}: \`incidents\` lists them`);
    return c.json(incident, 200);
  });
}
