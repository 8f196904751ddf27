import { abortAllDurableObjects, evictDurableObject, runDurableObjectAlarm, runInDurableObject } from "cloudflare:test";
import { describe, expect, vi } from "vitest";
import { reset } from "cloudflare:test";
import { env } from "cloudflare:workers";
import { zCreate, type Created } from "#shared/protocol/api.ts";
import { Coordinator } from "../../../worker/object/coordinator.ts";
import { it } from "./fixtures.ts";
import {
  ask,
  CREATE,
  eventsOf,
  foundedService,
  isWhole,
  killPrimary,
  operations,
  pass,
  refusedWith,
  round,
  roundsUntil,
  send,
  status,
  stored,
  stub,
  type Service,
} from "./service.ts";

/** The two ways in which an incarnation ends: in good order, and in the middle of things. */
const ENDINGS = {
  eviction: () => evictDurableObject(stub()),
  abort: () => abortAllDurableObjects(),
};

/** What every round of a test must show: one writer at most, and epochs that only grow. */
function watcher(service: Service) {
  let highest = 0;
  return () => {
    const open = Object.values(service.members).filter((member) => member.isOpen());
    expect(open.length).toBeLessThanOrEqual(1);
    const epoch = Math.max(...Object.values(service.members).map((member) => member.poll.epochSeen));
    expect(epoch).toBeGreaterThanOrEqual(highest);
    highest = epoch;
  };
}

describe.each(Object.entries(ENDINGS))("%s of the Durable Object", (_, end) => {
  it("after every round of polls does not stop a new dataservice from getting its first primary", async ({
    unfounded: service,
  }) => {
    const watch = watcher(service);
    await roundsUntil(service, () => isWhole(1), {
      between: async () => {
        watch();
        await end();
      },
    });
    const after = await status();
    expect(after).toMatchObject({ founded: true, epoch: 1, primary: "db1" });
    expect(after.coordinator.generation).toBeGreaterThan(2);
    expect(service.members.db1.obeyed.filter(({ kind }) => kind === "adopt" || kind === "promote")).toHaveLength(1);
  });

  // Spec: ID-8
  it("after every round of polls does not stop a failover from completing", async ({ service }) => {
    killPrimary(service);
    const watch = watcher(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]), {
      between: async () => {
        watch();
        await end();
      },
    });
    expect(await status()).toMatchObject({ epoch: 2, primary: "db2" });
    const [failover] = await operations();
    expect(failover).toMatchObject({ kind: "failover", state: "succeeded" });
  });

  // Spec: PROOF-5
  it("in the middle of a failover, at whichever round of polls, still leads to exactly one new epoch and one new primary", async () => {
    for (const at of [0, 1, 2, 3]) {
      const service = await foundedService();
      killPrimary(service);
      await roundsUntil(service, () => isWhole(2, ["db1"]), {
        between: async (count) => {
          if (count === at) await end();
        },
      });
      const { reigns } = await stored();
      expect(reigns).toHaveLength(2);
      expect(await status()).toMatchObject({ epoch: 2, primary: "db2" });
      await reset();
    }
  });
});

// Spec: LEASE-5
it("after a restart, the coordinator waits a whole lease again before it replaces a silent primary", async ({
  service,
}) => {
  const elsewhere = { silent: ["db1"], apartMs: 500 };
  for (let count = 0; count < 6; count += 1) await round(service, elsewhere);
  await evictDurableObject(stub());
  const waitMs = 5_000 + 1_500 + 500;
  const restartedMs = Date.now();
  await roundsUntil(service, async () => (await status()).epoch === 2, elsewhere);
  expect(Date.now() - restartedMs).toBeGreaterThanOrEqual(waitMs);
  expect(await status()).toMatchObject({ primary: null, epoch: 2 });
});

// Spec: LEASE-7
it("the primary keeps its lease and its epoch across an eviction of the Durable Object", async ({ service }) => {
  await evictDurableObject(stub());
  for (let count = 0; count < 10; count += 1) {
    await round(service, { apartMs: 400 });
    expect(service.members.db1.leaseLeftMs()).toBeGreaterThan(0);
  }
  expect(await status()).toMatchObject({ epoch: 1, primary: "db1" });
});

// Spec: ID-8
it("an instance of the Durable Object that a newer one has replaced answers 503, and writes nothing", async ({
  service,
}) => {
  await runInDurableObject(stub(), (_, { storage }) => {
    storage.sql.exec("UPDATE meta SET generation = generation + 1");
  });
  const before = await stored();
  pass(2_000);
  const response = await service.members.db1.speak(send);
  expect(response.status).toBe(503);
  expect(await response.json()).toMatchObject({ code: "coordinator-unavailable", retryable: true });
  expect(await stored()).toEqual(before);
});

// Spec: ID-8
it("an instance of the Durable Object from before a dataservice was deleted and created again cannot write to the new dataservice", async () => {
  await foundedService();
  await runInDurableObject(stub(), async (_, state) => {
    const storedMembers = () => {
      const { body } = state.storage.sql.exec<{ body: string }>("SELECT body FROM state").one();
      return Object.keys((JSON.parse(body) as { members: Record<string, unknown> }).members);
    };
    const late = new Coordinator(state, env);
    const owner = new Coordinator(state, env);
    expect(await owner.remove({ kind: "admin" }, true)).toMatchObject({ ok: true });
    const create = zCreate.parse({ name: "alpha", members: [{ name: "db7" }, { name: "db8" }], primary: "db7" });
    expect(owner.create(create)).toMatchObject({ ok: true });
    // Every number of a generation that the late one may have comes by.
    for (let generation = 1; generation <= 4; generation += 1) {
      const answer = late.command({ kind: "admin" }, { command: "set-policy", policy: "maintenance" });
      expect(answer).toMatchObject({ ok: false, code: "coordinator-unavailable" });
      expect(storedMembers()).toEqual(["db7", "db8"]);
      const next = new Coordinator(state, env).status({ kind: "admin" });
      expect(next).toMatchObject({ value: { coordinator: { generation: generation + 1 } } });
    }
  });
});

// Spec: ID-11
it("the coordinator answers 500 and keeps its last state when a step breaks an invariant", async ({ service }) => {
  await runInDurableObject(stub(), (_, { storage }) => {
    // No event can lead here: the newest reign is missing.
    storage.sql.exec("DELETE FROM reigns");
  });
  await evictDurableObject(stub());
  const error = vi.spyOn(console, "error").mockImplementation(() => {});
  const before = await stored();
  const response = await service.members.db2.speak(send);
  expect(response.status).toBe(500);
  expect(await response.json()).toMatchObject({ code: "internal" });
  expect(error.mock.calls.join()).toContain('"event":"poll"');
  expect(error.mock.calls.join()).not.toContain(service.members.db2.token);
  const after = await stored();
  expect({ ...after, meta: null, events: null }).toEqual({ ...before, meta: null, events: null });
  error.mockRestore();
});

// Spec: POLL-7
it("the Durable Object sets its alarm again if the alarm was lost during an operation", async ({ service }) => {
  killPrimary(service);
  await service.members.db1.speak(send);
  await runInDurableObject(stub(), (_, { storage }) => storage.deleteAlarm());
  pass(180_000);
  await evictDurableObject(stub());
  await service.members.db2.speak(send);
  expect(await runInDurableObject(stub(), (_, { storage }) => storage.getAlarm())).toBeGreaterThan(Date.now());
});

// Spec: STATE-3
it("when no host polls any more, a request for the status still shows the silent replicas as failed", async () => {
  await foundedService();
  pass(20_000);
  const { datasources } = await status();
  const replicas = datasources.filter(({ role }) => role === "replica");
  expect(replicas.map(({ state, reason }) => ({ state, reason }))).toEqual([
    { state: "failed", reason: { kind: "manager-stopped" } },
    { state: "failed", reason: { kind: "manager-stopped" } },
  ]);
});

it("the Durable Object sets its next alarm even if handling the current one throws", async () => {
  await foundedService();
  await runInDurableObject(stub(), (_, { storage }) => {
    storage.sql.exec("DELETE FROM reigns");
  });
  await evictDurableObject(stub());
  const error = vi.spyOn(console, "error").mockImplementation(() => {});
  expect(await runDurableObjectAlarm(stub())).toBe(true);
  error.mockRestore();
  expect(await runInDurableObject(stub(), (_, { storage }) => storage.getAlarm())).not.toBeNull();
});

// Spec: ID-9
it("the coordinator does not believe a member that claims a newer coordinator state without a valid signature", async ({
  service,
}) => {
  const { db2 } = service.members;
  db2.poll = { ...db2.poll, version: 999_999, mac: "f".repeat(64) };
  await db2.speak(send);
  const { events } = await (
    await ask("/v1/dataservices/alpha/events?limit=1000")
  ).json<{ events: { kind: string }[] }>();
  expect(events.map(({ kind }) => kind)).not.toContain("coordinator-behind-members");
});

// Spec: ID-9
it("the coordinator recognises that its storage was restored to an earlier state", async ({ service }) => {
  const past = await stored();
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  await runInDurableObject(stub(), (_, { storage }) => {
    const [state] = past["state"] as { body: string }[];
    const [lease] = past["lease"] as { body: string }[];
    storage.sql.exec("UPDATE state SET body = ?", state?.body ?? "");
    storage.sql.exec("UPDATE lease SET body = ?", lease?.body ?? "");
    storage.sql.exec("DELETE FROM reigns WHERE epoch > 1");
  });
  await evictDurableObject(stub());
  for (const member of Object.values(service.members)) member.obeyed = [];
  // db1 is not back yet: nothing is decided, and db2's lease continues all the same.
  for (let count = 0; count < 20; count += 1) await round(service, { silent: ["db1"], apartMs: 400 });
  expect(service.members.db2.leaseLeftMs()).toBeGreaterThan(0);
  expect(await status()).toMatchObject({ epoch: 2, primary: "db2", coordinator: { state: "restoring" } });
  expect(Object.values(service.members).flatMap((member) => member.obeyed)).toEqual([]);
  expect(
    await refusedWith(
      await ask("/v1/dataservices/alpha/policy", { method: "PUT", body: { policy: "manual" } }),
      "coordinator-restoring",
    ),
  ).toContain("report");
  for (let count = 0; count < 3; count += 1) await round(service);
  expect(await status()).toMatchObject({ epoch: 2, policy: "manual", coordinator: { state: "restored" } });
  const [restated] = await eventsOf("coordinator-restated");
  expect(restated?.data).toMatchObject({ epoch: 2, primary: "db2", waived: [] });
  expect((await stored())["reigns"]).toHaveLength(2);
  await ask("/v1/dataservices/alpha/policy", { method: "PUT", body: { policy: "automatic" } });
  expect((await status()).coordinator.state).toBe("online");
  killPrimary(service);
  await roundsUntil(service, () => isWhole(3, ["db1", "db2"]));
});

// Spec: ID-12
it("a coordinator that lost its storage takes over the running members once the dataservice is created again with `restored`", async ({
  service,
}) => {
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  await runInDurableObject(stub(), (_, { storage }) => storage.deleteAll());
  await abortAllDurableObjects();
  const created = await ask("/v1/dataservices", { body: { ...CREATE, restored: true } });
  const { tokens } = await created.json<Created>();
  for (const member of Object.values(service.members)) {
    Object.assign(member, { token: tokens.find(({ host }) => host === member.name)?.token });
  }
  for (let count = 0; count < 4; count += 1) await round(service, { apartMs: 100 });
  expect(service.members.db2.leaseLeftMs()).toBeGreaterThan(0);
  expect(await status()).toMatchObject({
    founded: true,
    epoch: 2,
    policy: "manual",
    coordinator: { state: "restored" },
  });
});
