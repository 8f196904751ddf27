import { evictDurableObject } from "cloudflare:test";
import { describe, expect } from "vitest";
import { z } from "zod";
import { zTokenCreated, zTokens, type TokenCreated, type TokenLine } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import {
  ask,
  createService,
  eventsOf,
  foundedService,
  pass,
  refusedWith,
  rowsChanged,
  send,
  stored,
  stub,
} from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const TOKENS = `${ALPHA}/tokens`;

async function make(body: unknown, token?: string): Promise<TokenCreated> {
  const response = await ask(TOKENS, { body, ...(token === undefined ? {} : { token }) });
  expect(response.status).toBe(201);
  return zTokenCreated.parse(await response.json());
}

async function list(): Promise<TokenLine[]> {
  return zTokens.parse(await (await ask(TOKENS)).json()).tokens;
}

function revoke(id: string, token?: string): Promise<Response> {
  return ask(`${TOKENS}/${id}`, { method: "DELETE", ...(token === undefined ? {} : { token }) });
}

// Spec: TOKEN-1
describe("a token", () => {
  it("is shown once, listed without its text, and stored as its SHA-256", async () => {
    await createService();
    const made = await make({ kind: "operator", label: "on call" });
    expect(made.token).toContain(`rex_operator_alpha_${made.id}_`);
    const { token, ...line } = made;
    expect(await list()).toContainEqual(line);
    expect((await list()).map(({ kind, host }) => host ?? kind)).toEqual(
      expect.arrayContaining(["db1", "db2", "db3", "app1", "operator"]),
    );
    expect(JSON.stringify(await stored())).not.toContain(token.split("_").at(-1));
  });

  it("that is revoked is refused at once, and after a restart too", async ({ service: { members } }) => {
    const [viewer, operator] = [await make({ kind: "viewer" }), await make({ kind: "operator" })];
    expect((await ask(ALPHA, { token: viewer.token })).status).toBe(200);
    expect(z.object({ id: z.literal(viewer.id) }).safeParse(await (await revoke(viewer.id)).json()).success).toBe(true);
    await refusedWith(await ask(ALPHA, { token: viewer.token }), "unauthorized");
    const own = (await list()).find(({ host }) => host === "db2")!;
    expect((await revoke(own.id, operator.token)).status).toBe(200);
    await refusedWith(await members.db2.speak(send), "host-barred");
    await evictDurableObject(stub());
    await refusedWith(await members.db2.speak(send), "host-barred");
    await refusedWith(await revoke(own.id), "unknown-token");
  });

  it("can be created as an agent's second one, so that both are valid during a rotation, but a third is refused", async ({
    service: { members },
  }) => {
    const first = (await list()).find(({ host }) => host === "db3")!;
    const second = await make({ kind: "agent", host: "db3" });
    const detail = await refusedWith(await ask(TOKENS, { body: { kind: "agent", host: "db3" } }), "too-many-tokens");
    expect(detail).toContain(first.id);
    expect(detail).toContain(second.id);
    // Both are valid meanwhile, for their host and no other.
    const { db2, db3 } = members;
    expect((await db3.speak(send)).status).toBe(200);
    expect((await send({ ...db3.poll, seq: db3.poll.seq + 1 }, second.token)).status).toBe(200);
    await refusedWith(await send({ ...db2.poll, seq: db2.poll.seq + 1 }, second.token), "forbidden");
    await revoke(first.id);
    await refusedWith(await send({ ...db3.poll, seq: db3.poll.seq + 2 }, db3.token), "unauthorized");
    expect((await send({ ...db3.poll, seq: db3.poll.seq + 2 }, second.token)).status).toBe(200);
    expect((await make({ kind: "agent", host: "db3" })).host).toBe("db3");
  });

  it("is created only by the administrator or an operator, and only for an existing host", async ({
    unfounded: { tokens },
  }) => {
    const operator = await make({ kind: "operator" });
    const viewer = await make({ kind: "viewer", label: "wall screen" }, operator.token);
    const [any] = await list();
    for (const token of [viewer.token, tokens["db1"]!]) {
      await refusedWith(await ask(TOKENS, { token, body: { kind: "viewer" } }), "forbidden");
      await refusedWith(await revoke(any!.id, token), "forbidden");
    }
    expect((await ask(TOKENS, { token: viewer.token })).status).toBe(200);
    await refusedWith(await ask(TOKENS, { token: operator.token, body: { kind: "admin" } }), "invalid-request");
    await refusedWith(await ask(TOKENS, { body: { kind: "agent", host: "db9" } }), "unknown-member");
    await refusedWith(await ask(TOKENS, { body: { kind: "agent", host: "db1", label: "x" } }), "invalid-request");
    await refusedWith(await ask(TOKENS, { body: { kind: "viewer", label: " x" } }), "invalid-request");
    await refusedWith(await revoke("0123456789ab"), "unknown-token");
    await refusedWith(await revoke("nonsense"), "invalid-request");
  });

  it("cannot be created for a viewer or an operator once a hundred such tokens exist", async () => {
    await createService();
    for (let count = 0; count < 100; count += 1) await make({ kind: "viewer" });
    await refusedWith(await ask(TOKENS, { body: { kind: "operator" } }), "too-many-tokens");
    expect((await make({ kind: "agent", host: "db1" })).host).toBe("db1");
  });
});

// Spec: TOKEN-2
describe("the event log", () => {
  it("says who made and revoked which token, and by whom a command was given", async () => {
    await foundedService();
    const operator = await make({ kind: "operator", label: "ann" });
    const agent = await make({ kind: "agent", host: "db1" }, operator.token);
    await revoke(agent.id, operator.token);
    await ask(`${ALPHA}/commands`, {
      token: operator.token,
      body: { command: "datasource-shun", member: "db2" },
    });
    const by = `operator:${operator.id}:ann`;
    expect(await eventsOf("token-created", "token-revoked", "operator-command")).toEqual([
      {
        kind: "token-created",
        data: { token: operator.id, tokenKind: "operator", host: null, label: "ann", by: "admin" },
      },
      { kind: "token-created", data: { token: agent.id, tokenKind: "agent", host: "db1", label: null, by } },
      { kind: "token-revoked", data: { token: agent.id, tokenKind: "agent", host: "db1", label: null, by } },
      { kind: "operator-command", data: { command: "datasource-shun", member: "db2", by, force: false } },
    ]);
  });

  it("records a forbidden request of a valid token, at most once a minute per token", async () => {
    await foundedService();
    const viewer = await make({ kind: "viewer" });
    const other = await make({ kind: "viewer" });
    const attempt = (token: string): Promise<Response> =>
      ask(`${ALPHA}/commands`, { token, body: { command: "failover" } });
    const told = (id: string) => ({
      kind: "forbidden",
      data: { token: id, tokenKind: "viewer", host: null, right: "command" },
    });
    for (let count = 0; count < 3; count += 1) {
      pass(1_000);
      await refusedWith(await attempt(viewer.token), "forbidden");
    }
    expect(await eventsOf("forbidden")).toEqual([told(viewer.id)]);
    const before = await rowsChanged();
    await refusedWith(await attempt(viewer.token), "forbidden");
    expect(await rowsChanged()).toBe(before);
    await refusedWith(await attempt(other.token), "forbidden");
    pass(60_000);
    await refusedWith(await attempt(viewer.token), "forbidden");
    expect(await eventsOf("forbidden")).toEqual([told(viewer.id), told(other.id), told(viewer.id)]);
    // The clock was set back.
    pass(-3_600_000);
    await refusedWith(await attempt(viewer.token), "forbidden");
    expect(await eventsOf("forbidden")).toHaveLength(4);
  });
});

// Spec: HOSTS-2
it("a token works for a dataservice whose name has dots, and is masked in a refusal", async () => {
  const path = "/v1/dataservices/shop.example.com";
  const members = [{ name: "db1.example.com" }, { name: "db1" }];
  const created = await ask("/v1/dataservices", {
    body: { name: "shop.example.com", members, primary: "db1.example.com", routers: [] },
  });
  expect(created.status).toBe(201);
  const made = await ask(`${path}/tokens`, { body: { kind: "operator" } });
  const { token } = zTokenCreated.parse(await made.json());
  expect(await (await ask(path, { token })).json()).toMatchObject({
    dataservice: "shop.example.com",
    datasources: [{ member: "db1.example.com" }, { member: "db1" }],
  });
  const refused = await ask(`${path}/policy`, { method: "PUT", token, body: { policy: token } });
  const detail = await refusedWith(refused, "invalid-request");
  expect(detail).toContain("rex_operator_...");
  expect(detail).not.toContain("example.com");
});
