/** The routes for operators' commands. Setting the policy or the durability is a command too. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import type { Context } from "hono";
import {
  type OperationStatus,
  type OperatorCommand,
  zAccepted,
  zDurabilityChange,
  zOperatorCommand,
  zPolicyChange,
} from "#shared/protocol/api.ts";
import type { App } from "../env.ts";
import { refuseInput } from "../invalid-input.ts";
import { CONFIRMATION_WAIT_MS, coordinator, makeChange } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath, zIdempotencyHeader } from "./common.ts";
import { OPERATOR_COMMANDS } from "#shared/domain/commands.ts";

const commandDataservice = createRoute({
  operationId: "commandDataservice",
  method: "post",
  path: "/v1/dataservices/{s}/commands",
  summary: "Ask for an operation",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zOperatorCommand) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...errorResponses },
});

const changePolicy = createRoute({
  operationId: "changePolicy",
  method: "put",
  path: "/v1/dataservices/{s}/policy",
  summary: "Set the policy",
  description: "The same as the command `set-policy`.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zPolicyChange) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...errorResponses },
});

const changeDurability = createRoute({
  operationId: "changeDurability",
  method: "put",
  path: "/v1/dataservices/{s}/durability",
  summary: "Set the durability",
  description:
    "The same as the command `set-durability`. `durability` in the picture of the dataservice says what is promised (`mode`) and what it is on its way to (`goal`).",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zDurabilityChange) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...errorResponses },
});

export function serveCommands(app: OpenAPIHono<App>): void {
  app.openapi(
    commandDataservice,
    async (c) => c.json({ operation: await submitCommand(c, c.req.valid("param").s, c.req.valid("json")) }, 202),
    (result, c) => refuseInput(result, c, refuseUnknownCommand),
  );

  app.openapi(changePolicy, async (c) => {
    const operation = await submitCommand(c, c.req.valid("param").s, { command: "set-policy", ...c.req.valid("json") });
    return c.json({ operation }, 202);
  });

  app.openapi(changeDurability, async (c) => {
    const operation = await submitCommand(c, c.req.valid("param").s, {
      command: "set-durability",
      ...c.req.valid("json"),
    });
    return c.json({ operation }, 202);
  });
}

/**
 * Submits a command. If it needs only the hosts' next polls to finish, the response waits for them, so that programs
 * need not follow the operation. Spec: COMMAND-2
 */
async function submitCommand(c: Context<App>, dataservice: string, command: OperatorCommand): Promise<OperationStatus> {
  const stub = coordinator(c, dataservice);
  const operation = unwrap(await makeChange(c, stub, "command", c.var.caller, command));
  if (operation.state !== "running" || !operation.unconfirmed) return operation;
  const updated = await stub.awaitOperation(c.var.caller, operation.op, CONFIRMATION_WAIT_MS);
  return updated.ok ? updated.value : operation;
}

/** Returns the refusal for a command that does not exist, or null if the body is invalid for another reason. */
function refuseUnknownCommand(input: unknown): HttpProblem | null {
  const command = typeof input === "object" && input !== null && "command" in input ? input.command : undefined;
  const known = Object.keys(OPERATOR_COMMANDS);
  if (typeof command !== "string" || known.includes(command)) return null;
  const detail = `command: '${command.slice(0, 40)}' is not supported: use one of ${known.join(", ")}`;
  return new HttpProblem("not-supported", detail);
}
