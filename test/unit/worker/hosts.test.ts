/** Members and router hosts over the HTTP API, with the tokens of their agents. */
import { evictDurableObject } from "cloudflare:test";
import { describe, expect } from "vitest";
import { zHostAdded, zHosts, type HostAdded } from "#shared/protocol/hosts.ts";
import { zReadiness } from "#shared/protocol/readiness.ts";
import type { TokenCreated } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import { ScriptedMember } from "./members.ts";
import { ask, eventsOf, foundedService, pass, refusedWith, send, status, stub } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const TAG = expect.stringMatching(/^[0-9a-f]{6}$/);

async function add(body: unknown, path = "members"): Promise<HostAdded> {
  const response = await ask(`${ALPHA}/${path}`, { body });
  expect(response.status).toBe(201);
  return zHostAdded.parse(await response.json());
}

function remove(path: string): Promise<Response> {
  return ask(`${ALPHA}/${path}`, { method: "DELETE" });
}

// Spec: HOSTS-1
describe("a member", () => {
  it("gets a token when it is added, comes online with that token, and has the token refused after its removal", async () => {
    const service = await foundedService();
    const { host, token } = await add({ name: "db4", priority: 50 });
    expect(host).toBe("db4");
    await evictDurableObject(stub());
    const joining = new ScriptedMember("db4", token);
    for (let round = 0; round < 8; round += 1) {
      for (const member of [...Object.values(service.members), joining]) {
        pass(100);
        await member.speak(send);
      }
      pass(1_000);
    }
    const { datasources } = await status();
    expect(datasources.find(({ member }) => member === "db4")?.state).toBe("online");
    expect((await remove("members/db4")).status).toBe(200);
    expect(await (await send(joining.poll, token)).json()).toMatchObject({ status: 401, code: "host-barred" });
    expect((await eventsOf("member-added", "member-removed")).map(({ kind, data }) => [kind, data])).toEqual([
      ["member-added", { member: "db4", priority: 50, neverPrimary: false, by: "admin" }],
      ["member-removed", { member: "db4", by: "admin" }],
    ]);
  });

  // Spec: HOSTS-3
  it("whose host is replaced has its old token refused as `host-replaced`, and the new host is given the old host's agent settings", async () => {
    const { members } = await foundedService();
    const old = members["db3"];
    const keys = { "monitoring.port": 9187 };
    expect((await send({ ...old.poll, seq: old.poll.seq + 1, agentKeys: keys }, old.token)).status).toBe(200);
    expect((await ask(`${ALPHA}/members/db3/replace`, { body: {} })).status).toBe(409);
    const { token } = await add({ force: true }, "members/db3/replace");
    expect(await (await send(old.poll, old.token)).json()).toMatchObject({ status: 401, code: "host-replaced" });
    expect(await (await ask(`${ALPHA}/hosts/db3`, { token })).json()).toMatchObject({
      legacy: { keys },
      streamTag: TAG,
    });
  });

  it("that reuses a removed member's name gets a suffix for its replication name, and a member with a new name gets none", async () => {
    await foundedService();
    const viewOf = async (name: string) => (await ask(`${ALPHA}/hosts/${name}`, await add({ name }))).json();
    expect((await remove("members/db3")).status).toBe(200);
    expect(await viewOf("db3")).toMatchObject({ streamTag: TAG });
    expect(await viewOf("db4")).not.toHaveProperty("streamTag");
  });

  it("can be reconfigured while it is running", async () => {
    await foundedService();
    const changed = await ask(`${ALPHA}/members/db3`, { method: "PATCH", body: { neverPrimary: true } });
    expect(await changed.json()).toEqual({ name: "db3", priority: 100, neverPrimary: true });
    const hosts = zHosts.parse(await (await ask(`${ALPHA}/hosts`)).json());
    expect(hosts.members.map(({ name, neverPrimary }) => [name, neverPrimary])).toEqual([
      ["db1", false],
      ["db2", false],
      ["db3", true],
    ]);
    expect(hosts.routers).toEqual(["app1"]);
  });

  it("whose addition is refused gets no token", async () => {
    await foundedService();
    const tokens = async () => (await ask(`${ALPHA}/tokens`)).text();
    const before = await tokens();
    await refusedWith(await ask(`${ALPHA}/members`, { body: { name: "db1" } }), "wrong-state");
    await refusedWith(await ask(`${ALPHA}/members`, { body: { name: "No Name" } }), "invalid-request");
    await refusedWith(await ask(`${ALPHA}/members/db3`, { method: "PATCH", body: {} }), "invalid-request");
    await refusedWith(await remove("members/db1"), "primary-is-live");
    expect(await tokens()).toBe(before);
  });

  it("cannot be added by a viewer", async () => {
    await foundedService();
    const { token } = await (await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } })).json<TokenCreated>();
    await refusedWith(await ask(`${ALPHA}/members`, { body: { name: "db4" }, token }), "forbidden");
  });
});

it("a router is added with a new token, and can be removed", async () => {
  await foundedService();
  const { token } = await add({ name: "app2" }, "routers");
  expect(token).toContain("rex_agent_alpha_");
  await refusedWith(await remove("routers/db1"), "unknown-member");
  expect((await remove("routers/app2")).status).toBe(200);
});

// Spec: ROUTER-1
it("a connector is taken offline and put online again, and the events name the operator", async () => {
  await foundedService();
  const order = (host: string, body: unknown) => ask(`${ALPHA}/routers/${host}`, { method: "PATCH", body });
  expect(await (await order("app1", { order: "drain" })).json()).toEqual({ order: "drain" });
  expect((await status()).problems).toMatchObject([{ code: "connector-offline" }]);
  expect((await order("app1", { order: "online" })).status).toBe(200);
  await refusedWith(await order("app1", { order: "away" }), "invalid-request");
  await refusedWith(await order("app9", { order: "online" }), "unknown-member");
  expect((await eventsOf("connector-ordered")).map(({ data }) => data)).toEqual([
    { host: "app1", order: "drain", by: "admin" },
    { host: "app1", order: "online", by: "admin" },
  ]);
});

// Spec: STATE-7
it("a viewer can ask whether a failover would succeed", async () => {
  await foundedService();
  const { token } = await (await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } })).json<TokenCreated>();
  const response = await ask(`${ALPHA}/readiness`, { token });
  expect(response.status).toBe(200);
  expect(zReadiness.parse(await response.json())).toMatchObject({ dataservice: "alpha", successor: "db2" });
});
