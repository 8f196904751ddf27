/** The routes that rotate secrets: those of a dataservice's hosts, and those of a self-hosted coordinator itself. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zOwnSecrets, zOwnSecretsChange, zRotation, zRotationRequest } from "#shared/protocol/rotation.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { changeOwnSecrets } from "../own-secrets.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";

const path = "/v1/dataservices/{s}/rotation";

const showRotation = createRoute({
  operationId: "showRotation",
  method: "get",
  path,
  summary: "How far a rotation of secrets is, and whom it waits for",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zRotation, "Without any secret"), ...errorResponses },
});

const beginRotation = createRoute({
  operationId: "beginRotation",
  method: "post",
  path,
  summary: "Replace secrets of the dataservice's hosts",
  description:
    "Every host that has a valid token gets the new ones, so revoke the tokens of a stolen host first. The rotation continues automatically. One that is asked for meanwhile follows it.",
  security: SECURITY,
  request: { params: zPath, body: body(zRotationRequest) },
  responses: { 202: json(zRotation, "Begun"), ...errorResponses },
});

const changeSecrets = createRoute({
  operationId: "changeSecrets",
  method: "patch",
  path: "/v1/secrets",
  summary: "Change the administrator's token or the CA of a self-hosted coordinator",
  description: "Needs the administrator's token. `rex rotate` makes these changes in an order that locks nobody out.",
  security: SECURITY,
  request: { body: body(zOwnSecretsChange) },
  responses: { 200: json(zOwnSecrets, "Stored, and in force"), ...errorResponses },
});

export function serveRotation(app: OpenAPIHono<App>): void {
  app.openapi(showRotation, async (c) =>
    c.json(unwrap(await coordinator(c, c.req.valid("param").s).rotation(c.var.caller, null)), 200),
  );

  app.openapi(beginRotation, async (c) =>
    c.json(unwrap(await coordinator(c, c.req.valid("param").s).rotation(c.var.caller, c.req.valid("json"))), 202),
  );

  app.openapi(changeSecrets, async (c) => c.json(await changeOwnSecrets(c.env, c.req.valid("json")), 200));
}
