/**
 * `/v1/secrets` and `/v1/copies`: the routes behind coordinator backups, moves and standbys. Only the administrator may
 * use them.
 */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { zLocation } from "#shared/protocol/api.ts";
import { zCopy, zPairing, zSecrets, zSide } from "#shared/protocol/copies.ts";
import type { App } from "../env.ts";
import { coordinator, registry } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";
import { getOwnAuthority } from "../own-secrets.ts";

const NEEDS_ADMIN = "Needs the administrator's token.";

/**
 * The first request that names a dataservice fixes the region of its Durable Object, even if that request stores
 * nothing.
 */
const zLocationQuery = z.object({
  location: zLocation
    .optional()
    .describe("on Cloudflare: as at a creation. It counts only in the first request that names this dataservice"),
});

const showSecrets = createRoute({
  operationId: "showSecrets",
  method: "get",
  path: "/v1/secrets",
  summary: "The coordinator's secret and CA, for a backup",
  description: NEEDS_ADMIN,
  security: SECURITY,
  responses: { 200: json(zSecrets, "Keep them like a password"), ...errorResponses },
});

const giveCopy = createRoute({
  operationId: "giveCopy",
  method: "get",
  path: "/v1/copies/{s}",
  summary: "All that is stored of a dataservice, at one moment",
  description: NEEDS_ADMIN,
  security: SECURITY,
  request: {
    params: zPath,
    query: z.object({
      since: z.string().max(300).default("").describe("only the changes since the copy with this cursor"),
      waitMs: z.coerce.number().int().min(0).max(30_000).default(0).describe("how long to wait for a change"),
    }),
  },
  responses: { 200: json(zCopy, "Without tables if nothing has changed"), ...errorResponses },
});

const takeCopy = createRoute({
  operationId: "takeCopy",
  method: "put",
  path: "/v1/copies/{s}",
  summary: "Store a copy of a dataservice",
  description: `${NEEDS_ADMIN} With \`follow\` this coordinator decides nothing. With \`restore\` it takes over, and with \`replace\` also in place of a dataservice that is in use here.`,
  security: SECURITY,
  request: { params: zPath, query: zLocationQuery.extend({ to: z.enum(["follow", "restore", "replace"]) }) },
  responses: { 200: json(zSide, "Stored"), ...errorResponses },
});

const noteBackup = createRoute({
  operationId: "noteBackup",
  method: "post",
  path: "/v1/copies/{s}/backups",
  summary: "Record that a copy was saved as a backup",
  description: `${NEEDS_ADMIN} \`validate --production\` asks for one.`,
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(z.object({}), "It is in the event log"), ...errorResponses },
});

const showSide = createRoute({
  operationId: "showSide",
  method: "get",
  path: "/v1/copies/{s}/pair",
  summary: "This coordinator's role in a pair",
  description: NEEDS_ADMIN,
  security: SECURITY,
  request: { params: zPath, query: zLocationQuery },
  responses: { 200: json(zSide, "Its role"), ...errorResponses },
});

const tellSide = createRoute({
  operationId: "tellSide",
  method: "put",
  path: "/v1/copies/{s}/pair",
  summary: "Tell this coordinator of the other one",
  description: `${NEEDS_ADMIN} It stops deciding if the other has taken over.`,
  security: SECURITY,
  request: { params: zPath, body: body(zPairing) },
  responses: { 200: json(zSide, "Its role after that"), ...errorResponses },
});

export function serveCopies(app: OpenAPIHono<App>): void {
  app.openapi(showSecrets, (c) =>
    c.json({ secret: c.env.SECRET, authority: getOwnAuthority(c.env) }, 200, { "Cache-Control": "no-store" }),
  );

  app.openapi(giveCopy, async (c) => {
    const { since, waitMs } = c.req.valid("query");
    const text = unwrap(await coordinator(c, c.req.valid("param").s).giveCopy(c.var.caller, since, waitMs));
    return c.body(text, 200, { "Content-Type": "application/json", "Cache-Control": "no-store" }) as never;
  });

  // The body's schema is registered only for the documentation. The Durable Object reads the body as a stream, and
  // validates it.
  app.openAPIRegistry.registerPath({ ...takeCopy, request: { ...takeCopy.request, body: body(zCopy) } });
  app.openapi({ ...takeCopy, hide: true }, async (c) => {
    const [{ s }, { to, location }] = [c.req.valid("param"), c.req.valid("query")];
    const side = unwrap(await coordinator(c, s, location).takeCopy(s, c.req.raw.body, to));
    await registry(c).add(s);
    return c.json(side, 200);
  });

  app.openapi(noteBackup, async (c) => {
    unwrap(await coordinator(c, c.req.valid("param").s).noteBackup(c.var.caller));
    return c.json({}, 200);
  });

  app.openapi(showSide, async (c) => {
    const object = coordinator(c, c.req.valid("param").s, c.req.valid("query").location);
    return c.json(unwrap(await object.side(c.var.caller, null)), 200);
  });

  app.openapi(tellSide, async (c) =>
    c.json(unwrap(await coordinator(c, c.req.valid("param").s).side(c.var.caller, c.req.valid("json"))), 200),
  );
}
