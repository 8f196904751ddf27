/** Requests that nobody would send, by whoever holds which token: answered in the documented shape, and without a trace when refused. */
import { env } from "cloudflare:workers";
import { afterEach, beforeEach, expect, vi } from "vitest";
import { ERRORS, type ProblemDetails } from "#shared/protocol/errors.ts";
import { mutated, runsOf } from "../../tools/fuzz/mutate.ts";
import { it } from "./fixtures.ts";
import { ADMIN, ask, CREATE, pass, stored } from "./service.ts";
import { fc } from "../../tools/fuzz/property.ts";

const RUNS = runsOf(120, (env as unknown as Record<string, string | undefined>)["FUZZ_RUNS"]);

const ALPHA = "/v1/dataservices/alpha";

// Some of these requests create webhooks, for addresses that nobody has chosen.
beforeEach(() => {
  vi.spyOn(globalThis, "fetch").mockRejectedValue(new Error("nothing is sent here"));
});
afterEach(() => vi.restoreAllMocks());

async function tokenOf(kind: "operator" | "viewer"): Promise<string> {
  const response = await ask(`${ALPHA}/tokens`, { body: { kind } });
  return (await response.json<{ token: string }>()).token;
}

/** What is asked of each place, and then made wrong. */
const BODIES: Record<string, unknown[]> = {
  "/v1/dataservices": [{ ...CREATE, name: "beta" }],
  [`${ALPHA}/commands`]: [
    { command: "failover", to: "db2" },
    { command: "switch", to: "db2" },
    { command: "recover" },
    { command: "set-policy", policy: "manual" },
    { command: "set-durability", durability: "sync", sync: { k: 1, onLoss: "block" } },
    { command: "datasource-fail", member: "db2" },
    { command: "datasource-shun", member: "db1", force: true },
    { command: "datasource-recover", member: "db3" },
    { command: "datasource-provision", member: "db3", from: "db2" },
    { command: "restart", onlyPending: true },
    { command: "cancel" },
  ],
  [`${ALPHA}/policy`]: [{ policy: "maintenance" }],
  [`${ALPHA}/durability`]: [{ durability: "sync", sync: { k: 1 } }],
  [`${ALPHA}/tokens`]: [
    { kind: "viewer", label: "x" },
    { kind: "agent", host: "db1" },
  ],
  [`${ALPHA}/webhooks`]: [{ url: "https://hooks.example/x" }],
};

const segment = fc.oneof(
  fc.constantFrom("v1", "dataservices", "alpha", "commands", "tokens", "webhooks", "events", "operations", "poll"),
  fc.constantFrom("", "..", "%2e%2e", "%00", "%", "constructor", "__proto__", "1", "-1", "1e9", "a".repeat(300)),
  fc.string({ maxLength: 12 }).map((text) => encodeURIComponent(text.toWellFormed())),
);
const anyPath = fc.array(segment, { maxLength: 6 }).map((segments) => `/${segments.join("/")}`);
const anyQuery = fc.constantFrom("", "?after=-1", "?after=1e99", "?limit=0", "?confirm=beta", "?force=maybe", "?%");

const almost = fc
  .constantFrom(...Object.entries(BODIES).flatMap(([path, bodies]) => bodies.map((body) => ({ path, body }))))
  .chain(({ path, body }) => fc.record({ path: fc.constant(path), body: mutated(body) }));

/** What is stored, but for the events that tell of a refusal. */
async function kept(): Promise<Record<string, unknown[]>> {
  const { events = [], ...rest } = await stored();
  return {
    ...rest,
    events: events.filter((row) => !/^\{"kind":"(?:forbidden|operator-refused)"/.test((row as { body: string }).body)),
  };
}

// Spec: TOKEN-3
it(
  "random API requests are answered in the documented shape, and change nothing when refused",
  { timeout: 600_000 },
  async ({ service: { tokens } }) => {
    const holders = [
      ADMIN,
      await tokenOf("operator"),
      await tokenOf("viewer"),
      tokens["db1"] ?? null,
      null,
      "rex_junk",
    ];
    const method = fc.constantFrom("GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS");
    const anyhow = fc.record({
      path: fc.tuple(anyPath, anyQuery).map((parts) => parts.join("")),
      body: fc.oneof(fc.constant(undefined), fc.jsonValue(), fc.string()),
    });
    await fc.assert(
      fc.property(
        fc.oneof(anyhow, almost),
        method,
        fc.constantFrom(...holders),
        fc.boolean(),
        async ({ path, body }, anyMethod, token, isProper) => {
          pass(10);
          const before = await kept();
          const proper = path.endsWith("/policy") || path.endsWith("/durability") ? "PUT" : "POST";
          const asked = isProper && body !== undefined ? proper : anyMethod;
          const hasBody = asked !== "GET" && asked !== "HEAD" && body !== undefined;
          const response = await ask(path, { method: asked, token, ...(hasBody ? { body } : {}) });
          const text = await response.text();
          expect([response.status, text]).toEqual([expect.toSatisfy((status: number) => status < 500), text]);
          if (response.status < 400) return;
          expect(await kept()).toEqual(before);
          if (asked === "HEAD") return;
          const { code, status } = JSON.parse(text) as ProblemDetails;
          expect([code, status]).toEqual([code, ERRORS[code].status]);
          expect(response.headers.get("Content-Type")).toBe("application/problem+json");
        },
      ),
      RUNS,
    );
  },
);
