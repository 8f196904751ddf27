/** Serves what is built ahead of time: the status page at `/`, and the descriptions of the API. */
import type { OpenAPIHono } from "@hono/zod-openapi";
import { DOCS, OPENAPI } from "#api-pages";
import { PAGE, POLICY } from "#status-page";
import type { App } from "./env.ts";

const HEADERS = {
  "Content-Security-Policy": POLICY,
  "Cache-Control": "no-cache",
  "Cross-Origin-Opener-Policy": "same-origin",
  "Referrer-Policy": "no-referrer",
  "X-Content-Type-Options": "nosniff",
};

export function servePages(app: OpenAPIHono<App>): void {
  app.get("/openapi.json", (c) => c.body(OPENAPI, 200, { "Content-Type": "application/json" }));
  app.get("/docs", (c) => c.html(DOCS));
  app.get("/", (c) => c.html(PAGE, 200, HEADERS));
}
