/** Settings of a dataservice that lives: read and changed over the HTTP API. */
import { evictDurableObject } from "cloudflare:test";
import { describe, expect } from "vitest";
import { zCreated, zSettingsInForce, type SettingsInForce, type TokenCreated } from "#shared/protocol/api.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { it } from "./fixtures.ts";
import {
  ask,
  CREATE,
  createService,
  eventsOf,
  foundedService,
  refusedWith,
  round,
  roundsUntil,
  stored,
  stub,
} from "./service.ts";

const SETTINGS = "/v1/dataservices/alpha/settings";

async function settings(response: Promise<Response>): Promise<SettingsInForce> {
  const answer = await response;
  expect(answer.status).toBe(200);
  return zSettingsInForce.parse(await answer.json());
}

function change(body: unknown, token?: string): Promise<Response> {
  return ask(SETTINGS, { method: "PATCH", body, ...(token === undefined ? {} : { token }) });
}

async function tokenOf(kind: "operator" | "viewer"): Promise<string> {
  return (await (await ask("/v1/dataservices/alpha/tokens", { body: { kind } })).json<TokenCreated>()).token;
}

describe("settings", () => {
  it("of a new dataservice are the defaults, with auto_rejoin off, except for those given at its creation", async () => {
    await createService();
    expect(await settings(ask(SETTINGS))).toEqual({ ...DEFAULT_SETTINGS, autoRejoin: false });
    const beta = { ...CREATE, name: "beta", autoRejoin: true, settings: { budget: 5 } };
    expect((await ask("/v1/dataservices", { body: beta })).status).toBe(201);
    const ofBeta = await settings(ask("/v1/dataservices/beta/settings"));
    expect(ofBeta).toEqual({ ...DEFAULT_SETTINGS, budget: 5, autoRejoin: true });
  });

  it("can be changed by an operator at run time, persist, and are logged with the operator's name", async () => {
    await foundedService();
    const operator = await tokenOf("operator");
    const before = await (await ask("/v1/dataservices/alpha/operations")).json<{ operations: unknown[] }>();
    const changed = await settings(
      change({ autoRejoin: true, stallMs: 20_000, budget: DEFAULT_SETTINGS.budget }, operator),
    );
    expect(changed).toEqual({ ...DEFAULT_SETTINGS, autoRejoin: true, stallMs: 20_000 });
    await evictDurableObject(stub());
    expect(await settings(ask(SETTINGS))).toEqual(changed);
    const told = await eventsOf("setting-changed");
    expect(told.map(({ data }) => data)).toEqual([
      { setting: "autoRejoin", from: false, to: true, by: expect.stringMatching(/^operator:/) as string },
      { setting: "stallMs", from: 10_000, to: 20_000, by: expect.stringMatching(/^operator:/) as string },
    ]);
    // Released consoles know a closed list of operations.
    expect(await (await ask("/v1/dataservices/alpha/operations")).json()).toEqual(before);
  });

  it("are changed even if a host has long been silent, and the response names that host as not having confirmed the change", async () => {
    const service = await foundedService();
    const withoutOne = { silent: ["db3"], apartMs: 500 };
    for (let count = 0; count < 15; count += 1) await round(service, withoutOne);
    let answer: Response | undefined;
    void change({ stallMs: 20_000 }).then((given) => (answer = given));
    await roundsUntil(service, () => answer !== undefined, withoutOne);
    expect(answer?.headers.get("Interrex-Unconfirmed")).toBe("db3");
  });

  it(
    "can be changed with the header `Prefer: wait`, which makes the response wait longer for the hosts to confirm",
    { timeout: 60_000 },
    async () => {
      const service = await foundedService();
      let answer: Response | undefined;
      const request = { method: "PATCH", body: TIMINGS.economy, headers: { Prefer: "wait=30" } };
      void ask(SETTINGS, request).then((given) => (answer = given));
      // Without the header, the response would come after 4.5 s.
      await new Promise((resolve) => setTimeout(resolve, 5_000));
      await roundsUntil(service, () => answer !== undefined);
      expect([answer?.status, answer?.headers.get("Interrex-Unconfirmed")]).toEqual([200, null]);
    },
  );

  it("are changed once if a request is repeated with the same Idempotency-Key, and each response names the hosts that have not confirmed", async () => {
    const service = await foundedService();
    const withoutOne = { silent: ["db3"], apartMs: 500 };
    for (let count = 0; count < 15; count += 1) await round(service, withoutOne);
    const unconfirmed = async (polls: Parameters<typeof roundsUntil>[2]) => {
      let answer: Response | undefined;
      const request = { method: "PATCH", body: { stallMs: 20_000 }, headers: { "Idempotency-Key": "once" } };
      void ask(SETTINGS, request).then((given) => (answer = given));
      await roundsUntil(service, () => answer !== undefined, polls);
      expect(await answer?.json()).toMatchObject({ stallMs: 20_000 });
      return answer?.headers.get("Interrex-Unconfirmed");
    };
    expect(await unconfirmed(withoutOne)).toBe("db3");
    expect(await unconfirmed(withoutOne)).toBe("db3");
    await evictDurableObject(stub());
    expect(await unconfirmed(withoutOne)).toContain("db3");
    await round(service);
    await round(service);
    expect(await unconfirmed({})).toBeNull();
    expect(await eventsOf("setting-changed")).toHaveLength(1);
  });

  it("with an invalid value are refused with an error that names field, value and remedy, and no setting changes", async () => {
    await createService();
    const before = await stored();
    expect(await refusedWith(await change({ budget: 0 }), "invalid-settings")).toBe(
      "budget: 0 is invalid: use at least 1",
    );
    expect(await refusedWith(await change({ ttlMs: 2_000 }), "invalid-settings")).toMatch(/^ttlMs: 2000 is invalid/);
    // The setting that is changed may be fine by itself.
    expect(await refusedWith(await change({ pollMs: 8_000 }), "invalid-settings")).toMatch(
      /^pollMs: this conflicts with ttlMs, which is 12000. For ttlMs use more than 13500/,
    );
    expect(await refusedWith(await change({ pollMs: 7_200, ttlMs: 20_000 }), "invalid-settings")).toContain("silentMs");
    expect(await refusedWith(await change({ frobnicate: 1 }), "invalid-request")).toContain("frobnicate");
    expect(await refusedWith(await change({ autoRejoin: "yes" }), "invalid-request")).toContain('autoRejoin: "yes"');
    expect(await stored()).toEqual(before);
  });

  // Spec: SETTING-1
  it("that depend on each other are changed together", async () => {
    await foundedService();
    const slow = { ttlMs: 20_000, pollMs: 6_000, suspicionMs: 7_000, silentMs: 14_000 };
    expect(await settings(change(slow))).toMatchObject(slow);
    await refusedWith(await change({ ttlMs: 5_000 }), "invalid-settings");
  });

  // Spec: SETTING-1
  it("that contradict each other are accepted when a dataservice is created, and the response warns how to fix them", async () => {
    const body = { ...CREATE, name: "beta", settings: { silentMs: 1_500 } };
    const answer = await ask("/v1/dataservices", { body });
    expect(answer.status).toBe(201);
    expect(zCreated.parse(await answer.json()).warnings).toEqual([
      {
        code: "settings-conflict",
        detail: "settings.silentMs: 1500 contradicts other settings",
        remedy: "use at least 3000: two polls and their timeouts must fit, or members fail between two polls",
      },
    ]);
    const plain = await ask("/v1/dataservices", { body: { ...CREATE, name: "gamma" } });
    expect(zCreated.parse(await plain.json())).not.toHaveProperty("warnings");
  });

  it("can be read but not changed by a viewer, and those of an unknown dataservice are refused", async () => {
    await createService();
    const viewer = await tokenOf("viewer");
    expect((await settings(ask(SETTINGS, { token: viewer }))).budget).toBe(DEFAULT_SETTINGS.budget);
    await refusedWith(await change({ budget: 9 }, viewer), "forbidden");
    await refusedWith(await ask("/v1/dataservices/gamma/settings"), "unknown-dataservice");
  });
});

describe("a refusal", () => {
  it("does not repeat a webhook's secret", async () => {
    await createService();
    const body = { url: "https://example.com", secret: "hush-hush" };
    const detail = await refusedWith(await ask("/v1/dataservices/alpha/webhooks", { body }), "invalid-request");
    expect(detail).toMatch(/^secret: what was given is not accepted: must be whsec_/);
  });
});
