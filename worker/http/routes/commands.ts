/** Operators' requests: commands, and the policy and durability, which are commands too. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zAccepted, zDurabilityChange, zOperatorCommand, zPolicyChange } from "#shared/protocol/api.ts";
import type { App } from "../env.ts";
import { refuseInput } from "../invalid-input.ts";
import { coordinator, makeChange } from "../objects.ts";
import { Refusal, valueOf } from "../problems.ts";
import { body, json, refused, SECURITY, zPath, zRepeatable } from "./parts.ts";
import { OPERATOR_COMMANDS } from "#shared/domain/commands.ts";

const commandDataservice = createRoute({
  operationId: "commandDataservice",
  method: "post",
  path: "/v1/dataservices/{s}/commands",
  summary: "Ask for an operation",
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath, body: body(zOperatorCommand) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...refused },
});

const changePolicy = createRoute({
  operationId: "changePolicy",
  method: "put",
  path: "/v1/dataservices/{s}/policy",
  summary: "Set the policy",
  description: "The same as the command `set-policy`.",
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath, body: body(zPolicyChange) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...refused },
});

const changeDurability = createRoute({
  operationId: "changeDurability",
  method: "put",
  path: "/v1/dataservices/{s}/durability",
  summary: "Set the durability",
  description:
    "The same as the command `set-durability`. `durability` in the picture of the dataservice says what is promised (`mode`) and what it is on its way to (`goal`).",
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath, body: body(zDurabilityChange) },
  responses: { 202: json(zAccepted, "Accepted: follow the operation"), ...refused },
});

export function serveCommands(app: OpenAPIHono<App>): void {
  app.openapi(
    commandDataservice,
    async (c) => {
      const { s } = c.req.valid("param");
      const operation = valueOf(await makeChange(c, coordinator(c, s), "command", c.var.caller, c.req.valid("json")));
      return c.json({ operation }, 202);
    },
    (result, c) => refuseInput(result, c, unknownCommand),
  );

  app.openapi(changePolicy, async (c) => {
    const { s } = c.req.valid("param");
    const { policy } = c.req.valid("json");
    const operation = valueOf(
      await makeChange(c, coordinator(c, s), "command", c.var.caller, { command: "set-policy", policy }),
    );
    return c.json({ operation }, 202);
  });

  app.openapi(changeDurability, async (c) => {
    const { s } = c.req.valid("param");
    const change = c.req.valid("json");
    const operation = valueOf(
      await makeChange(c, coordinator(c, s), "command", c.var.caller, { command: "set-durability", ...change }),
    );
    return c.json({ operation }, 202);
  });
}

/** The refusal of a command that does not exist; null if the body is wrong for another reason. */
function unknownCommand(input: unknown): Refusal | null {
  const command = typeof input === "object" && input !== null && "command" in input ? input.command : undefined;
  const known = Object.keys(OPERATOR_COMMANDS);
  if (typeof command !== "string" || known.includes(command)) return null;
  const detail = `command: '${command.slice(0, 40)}' is not supported: use one of ${known.join(", ")}`;
  return new Refusal("not-supported", detail);
}
