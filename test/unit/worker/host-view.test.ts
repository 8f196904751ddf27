import { expect } from "vitest";
import { zHostView } from "#shared/protocol/hosts.ts";
import { it } from "./fixtures.ts";
import { ask, refusedWith, stored } from "./service.ts";

const HOSTS = "/v1/dataservices/alpha/hosts";

it("GET hosts/HOST gives an agent its host's details and the members' addresses, and changes nothing", async ({
  service: { tokens, members },
}) => {
  const before = await stored();
  const view = zHostView.parse(await (await ask(`${HOSTS}/db2`, { token: tokens["db2"]! })).json());
  expect(view).toMatchObject({ host: "db2", isMember: true, durability: "async", wallMs: Date.now() });
  expect(view.peerKey).toMatch(/^[0-9a-f]{64}$/);
  expect(view.peerKey).toBe(members.db2.reply?.peerKey);
  expect(view).toMatchObject({
    primary: "db1",
    engine: "postgres",
    replicationPassword: expect.stringMatching(/^[0-9a-f]{32}$/),
  });
  const server = { host: "127.0.0.1", port: 5432 };
  expect(view.members).toEqual([
    { member: "db1", role: "primary", server, agent: null },
    { member: "db2", role: "replica", server, agent: null },
    { member: "db3", role: "replica", server, agent: null },
  ]);
  expect(await stored()).toEqual(before);
});

it("GET hosts/HOST is answered before any host has polled, also for a host without a database server", async ({
  unfounded: { tokens },
}) => {
  const view = zHostView.parse(await (await ask(`${HOSTS}/app1`, { token: tokens["app1"]! })).json());
  expect(view.isMember).toBe(false);
  expect(view).not.toHaveProperty("replicationPassword");
  expect(view.members.map(({ member, server }) => [member, server])).toEqual([
    ["db1", null],
    ["db2", null],
    ["db3", null],
  ]);
});

it("GET hosts/HOST is refused to another host's token, and to a viewer's", async ({ unfounded: { tokens } }) => {
  const detail = await refusedWith(await ask(`${HOSTS}/db2`, { token: tokens["db1"]! }), "forbidden");
  expect(detail).toContain("the token belongs to 'db1'");
  const made = await ask("/v1/dataservices/alpha/tokens", { body: { kind: "viewer" } });
  const { token } = await made.json<{ token: string }>();
  await refusedWith(await ask(`${HOSTS}/db2`, { token }), "forbidden");
  await refusedWith(await ask(`${HOSTS}/db9`), "unknown-member");
  await refusedWith(await ask("/v1/dataservices/alpha/hosts/db1", { token: null }), "unauthorized");
});

// Spec: LEASE-11
it("only a host's own agent can tell the coordinator that the host is restarting", async ({ service: { tokens } }) => {
  await refusedWith(await ask(`${HOSTS}/db1/restart`, { token: tokens["db2"]!, body: {} }), "forbidden");
  expect((await ask(`${HOSTS}/db1/restart`, { token: tokens["db1"]!, body: {} })).status).toBe(202);
});
