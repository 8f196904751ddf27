/**
 * An agent that lies, with a valid token of its own: what it says binds its own host and nobody else's.
 * Spec: TOKEN-3
 */
import { describe, expect } from "vitest";
import type { Poll } from "#shared/domain/messages.ts";
import { it } from "./fixtures.ts";
import { position } from "./members.ts";
import {
  ADMIN,
  ask,
  CREATE,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  round,
  roundsUntil,
  send,
  status,
  stored,
  type Service,
} from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";

/** What db2 would say next, but for these lies. */
function lieOf(service: Service, lies: Partial<Poll>): Poll {
  const { db2 } = service.members;
  const poll = { ...db2.poll, seq: db2.poll.seq + 1, server: db2.server, ...lies };
  db2.poll = { ...db2.poll, seq: poll.seq };
  return poll;
}

const tokenOf = (service: Service): string => service.tokens["db2"] ?? "";

async function primary(): Promise<[string | null, number]> {
  const seen = await status();
  return [seen.primary, seen.epoch];
}

/** Everything that is stored but for events, which tell of refused tries. */
async function kept(): Promise<Record<string, unknown[]>> {
  const { events: _, ...rest } = await stored();
  return rest;
}

describe("an agent's token", () => {
  it("can do nothing but poll for its own host", async ({ service }) => {
    await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
    const before = await kept();
    const tries: [string, string, unknown][] = [
      ["GET", ALPHA, undefined],
      ["DELETE", `${ALPHA}?confirm=alpha&force=true`, undefined],
      ["GET", "/v1/dataservices", undefined],
      ["POST", "/v1/dataservices", { ...CREATE, name: "gamma" }],
      ["POST", `${ALPHA}/commands`, { command: "failover", force: true }],
      ["POST", `${ALPHA}/commands`, { command: "set-policy", policy: "maintenance" }],
      ["PUT", `${ALPHA}/policy`, { policy: "maintenance" }],
      ["PUT", `${ALPHA}/durability`, { durability: "async" }],
      ["GET", `${ALPHA}/operations`, undefined],
      ["GET", `${ALPHA}/events`, undefined],
      ["POST", `${ALPHA}/tokens`, { kind: "operator" }],
      ["GET", `${ALPHA}/tokens`, undefined],
      ["DELETE", `${ALPHA}/tokens/000000000000`, undefined],
      ["POST", `${ALPHA}/webhooks`, { url: "https://hooks.example/x" }],
      ["GET", `${ALPHA}/webhooks`, undefined],
      ["POST", "/v1/dataservices/beta/poll", { ...lieOf(service, {}), dataservice: "beta" }],
      ["POST", `${ALPHA}/poll`, lieOf(service, { host: "db1" })],
      ["POST", `${ALPHA}/poll`, lieOf(service, { host: "app1", server: null })],
    ];
    for (const [method, path, body] of tries) {
      const response = await ask(path, { method, token: tokenOf(service), ...(body === undefined ? {} : { body }) });
      expect([method, path, response.status]).toEqual([method, path, 403]);
    }
    expect(await kept()).toEqual(before);
  });
});

describe("a replica's agent that lies", () => {
  it("about releases, leases, results or log positions cannot depose the primary", async ({ service }) => {
    const results = ["1.db1.fence", "2.db1.fence", "9.db1.shut"].map((id) => ({
      id,
      op: 1,
      outcome: "done" as const,
      code: "",
      value: "writable",
      detail: "",
    }));
    const ahead = { ...service.members.db2.server, position: position("FFFF/0") };
    const promises = [{ holder: "db1", epoch: 1, remainingMs: 60_000 }];
    const lies = [
      { results },
      { promises },
      { server: ahead, leaseRemainingMs: 1e12, attempted: 0 },
      { released: 1, releaseCause: "server-died" as const },
    ];
    for (const lie of lies) {
      pass(20);
      expect((await send(lieOf(service, lie), tokenOf(service))).status).toBe(200);
      await round(service, { silent: ["db2"] });
      expect(await primary()).toEqual(["db1", 1]);
    }
    expect(service.members.db1.obeyed.map(({ kind }) => kind)).not.toContain("fence");
  });

  it("by claiming a later epoch without a valid coordinator signature cannot block a failover", async ({ service }) => {
    pass(20);
    const lie = lieOf(service, { version: 1_000_000, epochSeen: 99, opSeen: 99, mac: "f".repeat(64) });
    expect((await send(lie, tokenOf(service))).status).toBe(200);
    killPrimary(service);
    // Who takes back what it has said is two, and kept out.
    await roundsUntil(service, () => isWhole(2, ["db1", "db2"]));
  });

  it("about its clocks cannot expire a lease before the coordinator's own clock does", async ({ service }) => {
    for (let second = 0; second < 5; second += 1) {
      pass(1_000);
      const far = Date.now() + 1e9 * (second + 1);
      const clocks = { monoMs: far, bootMs: far, wallMs: far };
      await service.members.db3.speak(send);
      expect((await send(lieOf(service, { clocks }), tokenOf(service))).status).toBe(200);
      expect(await primary()).toEqual(["db1", 1]);
    }
  });

  it("by claiming to need over a minute to fence its server has its poll refused, since such a wait could block every failover", async ({
    service,
  }) => {
    const detail = await refusedWith(
      await send(lieOf(service, { fenceMs: 60_001 }), tokenOf(service)),
      "invalid-request",
    );
    expect(detail).toContain("fenceMs");
    expect((await send(lieOf(service, { fenceMs: 60_000 }), tokenOf(service))).status).toBe(200);
  });
});

describe("a replayed poll", () => {
  it("has no effect, and is refused after a newer poll or an agent restart", async ({ service }) => {
    const { db1 } = service.members;
    pass(100);
    await db1.speak(send);
    const heard = db1.poll;
    const before = await stored();
    await send(heard, db1.token);
    expect(await stored()).toEqual(before);
    await db1.speak(send);
    await refusedWith(await send(heard, db1.token), "stale-poll");
    db1.poll = { ...db1.poll, startCount: 2, seq: 0 };
    await db1.speak(send);
    await refusedWith(await send({ ...heard, seq: 1_000_000 }, db1.token), "second-agent");
  });

  it("is refused with another host's token", async ({ service }) => {
    const { db1, db3 } = service.members;
    const heard = { ...db1.poll, seq: db1.poll.seq + 1 };
    expect(await refusedWith(await send(heard, db3.token), "forbidden")).toContain("belongs to 'db3'");
    expect((await send(heard, `${ADMIN}x`)).status).toBe(401);
  });
});
