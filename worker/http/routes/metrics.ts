/** `/metrics` for Prometheus, and `/healthz`. */
import { findSecretProblem } from "#shared/domain/secret-text.ts";
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import type { Context } from "hono";
import { PROMETHEUS_TYPE, renderMetrics } from "#shared/protocol/prometheus.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import type { RpcResult } from "../../rpc-result.ts";
import { authenticateAnyScope } from "../authenticate.ts";
import type { App } from "../env.ts";
import { type MeasuredDataservice, METRICS } from "../metrics.ts";
import { coordinator, registry } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { errorResponses, SECURITY, json } from "./common.ts";
import { zName } from "#shared/domain/wire/common.ts";

/** Prometheus' default scrape timeout. Prometheus sends the actual value in a request header. */
const SCRAPE_TIMEOUT_S = 10;

const showMetrics = createRoute({
  operationId: "showMetrics",
  method: "get",
  path: "/metrics",
  summary: "Metrics for Prometheus",
  description: "Of the token's dataservice; with the monitor's or the administrator's token of all, or of one.",
  security: SECURITY,
  request: { query: z.object({ dataservice: zName.optional().describe("of this dataservice alone") }) },
  responses: {
    200: { description: "Prometheus' text format", content: { "text/plain": { schema: z.string() } } },
    ...errorResponses,
  },
});

export function serveMetrics(app: OpenAPIHono<App>): void {
  app.use("/metrics", authenticateAnyScope);
  app.openapi(showMetrics, async (c) => {
    const { dataservice } = c.req.valid("query");
    const measured = await measure(c, dataservice);
    return c.text(renderMetrics(METRICS, measured), 200, { "Content-Type": PROMETHEUS_TYPE });
  });
}

async function measure(c: Context<App>, requested: string | undefined): Promise<MeasuredDataservice[]> {
  const { caller } = c.var;
  const only = caller.kind === "token" ? caller.token.dataservice : requested;
  if (requested !== undefined && only !== requested) {
    throw new HttpProblem("forbidden", `dataservice: this token belongs to '${only}', not to '${requested}'`);
  }
  if (only !== undefined) {
    const result = await coordinator(c, only).measure(caller);
    return isServedElsewhere(result) ? [] : [{ dataservice: only, measured: unwrap(result) }];
  }
  const { dataservices } = await registry(c).list();
  // The objects get half of the scrape timeout, so that the response arrives in time even if one of them hangs.
  const timeoutMs = (1_000 * (Number(c.req.header("X-Prometheus-Scrape-Timeout-Seconds")) || SCRAPE_TIMEOUT_S)) / 2;
  const all = dataservices.map(async ({ name }): Promise<MeasuredDataservice[]> => {
    try {
      const result = await withTimeout<RpcResult<MeasuredDataservice["measured"]>>(
        coordinator(c, name).measure(caller),
        timeoutMs,
      );
      // A name can be listed without a dataservice, if its creation or deletion was interrupted.
      if (!result.ok && result.code === "unknown-dataservice") return [];
      if (isServedElsewhere(result)) return [];
      return [{ dataservice: name, measured: result.ok ? result.value : null }];
    } catch (error) {
      // One failing object must not hide the metrics of the other dataservices.
      console.error(JSON.stringify({ message: "no metrics", dataservice: name, error: String(error) }));
      return [{ dataservice: name, measured: null }];
    }
  });
  return (await Promise.all(all)).flat();
}

function withTimeout<T>(work: Promise<T>, timeoutMs: number): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs);
    void work.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/**
 * Whether the refusal points to another coordinator. Prometheus scrapes both the active coordinator and its standby,
 * and only the active one reports the dataservice.
 */
function isServedElsewhere(result: RpcResult<unknown>): boolean {
  return !result.ok && result.coordinator !== undefined;
}

const showHealth = createRoute({
  operationId: "showHealth",
  method: "get",
  path: "/healthz",
  summary: "Whether this coordinator answers",
  responses: {
    200: json(z.strictObject({ status: z.literal("ok"), protocol: z.int() }), "It does"),
    ...errorResponses,
  },
});

export function serveHealth(app: OpenAPIHono<App>): void {
  app.openapi(showHealth, (c) => {
    const problem = findSecretProblem(c.env);
    if (problem !== null) throw new HttpProblem("coordinator-unavailable", problem);
    return c.json({ status: "ok" as const, protocol: PROTOCOL_VERSION }, 200);
  });
}
