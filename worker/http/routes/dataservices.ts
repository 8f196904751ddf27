/** `/v1/dataservices`: creating, listing, showing and deleting them. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { zCreate, zCreated, zDataservices, zStatus, type Create } from "#shared/protocol/api.ts";
import type { Context } from "hono";
import { refuseCreation } from "../../object/creation.ts";
import type { Deletion } from "../../object/registry.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange, registry } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath, zIdempotencyHeader } from "./common.ts";
import { zName } from "#shared/domain/wire/common.ts";

const createDataservice = createRoute({
  operationId: "createDataservice",
  method: "post",
  path: "/v1/dataservices",
  summary: "Create a dataservice",
  description: "Names its members and the first primary. Answers one token for each agent: they are shown this once.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, body: body(zCreate) },
  responses: { 201: json(zCreated, "Created"), ...errorResponses },
});

const listDataservices = createRoute({
  operationId: "listDataservices",
  method: "get",
  path: "/v1/dataservices",
  summary: "Every dataservice, and the newest deletions",
  description: "Needs the monitor's or the administrator's token.",
  security: SECURITY,
  request: {
    query: z.object({
      checks: z.enum(["true", "false"]).optional().describe("the temporary ones of `rex coordinator check` instead"),
    }),
  },
  responses: { 200: json(zDataservices, "By name"), ...errorResponses },
});

const showDataservice = createRoute({
  operationId: "showDataservice",
  method: "get",
  path: "/v1/dataservices/{s}",
  summary: "The whole picture of a dataservice",
  security: SECURITY,
  request: {
    params: zPath,
    query: z.object({
      accepts: z.enum(["true", "false"]).optional().describe("also list the commands that would work now"),
    }),
  },
  responses: { 200: json(zStatus, "What `ls` shows"), ...errorResponses },
});

const deleteDataservice = createRoute({
  operationId: "deleteDataservice",
  method: "delete",
  path: "/v1/dataservices/{s}",
  summary: "Delete a dataservice",
  description:
    "Needs the administrator's token. Nothing of its state, events and tokens is left; the servers are not touched, but an agent that still holds a lease fences its server when that ends.",
  security: SECURITY,
  request: {
    params: zPath,
    query: z.object({
      confirm: zName.optional().describe("the dataservice's name once more"),
      force: z.enum(["true", "false"]).default("false").describe("also while there is a primary"),
    }),
  },
  responses: { 200: json(zDataservices.shape.deleted.element, "Deleted"), ...errorResponses },
});

export function serveDataservices(app: OpenAPIHono<App>): void {
  app.openapi(createDataservice, async (c) => {
    const create: Create = c.req.valid("json");
    const refusal = refuseCreation(create);
    if (refusal) throw new HttpProblem(refusal.code, refusal.detail);
    await registry(c).add(create.name);
    const created = unwrap(await makeChange(c, coordinator(c, create.name, create.location), "create", create));
    // The name is added again, because the concurrent deletion of an earlier dataservice may have removed it. A failure
    // is only logged, because this response holds the only copy of the tokens and must not be lost.
    await registry(c).add(create.name).catch(logRegistrationFailure);
    return c.json(created, 201);
  });

  app.openapi(listDataservices, async (c) =>
    c.json(await registry(c).list(c.req.valid("query").checks === "true"), 200),
  );

  app.openapi(showDataservice, async (c) => {
    const { s } = c.req.valid("param");
    const withAccepts = c.req.valid("query").accepts === "true";
    const status = unwrap(await coordinator(c, s).status(c.var.caller, { withAccepts }));
    return c.json(status, 200);
  });

  app.openapi(deleteDataservice, async (c) => {
    const { s } = c.req.valid("param");
    const { confirm, force } = c.req.valid("query");
    if (confirm !== s) {
      const detail = `confirm: '${confirm ?? ""}' is not '${s}': a deletion cannot be undone, so name it twice: ?confirm=${s}`;
      throw new HttpProblem("confirmation-missing", detail);
    }
    const result = await coordinator(c, s).remove(c.var.caller, force === "true");
    if (result.ok) await unregister(c, s, result.value);
    // The name may still be listed, because the creation or an earlier deletion was interrupted.
    else if (result.code === "unknown-dataservice" && c.var.caller.kind === "admin") await unregister(c, s, null);
    return c.json(unwrap(result), 200);
  });
}

/**
 * Removes a name from the registry, and adds it back if somebody has created a new dataservice of that name meanwhile.
 */
async function unregister(c: Context<App>, name: string, deletion: Deletion | null): Promise<void> {
  await registry(c).remove(name, deletion);
  const found = await coordinator(c, name).hosts(c.var.caller);
  if (found.ok) await registry(c).add(name);
}

function logRegistrationFailure(error: unknown): void {
  console.error(JSON.stringify({ message: "a new dataservice may not be listed", error: String(error) }));
}
