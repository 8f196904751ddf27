import { evictDurableObject, runInDurableObject } from "cloudflare:test";
import { env } from "cloudflare:workers";
import { describe, expect } from "vitest";
import { zDataservices, type Dataservices, type TokenCreated } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import {
  ADMIN,
  ask,
  CREATE,
  createService,
  eventsOf,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  roundsUntil,
  send,
  stub,
} from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";

async function listed(): Promise<Dataservices> {
  return zDataservices.parse(await (await ask("/v1/dataservices")).json());
}

function remove(query = "?confirm=alpha", token?: string): Promise<Response> {
  return ask(`${ALPHA}${query}`, { method: "DELETE", ...(token === undefined ? {} : { token }) });
}

describe("the list of dataservices", () => {
  it("lists the created dataservices by name, for the admin token only", async () => {
    expect(await listed()).toEqual({ dataservices: [], deleted: [] });
    await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
    const { tokens } = await createService();
    const { dataservices } = await listed();
    expect(dataservices).toEqual([
      { name: "alpha", createdWallMs: expect.any(Number) },
      { name: "beta", createdWallMs: expect.any(Number) },
    ]);
    await refusedWith(await ask("/v1/dataservices", { token: tokens["db1"]! }), "forbidden");
    await refusedWith(await ask("/v1/dataservices", { token: null }), "unauthorized");
    expect(await eventsOf("dataservice-created")).toEqual([{ kind: "dataservice-created", data: { by: "admin" } }]);
  });

  it("survives the eviction of its Durable Object, and is unchanged by a refused creation", async () => {
    await createService();
    const before = await listed();
    await evictDurableObject(env.REGISTRY.getByName("registry"));
    pass(1_000);
    await refusedWith(await ask("/v1/dataservices", { body: CREATE }), "dataservice-exists");
    await refusedWith(
      await ask("/v1/dataservices", { body: { ...CREATE, name: "x", members: [] } }),
      "invalid-request",
    );
    expect(await listed()).toEqual(before);
  });

  it("adds an existing dataservice that it lacks when somebody tries to create that dataservice again", async () => {
    await createService();
    await env.REGISTRY.getByName("registry").remove("alpha", null);
    expect((await listed()).dataservices).toEqual([]);
    await refusedWith(await ask("/v1/dataservices", { body: CREATE }), "dataservice-exists");
    expect((await listed()).dataservices).toMatchObject([{ name: "alpha" }]);
  });

  it("keeps a record of only the hundred most recently deleted dataservices", async () => {
    const object = env.REGISTRY.getByName("registry");
    for (let count = 1; count <= 103; count += 1) {
      const deletion = { name: "gone", deletedWallMs: count, by: "admin", hadPrimary: null };
      await object.remove("gone", deletion);
    }
    const { deleted } = await listed();
    expect(deleted).toHaveLength(100);
    expect(deleted[0]).toMatchObject({ deletedWallMs: 103 });
  });
});

describe("a dataservice that is created while another of its name is being deleted appears in the list", () => {
  type Registry = ReturnType<typeof env.REGISTRY.getByName>;

  /** A request whose Worker does something else before or after it asks the list for a change. */
  async function asked(request: RequestInit & { path: string }, meanwhile: Partial<Registry>): Promise<Response> {
    const worker = (await import("../../../worker/index.ts")).default;
    const headers = { Authorization: `Bearer ${ADMIN}`, "Content-Type": "application/json" };
    const getByName = (): Partial<Registry> => meanwhile;
    const changed = { ...env, REGISTRY: { getByName } as unknown as typeof env.REGISTRY };
    return worker.fetch(new Request(`http://coordinator${request.path}`, { ...request, headers }), changed);
  }

  it("if the deletion updates the list after the creation", async () => {
    await createService();
    const list = env.REGISTRY.getByName("registry");
    const response = await asked(
      { path: `${ALPHA}?confirm=alpha`, method: "DELETE" },
      {
        add: (name) => list.add(name),
        remove: async (name, deletion) => {
          await createService();
          await list.remove(name, deletion);
        },
      },
    );
    expect(response.status).toBe(200);
    expect((await ask(ALPHA)).status).toBe(200);
    expect(await listed()).toMatchObject({ dataservices: [{ name: "alpha" }], deleted: [{ name: "alpha" }] });
  });

  it("if the deletion updates the list before the creation is complete", async () => {
    await createService();
    const list = env.REGISTRY.getByName("registry");
    const deletions: number[] = [];
    const add = async (name: string): Promise<void> => {
      await list.add(name);
      if (deletions.length === 0) deletions.push((await remove()).status);
    };
    const path = "/v1/dataservices";
    expect((await asked({ path, method: "POST", body: JSON.stringify(CREATE) }, { add })).status).toBe(201);
    expect(deletions).toEqual([200]);
    expect((await listed()).dataservices).toMatchObject([{ name: "alpha" }]);
  });
});

describe("the deletion of a dataservice", () => {
  // Spec: TOKEN-2
  it("must be confirmed by name, and needs the admin token", async () => {
    await createService();
    const operator = await (await ask(`${ALPHA}/tokens`, { body: { kind: "operator" } })).json<TokenCreated>();
    for (const query of ["", "?confirm=beta", "?force=true"]) {
      expect(await refusedWith(await remove(query), "confirmation-missing")).toContain("?confirm=alpha");
    }
    await refusedWith(await remove("?confirm=alpha&force=yes"), "invalid-request");
    await refusedWith(await remove("?confirm=alpha", operator.token), "forbidden");
    expect(await eventsOf("forbidden")).toMatchObject([{ data: { token: operator.id, right: "administer" } }]);
    expect((await ask(ALPHA)).status).toBe(200);
  });

  // Spec: TOKEN-2
  it("is refused while there is a primary, unless it is forced", async ({ service }) => {
    expect(await refusedWith(await remove(), "primary-is-live")).toContain("'db1'");
    expect((await service.members.db1.speak(send)).status).toBe(200);
    const response = await remove("?confirm=alpha&force=true");
    expect(response.status).toBe(200);
    expect(await response.json()).toMatchObject({ name: "alpha", by: "admin", hadPrimary: "db1" });
    expect((await listed()).deleted).toMatchObject([{ name: "alpha", by: "admin", hadPrimary: "db1" }]);
  });

  it("leaves nothing: no row, no alarm, no answer to a poll, and no name in the list", async ({
    unfounded: service,
  }) => {
    expect((await remove()).status).toBe(200);
    const left = await runInDurableObject(stub(), async (_, { storage }) => ({
      tables: storage.sql.exec("SELECT name FROM sqlite_master WHERE name NOT LIKE '\\_cf\\_%' ESCAPE '\\'").toArray(),
      alarm: await storage.getAlarm(),
    }));
    expect(left).toEqual({ tables: [], alarm: null });
    await refusedWith(await service.members.db1.speak(send), "unknown-dataservice");
    await evictDurableObject(stub());
    await refusedWith(await service.members.db1.speak(send), "unknown-dataservice");
    await refusedWith(await ask(ALPHA), "unknown-dataservice");
    expect((await listed()).dataservices).toEqual([]);
  });

  it("in the middle of a failover needs no force, because there is no primary", async ({ service }) => {
    killPrimary(service);
    await service.members.db1.speak(send);
    expect((await remove()).status).toBe(200);
  });

  it("that no longer exists is refused, but removes its leftover name from the list of dataservices", async () => {
    await env.REGISTRY.getByName("registry").add("alpha");
    await refusedWith(await remove(), "unknown-dataservice");
    expect((await listed()).dataservices).toEqual([]);
  });

  it("frees the name for a new dataservice, which refuses the old tokens", async ({ unfounded: old }) => {
    await remove();
    const service = await createService();
    await refusedWith(await old.members.db1.speak(send), "unauthorized");
    expect(await roundsUntil(service, () => isWhole(1))).toBeGreaterThan(0);
  });
});
