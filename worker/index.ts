/**
 * The Worker: the HTTP API in front of the Durable Objects, of which there is one for each dataservice.
 *
 * The Worker rejects whatever it can without an object: forged tokens, and requests that are too large or do not match
 * the schema. So only callers with a token reach an object, and an object stores nothing before its dataservice is
 * created.
 */
import { OpenAPIHono } from "@hono/zod-openapi";
import { bodyLimit } from "hono/body-limit";
import { methodNotAllowed } from "hono/method-not-allowed";
import { MAX_COPY_BYTES } from "#shared/protocol/copies.ts";
import { authenticate } from "./http/authenticate.ts";
import { servePages } from "./http/pages.ts";
import type { App, Env } from "./http/env.ts";
import { collectGarbage } from "./http/garbage.ts";
import { refuseInput, redactAndTruncate } from "./http/invalid-input.ts";
import { limitBodyDepth } from "./http/nesting.ts";
import { errorToResponse, problemResponse, HttpProblem } from "./http/problems.ts";
import { serveCertificates } from "./http/routes/certificates.ts";
import { serveCommands } from "./http/routes/commands.ts";
import { serveConfig } from "./http/routes/config.ts";
import { serveCopies } from "./http/routes/copies.ts";
import { serveDataservices } from "./http/routes/dataservices.ts";
import { serveEventStream, serveHistory } from "./http/routes/history.ts";
import { serveHealth, serveMetrics } from "./http/routes/metrics.ts";
import { servePoll } from "./http/routes/poll.ts";
import { serveProduction } from "./http/routes/production.ts";
import { serveReadiness } from "./http/routes/readiness.ts";
import { serveSettings } from "./http/routes/settings.ts";
import { serveHosts } from "./http/routes/hosts.ts";
import { serveTokens } from "./http/routes/tokens.ts";
import { serveWebhooks } from "./http/routes/webhooks.ts";
import { serveBackups } from "./http/routes/backups.ts";
import { serveDifferences } from "./http/routes/differences.ts";
import { serveRotation } from "./http/routes/rotation.ts";
import { serveIncidents } from "./http/routes/incidents.ts";

export { Coordinator } from "./object/coordinator.ts";
export { Registry } from "./object/registry.ts";

const BODY_LIMIT_BYTES = 262_144;

/**
 * Whether this is the route that uploads a copy of a dataservice's storage. Its body is streamed to the Durable Object
 * without being read here.
 */
const isCopyPath = (path: string): boolean => /^\/v1\/copies\/[^/]+$/.test(path);

const app = new OpenAPIHono<App>({ defaultHook: (result, c) => refuseInput(result, c) });

app.use(collectGarbage);
app.use(
  methodNotAllowed({
    app,
    onMethodNotAllowed: (c, methods) => {
      const allowed = methods.join(", ");
      c.header("Allow", allowed);
      return problemResponse(
        c,
        "method-not-allowed",
        `${c.req.method} is not allowed at ${c.req.path}: use ${allowed}`,
      );
    },
  }),
);
// The caller is authenticated before any of the body is read.
app.use("/v1/*", authenticate);
app.use(
  "/v1/*",
  (c, next) => {
    const maxSize = isCopyPath(c.req.path) ? MAX_COPY_BYTES : BODY_LIMIT_BYTES;
    const onError = (): never => {
      throw new HttpProblem("payload-too-large", `the body is larger than ${maxSize} bytes: send less`);
    };
    return bodyLimit({ maxSize, onError })(c, next);
  },
  (c, next) => (isCopyPath(c.req.path) ? next() : limitBodyDepth(c, next)),
);

// `/docs` and `/openapi.json` list the routes in this order.
serveDataservices(app);
servePoll(app);
serveCommands(app);
serveReadiness(app);
serveDifferences(app);
serveProduction(app);
serveIncidents(app);
serveSettings(app);
serveConfig(app);
serveHistory(app);
serveEventStream(app);
serveHosts(app);
serveCertificates(app);
serveBackups(app);
serveTokens(app);
serveRotation(app);
serveWebhooks(app);
serveCopies(app);
serveHealth(app);
serveMetrics(app);

app.openAPIRegistry.registerComponent("securitySchemes", "token", { type: "http", scheme: "bearer" });

servePages(app);

app.notFound((c) =>
  problemResponse(
    c,
    "not-found",
    `${c.req.method} ${redactAndTruncate(c.req.path)} is not a route of this API: /docs lists them`,
  ),
);
app.onError(errorToResponse);

export default app satisfies ExportedHandler<Env>;
