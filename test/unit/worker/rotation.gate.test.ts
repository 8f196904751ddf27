/** Rotations and join lines, with scripted agents that store and confirm what they are told. */
import { evictDurableObject } from "cloudflare:test";
import { describe, expect } from "vitest";
import { zCopy } from "#shared/protocol/copies.ts";
import { zHostView } from "#shared/protocol/hosts.ts";
import { zRotation } from "#shared/protocol/rotation.ts";
import { zTokenCreated, zTokens } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import type { ScriptedMember } from "./members.ts";
import { ask, createService, pass, refusedWith, send, type Service, stored, stub } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const ALL = { secrets: ["tokens", "peer-key", "replication"] };

class Agent {
  readonly member: ScriptedMember;
  token: string;
  /** The keys that it accepts from peers, the one that it uses first. */
  peerKeys: string[] = [];
  /** Everything that it was ever told. */
  heard = "";

  constructor(member: ScriptedMember) {
    this.member = member;
    this.token = member.token;
  }

  async speak({ isReplyLost = false } = {}): Promise<Response> {
    const response = await this.member.speak((poll) => send(poll, this.token));
    const { reply } = this.member;
    if (!response.ok || !reply || isReplyLost) return response;
    this.heard += JSON.stringify(reply);
    this.token = reply.secrets?.token ?? this.token;
    this.peerKeys = [reply.peerKey, ...(reply.secrets?.peerKeys ?? this.peerKeys.slice(1))];
    if (reply.secrets) this.member.poll = { ...this.member.poll, secrets: { revision: reply.secrets.revision } };
    return response;
  }
}

async function agentsOf({ members }: Service): Promise<[Agent, Agent, Agent]> {
  await ask(`${ALPHA}/routers/app1`, { method: "DELETE" });
  const agents = [members.db1, members.db2, members.db3].map((member) => new Agent(member)) as [Agent, Agent, Agent];
  await finish(agents);
  return agents;
}

const rotation = async (body?: unknown) => zRotation.parse(await (await ask(`${ALPHA}/rotation`, { body })).json());
const tokens = async () => zTokens.parse(await (await ask(`${ALPHA}/tokens`)).json()).tokens;
const view = (host: string, token: string) => ask(`${ALPHA}/hosts/${host}`, { token });
const keysOf = async ({ member, token }: Agent) => zHostView.parse(await (await view(member.name, token)).json());
const revoke = (token: string) => ask(`${ALPHA}/tokens/${token.split("_")[3]}`, { method: "DELETE" });

/** After each poll every agent must accept the key that every other uses. */
async function rounds(agents: Agent[], count: number): Promise<void> {
  for (let round = 0; round < count; round += 1) {
    pass(1_000);
    for (const agent of agents) {
      expect((await agent.speak()).status).toBe(200);
      const known = agents.filter(({ peerKeys }) => peerKeys.length > 0);
      for (const from of known) for (const to of known) expect(to.peerKeys).toContain(from.peerKeys[0]);
    }
  }
}

async function finish(agents: Agent[]): Promise<void> {
  for (let round = 0; round < 60 && (await rotation()).stage !== null; round += 1) await rounds(agents, 1);
  expect(await rotation()).toMatchObject({ stage: null });
}

async function reach(stage: string, agents: Agent[]): Promise<void> {
  for (let round = 0; round < 30 && (await rotation()).stage !== stage; round += 1) await rounds(agents, 1);
  expect(await rotation()).toMatchObject({ stage });
}

// Spec: TOKEN-7
describe("a rotation of secrets", () => {
  it("replaces tokens and keys even if the coordinator restarts midway, and refuses a host's unused second token", async ({
    service,
  }) => {
    const agents = await agentsOf(service);
    const [db1] = agents;
    const [before, old] = [await keysOf(db1), db1.token];
    const spare = zTokenCreated.parse(
      await (await ask(`${ALPHA}/tokens`, { body: { kind: "agent", host: "db1" } })).json(),
    );
    await rotation(ALL);
    await reach("offered", agents);
    await refusedWith(await view("db1", spare.token), "unauthorized");
    await db1.speak({ isReplyLost: true });
    await evictDurableObject(stub());
    await finish(agents);
    const after = await keysOf(db1);
    await refusedWith(await view("db1", old), "unauthorized");
    expect(after.peerKey).not.toBe(before.peerKey);
    expect(after.replicationPassword).not.toBe(before.replicationPassword);
    expect(db1.peerKeys).toEqual([after.peerKey]);
    expect(db1.heard).toContain(after.replicationPassword);
    expect((await tokens()).map(({ host }) => String(host)).toSorted()).toEqual(["db1", "db2", "db3"]);
    const storage = JSON.stringify(await stored());
    for (const secret of [db1.token, after.peerKey, after.replicationPassword]) expect(storage).not.toContain(secret);
  });

  it("waits for a host that does not poll, names that host, and keeps the old secrets valid meanwhile", async ({
    service,
  }) => {
    const [db1, db2, db3] = await agentsOf(service);
    await rotation(ALL);
    await rounds([db1, db2], 22);
    const waitsFor = [{ host: "db3", why: "away" }];
    expect(await rotation()).toMatchObject({ stage: "begun", waitsFor });
    expect((await db3.speak()).status).toBe(200);
  });

  it("that is started again after a host's token was revoked ends with secrets that the revoked host never received", async ({
    service,
  }) => {
    const [db1, db2, db3] = await agentsOf(service);
    const listed = db3.token;
    await rotation(ALL);
    await reach("offered", [db1, db2, db3]);
    await db3.speak();
    expect(db3.token).not.toBe(listed);
    await revoke(listed);
    await refusedWith(await db3.speak(), "host-barred");
    await rotation(ALL);
    await finish([db1, db2]);
    const { peerKey, replicationPassword } = await keysOf(db1);
    for (const secret of [peerKey, replicationPassword]) expect(db3.heard).not.toContain(secret);
  });

  it("replaces the agents' shared key when one host's token is revoked, even if a newly added host has never polled", async ({
    service,
  }) => {
    const [db1, db2, db3] = await agentsOf(service);
    await ask(`${ALPHA}/routers`, { body: { name: "app2" } });
    await revoke(db3.token);
    await finish([db1, db2]);
    expect([...db1.peerKeys, ...db2.peerKeys]).not.toContain(db3.peerKeys[0]);
  });

  it("keeps the old key of the peer channel while the primary cannot reach the coordinator and relies on the replicas' promises", async ({
    service,
  }) => {
    const [db1, db2, db3] = await agentsOf(service);
    await rounds([db1, db2, db3], 1);
    const promises = [{ holder: "db1", epoch: 1, remainingMs: 5_000 }];
    for (const { member } of [db2, db3]) member.poll = { ...member.poll, promises };
    await rounds([db2, db3], 12);
    await rotation({ secrets: ["peer-key"] });
    await rounds([db2, db3], 8);
    for (const { peerKeys } of [db2, db3]) expect(peerKeys[0]).toBe(db1.peerKeys[0]);
    await finish([db1, db2, db3]);
  });

  it("gives agents no new token before the standby coordinator has a copy of it", async ({ service }) => {
    const agents = await agentsOf(service);
    const pair = {
      id: 1,
      own: { url: "https://mon1", ca: null },
      other: { url: "https://mon2", ca: null },
      isEnded: false,
    };
    await ask("/v1/copies/alpha/pair", { method: "PUT", body: { pair, other: null } });
    await rotation(ALL);
    await rounds(agents, 4);
    expect(await rotation()).toMatchObject({ stage: "begun", waitsFor: [], waitsForStandby: "https://mon2" });
    expect(agents[0].token).toBe(agents[0].member.token);
    for (let copies = 0; copies < 2; copies += 1) {
      const { cursor } = zCopy.parse(await (await ask("/v1/copies/alpha")).json());
      await ask(`/v1/copies/alpha?since=${cursor}`);
      await rounds(agents, 1);
    }
    expect(agents[0].token).not.toBe(agents[0].member.token);
  });

  it("cannot be started by a viewer, and an operator cannot change which CA the agents trust", async () => {
    await createService();
    const made = async (kind: string) =>
      zTokenCreated.parse(await (await ask(`${ALPHA}/tokens`, { body: { kind } })).json());
    const [viewer, operator] = [await made("viewer"), await made("operator")];
    await refusedWith(await ask(`${ALPHA}/rotation`, { token: viewer.token, body: ALL }), "forbidden");
    const body = { trust: { ca: "x", replaces: [] } };
    await refusedWith(await ask(`${ALPHA}/rotation`, { token: operator.token, body }), "forbidden");
    await refusedWith(await ask("/v1/secrets", { method: "PATCH", token: operator.token, body: {} }), "forbidden");
    await refusedWith(await ask("/v1/secrets", { method: "PATCH", body: {} }), "not-supported");
  });

  it("publishes the connectors' next CA before that CA signs anything", async ({ service }) => {
    const agents = await agentsOf(service);
    const ca = async () => (await (await ask(`${ALPHA}/ca`)).json<{ certificate: string }>()).certificate;
    const first = await ca();
    await refusedWith(await ask(`${ALPHA}/rotation`, { body: { secrets: ["connector-ca"] } }), "wrong-state");
    await rotation({ announceConnectorCa: true });
    const both = await ca();
    await rotation({ secrets: ["connector-ca"] });
    await finish(agents);
    expect(both).toBe(first + (await ca()));
  });
});

// Spec: TOKEN-8
describe("the short-lived token with which a new host joins", () => {
  const expire = (token: string) =>
    ask(`${ALPHA}/tokens/${token.split("_")[3]}`, { method: "PATCH", body: { expiresInMs: 60_000 } });

  it("expires, and then no longer counts against the host's token limit", async ({ unfounded: { members } }) => {
    await expire(members.db2.token);
    expect((await view("db2", members.db2.token)).status).toBe(200);
    pass(60_000);
    expect(await refusedWith(await view("db2", members.db2.token), "unauthorized")).toContain("has expired");
    for (const _ of [1, 2])
      expect((await ask(`${ALPHA}/tokens`, { body: { kind: "agent", host: "db2" } })).status).toBe(201);
  });

  it("stays valid as long as the host reports that it is still joining, but such a report does not revive an expired token", async ({
    unfounded: { members },
  }) => {
    const { token } = members.db2;
    const joining = (host: string) => ask(`${ALPHA}/hosts/${host}/joining`, { token, body: {} });
    await expire(token);
    await refusedWith(await joining("db1"), "forbidden");
    for (const _ of [1, 2, 3]) {
      expect((await joining("db2")).status).toBe(200);
      pass(20 * 60_000);
    }
    expect((await view("db2", token)).status).toBe(200);
    pass(10 * 60_000);
    await refusedWith(await joining("db2"), "unauthorized");
  });

  it("is ignored once expired: revoking the host's only other token makes the other agents refuse that host", async ({
    service,
  }) => {
    const [db1, db2, db3] = await agentsOf(service);
    const spare = await ask(`${ALPHA}/tokens`, { body: { kind: "agent", host: "db3" } });
    await expire(zTokenCreated.parse(await spare.json()).token);
    pass(60_000);
    await rounds([db1, db2, db3], 1);
    await revoke(db3.token);
    await db1.speak();
    expect(db1.member.reply?.barred).toContain("db3");
  });

  it("is exchanged for a permanent token by the first agent that uses it", async ({ unfounded: { members } }) => {
    await expire(members.db1.token);
    const db1 = new Agent(members.db1);
    await rounds([db1], 8);
    await refusedWith(await view("db1", members.db1.token), "unauthorized");
    pass(3_600_000);
    expect((await db1.speak()).status).toBe(200);
  });
});
