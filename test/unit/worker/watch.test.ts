/** A watched dataservice through the API. Spec: TRIAL-1, TRIAL-2, TRIAL-3, TRIAL-5 */
import { expect } from "vitest";
import type { Created, Events } from "#shared/protocol/api.ts";
import { zHostView } from "#shared/protocol/hosts.ts";
import { zReadiness } from "#shared/protocol/readiness.ts";
import { buildNotification } from "../../../worker/webhooks/notifications.ts";
import { it } from "./fixtures.ts";
import { ScriptedMember } from "./members.ts";
import { ask, CREATE, operations, refusedWith, round, roundsUntil, type Service, status } from "./service.ts";
import { zReply } from "#shared/domain/wire/reply.ts";

const ALPHA = "/v1/dataservices/alpha";
const { primary: _, ...WITHOUT_PRIMARY } = CREATE;

async function watchedService(): Promise<Service> {
  const created = await (await ask("/v1/dataservices", { body: { ...WITHOUT_PRIMARY, watch: true } })).json<Created>();
  const tokens = Object.fromEntries(created.tokens.map(({ host, token }) => [host, token]));
  const member = (name: string): ScriptedMember => {
    const made = new ScriptedMember(name, tokens[name] ?? "");
    const watch = { lacks: [], manager: { state: "paused", name: "Patroni", remedy: "" } as const, source: null };
    made.poll = { ...made.poll, watch };
    return made;
  };
  const service = { members: { db1: member("db1"), db2: member("db2"), db3: member("db3") }, tokens };
  await lead(service, "db2");
  return service;
}

/** The other manager makes this member the primary. */
async function lead(service: Service, primary: string): Promise<void> {
  for (const member of Object.values(service.members)) {
    const writable = member.name === primary;
    member.server = {
      ...member.server,
      report: { state: "running", inRecovery: !writable, writable },
      receiver: writable ? { state: "none" } : { state: "streaming", upstream: null },
    };
  }
  await round(service);
  await round(service);
}

it("creating a dataservice without a primary is refused outside watch mode", async () => {
  expect(await refusedWith(await ask("/v1/dataservices", { body: WITHOUT_PRIMARY }), "invalid-request")).toContain(
    "primary",
  );
});

it("in watch mode, the host details, the status, `validate` and the metrics all say that Interrex only watches, and name the primary", async () => {
  const { members, tokens } = await watchedService();
  expect(zReply.parse(members.db1.reply)).toMatchObject({ watched: true, commands: [], lease: null });
  const view = zHostView.parse(await (await ask(`${ALPHA}/hosts/db1`, { token: tokens["db1"]! })).json());
  expect(view).toMatchObject({ watched: true, primary: "db2" });
  expect(await status()).toMatchObject({ founded: false, primary: "db2", problems: [], watch: { lacks: [] } });
  const readiness = zReadiness.parse(await (await ask(`${ALPHA}/readiness`)).json());
  expect(readiness).toMatchObject({ isWatched: true, ready: true, successor: "db1" });
  const metrics = await (await ask("/metrics")).text();
  expect(metrics).toContain('interrex_watched{dataservice="alpha"} 1');
  expect(metrics).toContain('interrex_primary{dataservice="alpha",member="db2"} 1');
});

it("requests that would change a server are refused in watch mode", async () => {
  await watchedService();
  expect(await refusedWith(await ask(`${ALPHA}/commands`, { body: { command: "switch" } }), "only-watched")).toContain(
    "`adopt`",
  );
  await refusedWith(await ask(`${ALPHA}/backups`, { body: {} }), "only-watched");
  await refusedWith(await ask(`${ALPHA}/rotation`, { body: { secrets: ["replication"] } }), "only-watched");
  expect((await ask(`${ALPHA}/rotation`, { body: { secrets: ["peer-key"] } })).status).toBe(202);
});

it("in watch mode, a change of primary is logged as an event, and the command `adopt` then makes Interrex manage the new primary", async () => {
  const service = await watchedService();
  await lead(service, "db3");
  const { events } = await (await ask(`${ALPHA}/events?limit=1000`)).json<Events>();
  expect(events.filter(({ topic }) => topic === "watch")).toMatchObject([
    { kind: "watched-loss-over", data: { member: "db2", how: "read-only", successor: "db3" } },
  ]);
  expect((await ask(`${ALPHA}/commands`, { body: { command: "adopt" } })).status).toBe(202);
  await roundsUntil(service, async () => (await operations())[0]?.state !== "running", { apartMs: 100 });
  expect((await operations())[0]).toMatchObject({ command: "adopt", kind: "founding", state: "succeeded" });
  expect((await operations())[0]?.transcript).toEqual([
    "VERIFYING THAT 'db3@alpha' IS THE ONLY MASTER, AND THAT ALL OTHERS REPLICATE FROM IT",
    "ADOPT THE SERVING MASTER 'db3@alpha'",
    "PUT THE NEW MASTER 'db3@alpha' ONLINE",
    "'db3@alpha' HOLDS ITS LEASE, AND EVERY SLAVE FOLLOWS IT",
    "ADOPTION OF 'db3@alpha' WAS SUCCESSFUL",
  ]);
  expect(Object.values(service.members).flatMap(({ obeyed }) => obeyed.map(({ kind }) => kind))).toEqual([
    "follow",
    "follow",
    "adopt",
  ]);
  await refusedWith(await ask(`${ALPHA}/commands`, { body: { command: "adopt" } }), "wrong-state");
});

it("a loss of the primary in watch mode sends a notification, but pages nobody", () => {
  const loss = { member: "db1", how: "stopped", seenWallMs: 0, couldActWallMs: 300, wouldChoose: "db2", whyNobody: "" };
  const [news] = buildNotification({ id: 1, event: { kind: "watched-loss", ...loss }, dataservice: "alpha" }, null);
  expect(news).toEqual({ text: expect.stringContaining("Interrex would have chosen db2"), incident: null });
});

// Spec: SETTING-6
it("in watch mode, the data for `validate` names the host with the longest pause between polls", async () => {
  const service = await watchedService();
  for (let count = 0; count < 12; count += 1) await round(service, { silent: ["db1"], apartMs: 200 });
  await round(service);
  const { tolerance } = zReadiness.parse(await (await ask(`${ALPHA}/readiness`)).json());
  expect(tolerance?.longest?.host).toBe("db1");
});
