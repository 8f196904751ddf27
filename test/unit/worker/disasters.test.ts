/** Sites and backups over the HTTP API. */
import { evictDurableObject } from "cloudflare:test";
import { expect } from "vitest";
import { type TokenCreated, zStatus } from "#shared/protocol/api.ts";
import { zBackups } from "#shared/protocol/backups.ts";
import { it } from "./fixtures.ts";
import { ask, foundedService, round, send, status, stub } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const metrics = async () => (await ask("/metrics")).text();
const viewer = async () =>
  (await (await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } })).json<TokenCreated>()).token;

it("the hosts' sites (locations) are stored and exported as metrics, and a viewer cannot set them", async () => {
  const service = await foundedService();
  expect(await metrics()).not.toMatch(/^interrex_(site|backup)/m);
  const change = { method: "PATCH", body: { site: "east", hosts: ["db1", "db2"] } };
  expect((await ask(`${ALPHA}/sites`, { ...change, token: await viewer() })).status).toBe(403);
  expect((await ask(`${ALPHA}/sites`, change)).status).toBe(200);
  expect((await ask(`${ALPHA}/routers`, { body: { name: "app9", site: "west" } })).status).toBe(201);
  expect((await ask(`${ALPHA}/commands`, { body: { command: "switch", to: "db2", site: "east" } })).status).toBe(400);
  await evictDurableObject(stub());
  expect(zStatus.parse(await status()).sites).toEqual([
    { name: "east", isActive: true, members: ["db1", "db2"], routers: [] },
    { name: "west", isActive: false, members: [], routers: ["app9"] },
  ]);
  await round(service, { silent: ["db2"] });
  expect((await metrics()).match(/^interrex_site.*/gm)).toEqual([
    'interrex_site_active{dataservice="alpha",site="east"} 1',
    'interrex_site_active{dataservice="alpha",site="west"} 0',
    'interrex_site_members_online{dataservice="alpha",site="east"} 1',
  ]);
});

it("the recovery windows that the primary reports are listed and exported as metrics", async () => {
  const { members } = await foundedService();
  const windows = [{ fromWallMs: 1_000_000, toWallMs: 2_000_000 }];
  const archive = { windows, failing: { forMs: 20_000, detail: "Permission denied" }, gap: null, ageMs: 0, epoch: 1 };
  const backup = { tool: "command", needsPrimary: false, canRestore: false, hasTimer: true, archive } as const;
  await members["db1"]?.speak((poll, token) => send({ ...poll, backup }, token));
  const listed = zBackups.parse(await (await ask(`${ALPHA}/backups`, { token: await viewer() })).json());
  expect(listed.archive).toMatchObject({ windows, member: "db1", isCurrent: true, failingOn: ["db1"] });
  const measured = await metrics();
  expect(measured).toMatch(
    /recoverable_from_timestamp_seconds\S+ 1000\n[^]*recoverable_to_timestamp_seconds\S+ 2000\n/,
  );
  expect(measured).toContain('code="archive-unavailable",member="db1"');
});

it("a backup is stored and exported as a metric, and a viewer can only list it", async () => {
  const { members } = await foundedService();
  const backup = { tool: "command", needsPrimary: false, canRestore: false } as const;
  await members["db2"]?.speak((poll, token) => send({ ...poll, backup }, token));
  const token = await viewer();
  for (const path of ["backups", "backups/cancel", "verifications", "verifications/cancel"])
    expect((await ask(`${ALPHA}/${path}`, { body: {}, token })).status).toBe(403);
  expect((await ask(`${ALPHA}/backups`, { body: { member: "db2" } })).status).toBe(202);
  await evictDurableObject(stub());
  expect(await metrics()).toMatch(/backup_age_seconds\S+ \+Inf\n[^]*backup_running\S+ 1\n/);
  expect((await ask(`${ALPHA}/backups/cancel`, { body: {} })).status).toBe(202);
  const { backups } = zBackups.parse(await (await ask(`${ALPHA}/backups`, { token })).json());
  expect(backups).toMatchObject([{ id: 1, member: "db2", by: "admin", state: "failed", code: "cancelled" }]);
});
