/** What is reported of times without writes. Spec: INCIDENT-1, INCIDENT-2 */
import { evictDurableObject, runInDurableObject } from "cloudflare:test";
import { expect } from "vitest";
import { zIncident, zIncidents } from "#shared/protocol/incidents.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { UNKNOWN_HEALTH, type SessionMoves } from "#shared/domain/messages.ts";
import { parseLsn, formatLsn } from "#shared/domain/position.ts";
import { formatAvailability } from "#shared/protocol/incident-text.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { it } from "./fixtures.ts";
import type { Send } from "./members.ts";
import {
  ask,
  eventsOf,
  isWhole,
  killPrimary,
  pass,
  refusedWith,
  rest,
  round,
  roundsUntil,
  send,
  type Service,
  status,
  stored,
  stub,
} from "./service.ts";
import { ALPHA, received, subscribe } from "./subscriber.ts";

const list = async () => zIncidents.parse(await (await ask(`${ALPHA}/incidents`)).json());
const report = async (id: number) => zIncident.parse(await (await ask(`${ALPHA}/incidents/${id}`)).json());

/** Every second all members' logs grow, and they poll. */
async function write(service: Service, seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second += 1) {
    for (const { server } of Object.values(service.members))
      if (server.position)
        server.position = { ...server.position, lsn: formatLsn(parseLsn(server.position.lsn) + 64n) };
    await rest(service, 1);
  }
}

async function pausePrimary(service: Service, seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second += 1) await round(service, { silent: ["db1"], apartMs: 500 });
}

it("no incident is recorded for the first start of a dataservice, or for a primary's agent that polls a little late", async ({
  service,
}) => {
  await rest(service, 3);
  for (let count = 0; count < 3; count += 1) await round(service, { silent: ["db1"], apartMs: 400 });
  await rest(service, 3);
  expect(await list()).toMatchObject({ incidents: [], availability: { percent: 100, unobservedMs: 0 } });
  expect(await (await ask(`${ALPHA}/last-incident`)).json()).toEqual({ incident: null });
  await refusedWith(await ask(`${ALPHA}/incidents/1`), "not-found");
});

it("with a long poll interval, the incident list warns that short pauses in writes can be missing, and gives their maximum length", async ({
  service,
}) => {
  await rest(service, 3);
  expect(await list()).not.toHaveProperty("resolutionMs");
  const changed = ask(`${ALPHA}/settings`, { method: "PATCH", body: TIMINGS.economy });
  await rest(service, 3);
  await changed;
  expect(formatAvailability(await list())).toMatch(/pauses of up to 12(\.0)? s can be missing/);
});

it("the incident of a silent primary starts at its last poll, and its last writes count as possibly lost", async ({
  service,
}) => {
  // workerd may evict the object while the test talks to the receiver, and the object then forgets the last poll.
  const webhook = await subscribe({ events: ["failover-completed"] });
  await rest(service, 3);
  const lostMs = Date.now();
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 250 });
  await round(service, { silent: ["db1"] });
  const found = await report(1);
  expect(found).toMatchObject({
    kind: "failover",
    isAtMost: true,
    cause: { code: "agent-silent" },
    loss: { verdict: "possible" },
  });
  expect(Math.abs(found.fromWallMs - lostMs)).toBeLessThan(100);
  expect(found.loss.window?.fromWallMs).toBeLessThan(lostMs);
  expect(found.loss.window?.toWallMs).toBeGreaterThan(lostMs + 5_000);
  expect((await list()).availability?.unplannedMs).toBe(found.durationMs);
  const [letter] = (await received(webhook, 1)).letters;
  expect(JSON.parse(letter!.body).incident).toMatchObject({ id: 1, durationMs: found.durationMs, loss: found.loss });
});

it("a failover's incident report says how many client sessions the connectors moved to the new primary, and how many they cut", async ({
  service,
}) => {
  const { db3 } = service.members;
  const reportMoves = (moves: Pick<SessionMoves, "parked" | "moved" | "cut">) => {
    const forecast = { keepsSessions: true, wouldCut: [], failover: { kept: 2, cut: [] } };
    const sessions = { epoch: 1, leaving: 0, ...moves };
    const connector = { pid: 7, state: "online" as const, created: 3, active: 3, targets: [], forecast, sessions };
    db3.poll = { ...db3.poll, protocol: PROTOCOL_VERSION, connector };
  };
  await rest(service, 2);
  reportMoves({ parked: 3, moved: 0, cut: [] });
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  expect((await report(1)).sessions).toMatch(/^All on db1 were cut/);
  reportMoves({ parked: 0, moved: 2, cut: [{ reason: "cursors", count: 1 }] });
  await rest(service, 2);
  expect((await report(1)).sessions).toBe(
    "Moved by connectors: 2. Cut by them: 1, namely 1 (cursors: they have open cursors). Any others on db1 were cut.",
  );
  expect((await status()).routers).toMatchObject([{ failover: { kept: 2 } }]);
});

it("the notification that `writes-lost` is resolved contains the corrected incident report", async ({ service }) => {
  const webhook = await subscribe({ events: ["problem-resolved"] });
  const wait = async (seconds: number) => {
    for (let count = 0; count < seconds; count += 1) await round(service, { silent: ["db1"], apartMs: 500 });
  };
  killPrimary(service);
  await wait(55);
  await ask(`${ALPHA}/commands`, { body: { command: "datasource-acknowledge", member: "db1" } });
  await wait(8);
  const [letter] = (await received(webhook, 1)).letters;
  expect(JSON.parse(letter!.body)).toMatchObject({
    data: { code: "writes-lost" },
    incident: {
      id: 1,
      loss: {
        text: expect.stringMatching(
          /in doubt: commits were asynchronous, .* known\. The loss was acknowledged by admin\.$/,
        ),
      },
    },
  });
});

it("after the old primary's host is replaced, the incident report no longer expects that member to return", async ({
  service,
}) => {
  await rest(service, 2);
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 250 });
  await round(service, { silent: ["db1"] });
  expect((await report(1)).loss.text).toMatch(/corrected when db1 returns\.$/);
  expect((await ask(`${ALPHA}/members/db1/replace`, { body: { force: true } })).ok).toBe(true);
  expect((await report(1)).loss).toMatchObject({ verdict: "possible", text: expect.stringMatching(/not known\.$/) });
});

it("the incident report still says that writes may be lost if the old primary returns with part of its log missing", async ({
  service,
}) => {
  await rest(service, 2);
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 250 });
  await round(service, { silent: ["db1"] });
  expect((await report(1)).loss.text).toMatch(/corrected when db1 returns\.$/);
  const { server } = service.members.db1;
  server.furthest = { ...server.position!, lsn: formatLsn(parseLsn(server.position!.lsn) + 64n) };
  await round(service);
  expect(await eventsOf("log-lost")).toHaveLength(1);
  expect((await report(1)).loss).toMatchObject({ verdict: "possible", text: expect.stringMatching(/not known\.$/) });
});

it("an incident that is open when the coordinator restarts is kept, and is closed when the failover completes", async ({
  service,
}) => {
  await rest(service, 2);
  killPrimary(service);
  await round(service, { silent: ["db2", "db3"] });
  expect(await report(1)).toMatchObject({ toWallMs: null, loss: { verdict: "unknown" } });
  await evictDurableObject(stub());
  await roundsUntil(service, () => isWhole(2, ["db1"]), { apartMs: 250 });
  expect((await list()).incidents).toMatchObject([{ toWallMs: expect.any(Number), cause: { code: "server-died" } }]);
});

it("the availability report counts time in which no host polled as unobserved", async ({ service }) => {
  await rest(service, 2);
  pass(60_000);
  await round(service);
  expect((await list()).availability?.unobservedMs).toBe(60_020);
});

it("a pause in steady writes is recorded as an incident only if it coincides with a silent host, and the incident ends when writes resume", async ({
  service,
}) => {
  await write(service, 5);
  await rest(service, 2);
  await write(service, 5);
  expect((await list()).incidents).toEqual([]);
  const stoppedMs = Date.now();
  await pausePrimary(service, 4);
  await rest(service, 3);
  const resumedMs = Date.now();
  await write(service, 5);
  const all = await list();
  expect(all.incidents).toMatchObject([{ kind: "interruption", isAtMost: true, loss: { verdict: "none" } }]);
  expect(Math.abs(all.incidents[0]!.fromWallMs - stoppedMs)).toBeLessThan(1_000);
  expect(Math.abs(all.incidents[0]!.toWallMs! - resumedMs)).toBeLessThan(1_000);
  expect(formatAvailability(all)).toMatch(
    /at least [\d.]+ %\. Without writes: up to [\d.]+ s unplanned, 0\.0 s planned/,
  );
});

it("a pause in writes is not recorded as an incident, even with a late poll, if the applications have made equally long pauses before", async ({
  service,
}) => {
  await write(service, 5);
  await rest(service, 6);
  await write(service, 5);
  await round(service, { apartMs: 600 });
  await rest(service, 2);
  await write(service, 5);
  expect((await list()).incidents).toEqual([]);
});

it("no incident is recorded if the log position seems to stand still only because polls repeat an old probe of the server", async ({
  service,
}) => {
  await write(service, 5);
  const repeat: Send = (poll, token) =>
    send({ ...poll, server: poll.server && { ...poll.server, lookedAfter: null } }, token);
  for (let count = 0; count < 2; count += 1) {
    pass(1_700);
    for (const member of Object.values(service.members)) await member.speak(repeat);
  }
  await write(service, 5);
  expect((await list()).incidents).toEqual([]);
});

it("no incident is recorded if polls repeat an old probe of the server while their agents hear no replies", async ({
  service,
}) => {
  await write(service, 5);
  const loseReply =
    (unansweredMs: number | undefined): Send =>
    (poll, token) =>
      send({ ...poll, unansweredMs }, token).then(() => Response.error());
  for (const member of Object.values(service.members)) await member.speak(loseReply(undefined));
  for (const unansweredMs of [1_000, 2_000, 3_000]) {
    pass(1_000);
    for (const member of Object.values(service.members)) await member.speak(loseReply(unansweredMs));
  }
  await write(service, 5);
  expect((await list()).incidents).toEqual([]);
});

it("an incident that began while the coordinator was down is dated from the primary's last write", async ({
  service,
}) => {
  await rest(service, 2);
  pass(40_000);
  killPrimary(service);
  const lostMs = Date.now() - 3_000;
  await evictDurableObject(stub());
  for (const { poll } of Object.values(service.members))
    Object.assign(poll, { unansweredMs: 39_000, logGrewMsAgo: 3_000 });
  await round(service);
  for (const { poll } of Object.values(service.members))
    Object.assign(poll, { unansweredMs: undefined, logGrewMsAgo: undefined });
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  const found = await report(1);
  expect(found).toMatchObject({ isAtMost: true, cause: { code: "server-died" } });
  expect(Math.abs(found.fromWallMs - lostMs)).toBeLessThan(200);
});

it("an incident is opened when the primary refuses all writes, and ends when it accepts them again", async ({
  service,
}) => {
  await rest(service, 2);
  const { server } = service.members.db1;
  const troubles = [{ code: "wraparound" as const, detail: "database app", names: ["transaction"] }];
  server.health = { ...UNKNOWN_HEALTH, troubles };
  await write(service, 6);
  expect(await report(1)).toMatchObject({
    toWallMs: null,
    cause: { code: "writes-refused" },
    evidence: [expect.stringMatching(/wraparound/)],
  });
  server.health = UNKNOWN_HEALTH;
  await rest(service, 1);
  expect((await list()).incidents).toMatchObject([{ kind: "interruption", toWallMs: expect.any(Number) }]);
});

it("the time in which a smart shutdown of the primary refuses new clients is an incident, although open sessions still write", async ({
  service,
}) => {
  await write(service, 3);
  const troubles = [{ code: "server-stopping" as const, detail: "it waits for 1 session to end", names: ["4711"] }];
  service.members.db1.server.health = { ...UNKNOWN_HEALTH, troubles };
  const stoppedMs = Date.now();
  await write(service, 10);
  expect(await report(1)).toMatchObject({ toWallMs: null, isAtMost: true, cause: { code: "writes-refused" } });
  service.members.db1.server.health = UNKNOWN_HEALTH;
  killPrimary(service);
  await roundsUntil(service, async () => (await report(1)).toWallMs !== null);
  const { incidents } = await list();
  expect(incidents).toMatchObject([{ cause: { code: "server-died" } }]);
  expect(incidents[0]?.fromWallMs).toBeLessThan(stoppedMs + 1_500);
});

it("the time that is missing from a coordinator's restored storage does not count as available", async ({
  service,
}) => {
  await rest(service, 3);
  const [past, copiedMs] = [await stored(), Date.now()];
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  await rest(service, 30);
  await runInDurableObject(stub(), (_, { storage }) => {
    for (const table of ["state", "lease"])
      storage.sql.exec(`UPDATE ${table} SET body = ?`, (past[table] as { body: string }[])[0]?.body ?? "");
    storage.sql.exec("DELETE FROM reigns WHERE epoch > 1; DELETE FROM incidents");
  });
  await evictDurableObject(stub());
  const missingMs = Date.now() - copiedMs;
  await rest(service, 5);
  expect((await status()).coordinator.state).toBe("restored");
  expect((await list()).availability?.unobservedMs).toBeGreaterThanOrEqual(missingMs);
});

it("an incident report changes to 'nothing was lost' when the old primary returns intact, even if it lost writes in the past", async ({
  service,
}) => {
  await rest(service, 2);
  const { db1 } = service.members;
  const losses = [{ incarnation: "earlier", wallMs: Date.now() - 60_000, paths: [] }];
  db1.poll = { ...db1.poll, rebuild: { method: "refuse", hasData: true, losses } };
  await rest(service, 2);
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 250 });
  expect((await report(1)).loss.verdict).toBe("possible");
  await rest(service, 3);
  expect((await report(1)).loss.text).toMatch(/^Nothing was lost: db1 has returned.* synchronous_commit for itself/);
  expect((await status()).problems?.filter(({ code }) => code === "writes-lost")).toHaveLength(1);
});

it("a failover to a replica with replication filters does not say that nothing was lost", async ({ service }) => {
  const troubles = [{ code: "replication-filters" as const, detail: "replicate_ignore_table" }];
  for (const { server } of [service.members.db2, service.members.db3]) server.health = { ...UNKNOWN_HEALTH, troubles };
  await rest(service, 2);
  killPrimary(service);
  await roundsUntil(service, () => isWhole(2, ["db1"]));
  expect((await report(1)).loss).toMatchObject({ verdict: "possible", text: expect.stringMatching(/^What the repl/) });
});
