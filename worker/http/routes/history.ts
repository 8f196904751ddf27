/** The routes for a dataservice's history: its operations, events and samples. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import { zEvents, zOperation, zOperations, zSamples } from "#shared/protocol/api.ts";
import { toEventLine } from "../../object/events.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { json, errorResponses, SECURITY, zNumber, zPage, zPath } from "./common.ts";

/** Proxies time out on requests that take much longer than this. */
const MAX_WAIT_MS = 30_000;

const listOperations = createRoute({
  operationId: "listOperations",
  method: "get",
  path: "/v1/dataservices/{s}/operations",
  summary: "The newest operations, newest first",
  security: SECURITY,
  request: { params: zPath, query: zPage(100) },
  responses: { 200: json(zOperations, "Operations"), ...errorResponses },
});

const showOperation = createRoute({
  operationId: "showOperation",
  method: "get",
  path: "/v1/dataservices/{s}/operations/{op}",
  summary: "One operation with its transcript",
  security: SECURITY,
  request: {
    params: zPath.extend({ op: zNumber }),
    query: z.object({
      waitMs: z.coerce
        .number()
        .int()
        .min(0)
        .max(MAX_WAIT_MS)
        .optional()
        .describe("answer when the operation has ended, or after so many milliseconds"),
    }),
  },
  responses: { 200: json(zOperation, "The operation"), ...errorResponses },
});

const listEvents = createRoute({
  operationId: "listEvents",
  method: "get",
  path: "/v1/dataservices/{s}/events",
  summary: "What happened, oldest first",
  security: SECURITY,
  request: {
    params: zPath,
    query: zPage(1_000).extend({
      after: z.coerce
        .number()
        .int()
        .min(0)
        .max(Number.MAX_SAFE_INTEGER)
        .default(0)
        .describe("only events with a greater id; the same as `cursor`"),
    }),
  },
  responses: { 200: json(zEvents, "Events, and the newest id there is"), ...errorResponses },
});

const listSamples = createRoute({
  operationId: "listSamples",
  method: "get",
  path: "/v1/dataservices/{s}/samples",
  summary: "Lag and growth of the log in the last hour or week",
  description:
    "Measured every 10 seconds while agents poll. The week has the worst lag of every 5 minutes. A restart loses at most the last minute of the hour.",
  security: SECURITY,
  request: {
    params: zPath,
    query: z.object({ range: z.enum(["hour", "week"]).default("hour").describe("how far back") }),
  },
  responses: { 200: json(zSamples, "Oldest first"), ...errorResponses },
});

export function serveHistory(app: OpenAPIHono<App>): void {
  app.openapi(listOperations, async (c) => {
    const { s } = c.req.valid("param");
    const operations = unwrap(await coordinator(c, s).operations(c.var.caller, c.req.valid("query")));
    return c.json(operations, 200);
  });

  app.openapi(showOperation, async (c) => {
    const { s, op } = c.req.valid("param");
    const { waitMs } = c.req.valid("query");
    const [object, { caller }] = [coordinator(c, s), c.var];
    const result = await (waitMs ? object.awaitOperation(caller, op, waitMs) : object.operation(caller, op));
    return c.json(unwrap(result), 200);
  });

  app.openapi(listEvents, async (c) => {
    const { s } = c.req.valid("param");
    const { cursor, after, limit } = c.req.valid("query");
    const { events, last } = unwrap(await coordinator(c, s).events(c.var.caller, cursor ?? after, limit));
    const lastReturnedId = events.at(-1)?.id ?? last;
    return c.json({ events: events.map(toEventLine), last, next: lastReturnedId < last ? lastReturnedId : null }, 200);
  });

  app.openapi(listSamples, async (c) => {
    const { s } = c.req.valid("param");
    const samples = unwrap(await coordinator(c, s).samples(c.var.caller, c.req.valid("query").range));
    return c.json({ samples }, 200);
  });
}

const zEventId = z.coerce.number().int().min(0).max(Number.MAX_SAFE_INTEGER);

const streamEvents = createRoute({
  operationId: "streamEvents",
  method: "get",
  path: "/v1/dataservices/{s}/events/stream",
  summary: "Events as they happen",
  description:
    "Server-sent events: `id` is the event's number, and `data` the event as in the list. To continue after an interruption, send the last number in `Last-Event-ID`. The stream ends when nothing has happened for a minute, and when the token is revoked.",
  security: SECURITY,
  request: {
    params: zPath,
    query: z.object({
      after: zEventId.default(0).describe("only events with a greater id"),
      status: z
        .enum(["true", "false"])
        .optional()
        .describe(
          "after every 2 seconds without an event, send the dataservice's status as a message of the type `status`",
        ),
      accepts: z
        .enum(["true", "false"])
        .optional()
        .describe("in that status, also list the commands that would work now"),
    }),
    headers: z.object({ "last-event-id": zEventId.optional().describe("the same; it wins over `after`") }),
  },
  responses: {
    200: { description: "The events", content: { "text/event-stream": { schema: z.string() } } },
    ...errorResponses,
  },
});

export function serveEventStream(app: OpenAPIHono<App>): void {
  app.openapi(streamEvents, async (c) => {
    const { s } = c.req.valid("param");
    const after = c.req.valid("header")["last-event-id"] ?? c.req.valid("query").after;
    const { status, accepts } = c.req.valid("query");
    const withStatus = status === "true" ? { withAccepts: accepts === "true" } : undefined;
    const events = unwrap(await coordinator(c, s).eventStream(c.var.caller, after, withStatus));
    return c.body(events, 200, {
      "Content-Type": "text/event-stream",
      "Cache-Control": "no-store",
      "X-Accel-Buffering": "no",
    });
  });
}
