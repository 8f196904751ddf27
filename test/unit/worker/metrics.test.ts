/** `/metrics` of the coordinator: who may see what, and that the numbers are those of the dataservice. */
import { runInDurableObject } from "cloudflare:test";
import { describe, expect, inject } from "vitest";
import type { TokenCreated } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import {
  ADMIN,
  ask,
  CREATE,
  createService,
  foundedService,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  roundsUntil,
  stub,
} from "./service.ts";

/** The samples by name and labels, as Prometheus would print them. */
async function metrics(token = ADMIN, query = ""): Promise<Map<string, number>> {
  const response = await ask(`/metrics${query}`, { token });
  expect(response.status).toBe(200);
  expect(response.headers.get("Content-Type")).toBe("text/plain; version=0.0.4; charset=utf-8");
  const lines = (await response.text()).split("\n").filter((line) => line !== "" && !line.startsWith("#"));
  return new Map(
    lines.map((line) => {
      const at = line.lastIndexOf(" ");
      return [line.slice(0, at), Number(line.slice(at + 1).replace("+Inf", "Infinity"))];
    }),
  );
}

async function createToken(kind: "viewer" | "operator"): Promise<string> {
  const response = await ask("/v1/dataservices/alpha/tokens", { body: { kind } });
  return (await response.json<TokenCreated>()).token;
}

describe("the metrics of a dataservice", () => {
  it("say which member is the primary, since when, and how far the replicas are behind", async () => {
    const beganS = Date.now() / 1_000;
    await foundedService();
    const seen = await metrics();
    expect(seen.get('interrex_dataservice_up{dataservice="alpha"}')).toBe(1);
    expect(seen.get('interrex_primary{dataservice="alpha",member="db1"}')).toBe(1);
    expect(seen.get('interrex_primary{dataservice="alpha",member="db2"}')).toBe(0);
    expect(seen.get('interrex_policy{dataservice="alpha",policy="automatic"}')).toBe(1);
    expect(seen.get('interrex_member_state{dataservice="alpha",member="db3",state="online"}')).toBe(1);
    expect(seen.get('interrex_member_lag_bytes{dataservice="alpha",member="db2"}')).toBe(0);
    expect(seen.has('interrex_member_lag_bytes{dataservice="alpha",member="db1"}')).toBe(false);
    const leaseS = seen.get('interrex_lease_remaining_seconds{dataservice="alpha"}') ?? 0;
    expect(leaseS).toBeGreaterThan(0);
    expect(leaseS).toBeLessThanOrEqual(12);
    const heardS = seen.get('interrex_agent_last_poll_timestamp_seconds{dataservice="alpha",host="db1"}') ?? 0;
    expect(heardS).toSatisfy((at: number) => at > beganS - 1 && at < Date.now() / 1_000 + 1);
  });

  it("count a failover with its steps, and pending webhook deliveries", async ({ service }) => {
    const receiver = inject("receiverUrl");
    await fetch(`${receiver}/box/metrics`, { method: "PUT", body: "[500]" });
    await ask("/v1/dataservices/alpha/webhooks", { body: { url: `${receiver}/hook/metrics` } });
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    const seen = await metrics();
    expect(seen.get('interrex_failovers_total{dataservice="alpha",outcome="completed"}')).toBe(1);
    expect(seen.get('interrex_failover_duration_seconds_count{dataservice="alpha",step="promoting"}')).toBe(1);
    expect(seen.get('interrex_last_failover_duration_seconds{dataservice="alpha",step="promoting"}')).toBeGreaterThan(
      0,
    );
    expect(seen.get('interrex_member_state{dataservice="alpha",member="db1",state="shunned"}')).toBe(1);
    expect(seen.get('interrex_problem{dataservice="alpha",code="failed-over-to",member="db1"}')).toBe(1);
    expect(seen.get('interrex_webhook_deliveries{dataservice="alpha",state="pending"}')).toBeGreaterThan(0);
  });

  it("show agents as down when no host polls any more", async () => {
    await foundedService();
    pass(60_000);
    const seen = await metrics();
    expect(seen.get('interrex_member_agent_up{dataservice="alpha",member="db1"}')).toBe(0);
    expect(seen.get('interrex_lease_remaining_seconds{dataservice="alpha"}')).toBe(0);
  });
});

describe("a dataservice whose Durable Object hangs", () => {
  it("is reported as down, and the others are reported within the scrape timeout", async () => {
    await createService();
    await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
    let isHanging = false;
    const hanging = runInDurableObject(stub(), (_, state) =>
      state.blockConcurrencyWhile(async () => {
        isHanging = true;
        await scheduler.wait(6_000);
      }),
    );
    await expect.poll(() => isHanging, { timeout: 10_000 }).toBe(true);
    const text = await (await ask("/metrics", { headers: { "X-Prometheus-Scrape-Timeout-Seconds": "6" } })).text();
    await hanging;
    expect(text).toContain('interrex_dataservice_up{dataservice="alpha"} 0');
    expect(text).toContain('interrex_dataservice_up{dataservice="beta"} 1');
  });
});

describe("access to the metrics", () => {
  it("covers a token's own dataservice, and all dataservices for the admin token", async () => {
    await createService();
    await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
    const ups = async (...asked: Parameters<typeof metrics>) =>
      [...(await metrics(...asked)).keys()].filter((key) => key.startsWith("interrex_dataservice_up"));
    const [alpha, beta] = ["alpha", "beta"].map((name) => `interrex_dataservice_up{dataservice="${name}"}`);
    expect(await ups(ADMIN)).toEqual([alpha, beta]);
    expect(await ups(ADMIN, "?dataservice=beta")).toEqual([beta]);
    expect(await ups(await createToken("viewer"))).toEqual([alpha]);
    expect(await ups(await createToken("operator"), "?dataservice=alpha")).toEqual([alpha]);
  });

  it("is refused without a token, with an agent's token, and for another dataservice", async ({ unfounded }) => {
    await refusedWith(await ask("/metrics", { token: null }), "unauthorized");
    await refusedWith(await ask("/metrics", { token: "rex_viewer_forged" }), "unauthorized");
    await refusedWith(await ask("/metrics", { token: unfounded.tokens["db1"] ?? "" }), "forbidden");
    const viewer = await createToken("viewer");
    expect(await refusedWith(await ask("/metrics?dataservice=beta", { token: viewer }), "forbidden")).toContain(
      "alpha",
    );
    await refusedWith(await ask("/metrics?dataservice=beta"), "unknown-dataservice");
  });
});
