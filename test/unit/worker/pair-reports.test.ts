/**
 * What is reported of a pair with `sync 1 degrade` and the timing `economy`, whose coordinator is evicted, taken over
 * or away. Spec: INCIDENT-1, INCIDENT-2, VALIDATE-3
 */
import { evictDurableObject } from "cloudflare:test";
import { expect } from "vitest";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { formatUtcDateTime } from "#shared/domain/utc.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import type { Created } from "#shared/protocol/api.ts";
import { formatAvailability } from "#shared/protocol/incident-text.ts";
import { zIncident, zIncidents } from "#shared/protocol/incidents.ts";
import { zProduction } from "#shared/protocol/production.ts";
import { it } from "./fixtures.ts";
import { endStream, position, ScriptedMember } from "./members.ts";
import {
  ask,
  eventsOf,
  isWhole,
  killPrimary,
  pass,
  round,
  roundsUntil,
  type Service,
  status,
  stub,
} from "./service.ts";
import { ALPHA } from "./subscriber.ts";

const list = async () => zIncidents.parse(await (await ask(`${ALPHA}/incidents`)).json());
const report = async (id: number) => zIncident.parse(await (await ask(`${ALPHA}/incidents/${id}`)).json());
const codes = async () => (await status()).problems?.map(({ code }) => code);
const takeOver = async () =>
  expect((await ask(`${ALPHA}/commands`, { body: { command: "coordinator-takeover" } })).ok).toBe(true);

const SYNC = { durability: "sync", sync: { k: 1, onLoss: "degrade" } };

async function foundPair(durability: object = SYNC): Promise<Service> {
  const members = [{ name: "db1" }, { name: "db2" }];
  const body = { name: "alpha", members, primary: "db1", settings: TIMINGS.economy, ...durability };
  const { tokens } = await (await ask("/v1/dataservices", { body })).json<Created>();
  const scripted = tokens.map(({ host, token }) => [host, new ScriptedMember(host, token)]);
  const pair: Service = { members: Object.fromEntries(scripted), tokens: {} };
  await roundsUntil(pair, () => isWhole(1));
  await roundsUntil(pair, async () => durability !== SYNC || (await status()).durability.k === 1);
  await rest(pair, 4);
  return pair;
}

async function rest(pair: Service, polls: number, silent: string[] = []): Promise<void> {
  for (let count = 0; count < polls; count += 1) {
    pass(5_960);
    await round(pair, { silent });
  }
}

function reboot(member: ScriptedMember): void {
  if (member.isOpen()) member.die();
  else endStream(member);
  const startCount = member.poll.startCount + 1;
  member.poll = { ...member.poll, startCount, seq: 0, nonce: null, nonceClocks: null, place: `boot-${startCount}` };
}

it("a power failure of all hosts counts as downtime for its whole length, even if the coordinator has to take over when it restarts", async () => {
  const pair = await foundPair();
  const cutMs = Date.now();
  Object.values(pair.members).forEach(reboot);
  await evictDurableObject(stub());
  pass(43_000);
  await takeOver();
  // The primary's poll is then the one that completes the takeover.
  const replicaFirst = { ...pair, members: { db2: pair.members.db2, db1: pair.members.db1 } } as Service;
  await roundsUntil(replicaFirst, async () => (await status()).epoch === 2 && (await status()).primary !== null, {
    apartMs: 500,
  });
  const found = await report(1);
  expect(found.isAtMost).toBe(true);
  expect(found.fromWallMs).toBeLessThanOrEqual(cutMs);
  expect(found.fromWallMs).toBeGreaterThan(cutMs - 12_000);
  expect((await list()).availability?.unplannedMs).toBeGreaterThan(43_000);
});

it("if the primary's agent could not reach the coordinator when its server died, the incident is dated from the agent's previous poll", async () => {
  const pair = await foundPair();
  const diedMs = Date.now();
  killPrimary(pair);
  pass(6_500);
  pair.members.db1.poll.unansweredMs = 6_500;
  await round(pair);
  const found = await report(1);
  expect(found.isAtMost).toBe(true);
  expect(diedMs - found.fromWallMs).toBe(20);
});

it("an incident in which the primary refuses writes starts at the last poll that did not report the refusal", async () => {
  const pair = await foundPair();
  const troubles = [{ code: "wraparound" as const, detail: "database app", names: ["transaction"] }];
  const refusedMs = Date.now();
  pair.members.db1.server.health = { ...UNKNOWN_HEALTH, troubles };
  await rest(pair, 1);
  expect(await report(1)).toMatchObject({ isAtMost: true, fromWallMs: refusedMs - 20 });
});

it("a wait for a replica whose host was replaced ends as an incident when the commits continue", async () => {
  const pair = await foundPair();
  pair.members.db2.poll.streamTag = "4f07c2";
  await rest(pair, 3);
  expect(pair.members.db1.server.sync?.members).toEqual(["db2--4f07c2"]);
  pass(3_000);
  pair.members.db1.server.health = { ...UNKNOWN_HEALTH, ackWaitMs: 2_000 };
  await round(pair);
  pair.members.db1.server.health = UNKNOWN_HEALTH;
  await rest(pair, 2);
  expect((await report(1)).toWallMs).not.toBeNull();
  expect(await status()).not.toHaveProperty("writesInDoubt");
});

it("a wait for replicas is reported less than 2 s too long, even if one probe sees it at once and the next after its end is late", async () => {
  const pair = await foundPair({ durability: "sync", sync: { k: 1, onLoss: "block" } });
  pass(2_000);
  pair.members.db1.server.health = { ...UNKNOWN_HEALTH, ackWaitMs: 2_000 };
  await round(pair);
  // The wait ends after 3 s, just after a probe. On a busy host, the next probe is reported 1.2 s later.
  pass(1_000 + 1_200);
  pair.members.db1.server.health = UNKNOWN_HEALTH;
  await round(pair);
  const { cause, durationMs } = await report(1);
  expect(cause.code).toBe("commits-wait");
  expect(durationMs).toBeGreaterThanOrEqual(3_000);
  expect(durationMs).toBeLessThan(5_000);
});

it("time in which no member polls does not count as available, neither during the silence nor after polls resume", async () => {
  const pair = await foundPair();
  pass(600_000);
  for (const isOver of [false, true]) {
    if (isOver) await round(pair);
    const all = await list();
    expect(all.availability?.unobservedMs).toBeCloseTo(600_000, -3);
    expect(all.availability?.percent).toBeLessThan(5);
    expect(formatAvailability(all)).toMatch(/Not observed, and not counted as available: 10 min/);
  }
});

it("time in which only the replica reports is not counted as available", async () => {
  const pair = await foundPair();
  await takeOver();
  await rest(pair, 10, ["db1"]);
  expect((await list()).availability?.unobservedMs).toBeGreaterThan(59_000);
  await rest(pair, 2);
  expect((await list()).availability?.unobservedMs).toBeCloseTo(66_000, -3);
});

it("an eviction of the Durable Object between two polls does not lower the reported availability", async () => {
  const pair = await foundPair();
  await evictDurableObject(stub());
  await rest(pair, 3);
  expect(await list()).toMatchObject({ incidents: [], availability: { percent: 100, unobservedMs: 0 } });
});

for (const [silent, cause] of [
  ["db1", "agent-silent"],
  ["db2", "commits-wait"],
] as const)
  it(`the status says that writes are in doubt once the poll of ${silent} is a second overdue`, async () => {
    const pair = await foundPair();
    expect(await status()).not.toHaveProperty("writesInDoubt");
    await rest(pair, 1, [silent]);
    pass(1_200);
    expect((await status()).writesInDoubt).toBe(cause);
    await round(pair);
    expect(await status()).not.toHaveProperty("writesInDoubt");
  });

for (const hosts of [["db2"], ["db1", "db2"]] as const)
  it(`a quick reboot of ${hosts.join(" and ")} is not mistaken for a second agent with the same name`, async () => {
    const pair = await foundPair();
    for (const host of hosts) reboot(pair.members[host]);
    if (hosts.length === 2) await evictDurableObject(stub());
    const seen = new Set<string>();
    for (let second = 0; second < 50; second += 1) {
      await round(pair, { apartMs: 500 });
      for (const code of (await codes()) ?? []) seen.add(code);
    }
    expect([...seen]).toContain("agent-restarted");
    expect([...seen]).not.toContain("second-agent");
    expect(JSON.stringify(await eventsOf("problem-raised"))).not.toMatch(/second-agent|agent-restarted/);
  });

for (const [when, isEvicted] of [
  ["restarted", true],
  ["unreachable", false],
] as const)
  it(`an incident report says that the number of cut sessions is unknown if the primary died while the coordinator was ${when}`, async () => {
    const pair = await foundPair();
    killPrimary(pair);
    if (isEvicted) await evictDurableObject(stub());
    pass(60_000);
    await roundsUntil(pair, () => isWhole(2, ["db1"]));
    expect((await report(1)).sessions).toBe("All on db1 were cut. How many is not known.");
  });

async function loseWrites(): Promise<Service> {
  const pair = await foundPair({ durability: "async" });
  pair.members.db1.server.position = position("0/3000370");
  await rest(pair, 1, ["db2"]);
  endStream(pair.members.db2);
  await roundsUntil(pair, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 1_000 });
  return pair;
}

it("the problem `writes-lost` says when the lost writes were made, and advises recovering the old primary before acknowledging the loss", async () => {
  await loseWrites();
  const { fromWallMs = 0, toWallMs = 0 } = (await report(1)).loss.window ?? {};
  const problem = (await status()).problems?.find(({ code }) => code === "writes-lost");
  const window = `from ${formatUtcDateTime(fromWallMs)} to ${formatUtcDateTime(toWallMs)} UTC`;
  expect(problem?.detail).toMatch(new RegExp(`^Check the writes ${window}\\. db1 had writes .* at least 880 bytes`));
  expect(problem?.commands).toEqual(["datasource db1 recover", "datasource db1 acknowledge"]);
});

it("after a coordinator restart, a failover reports only the last seconds of writes as possibly lost, not the whole epoch", async () => {
  const pair = await foundPair({ durability: "async" });
  await rest(pair, 10);
  const lostMs = Date.now();
  await evictDurableObject(stub());
  endStream(pair.members.db2);
  await roundsUntil(pair, () => isWhole(2, ["db1"]), { silent: ["db1"], apartMs: 1_000 });
  const { fromWallMs = 0 } = (await report(1)).loss.window ?? {};
  expect(fromWallMs).toBeLessThan(lostMs - 6_000);
  expect(fromWallMs).toBeGreaterThan(lostMs - 15_000);
});

it("the problem `writes-lost` stays listed while no member reports, and during a coordinator's takeover", async () => {
  await loseWrites();
  pass(60_000);
  expect(await codes()).toEqual(["no-member-heard", "writes-lost"]);
  await takeOver();
  expect(await codes()).toEqual(["coordinator-taking-over", "writes-lost"]);
});

it("production checks that depend on the members' reports are unknown while they do not report", async () => {
  const pair = await foundPair();
  const connector = { pid: 7, state: "online" as const, created: 0, active: 0, targets: [] };
  pair.members.db1.poll.connector = { ...connector, forecast: { keepsSessions: true, wouldCut: [] } };
  await rest(pair, 1);
  const lacks = async () => {
    const { items } = zProduction.parse(await (await ask(`${ALPHA}/production`)).json());
    return Object.fromEntries(items.map((item) => [item.topic, item.lacks]));
  };
  expect(await lacks()).toMatchObject({ durability: null, sessions: null, backups: "no-backup-tool" });
  pass(60_000);
  expect(await lacks()).toMatchObject({ durability: "unknown", sessions: "unknown", backups: "no-backup-tool" });
  await evictDurableObject(stub());
  expect(await lacks()).toMatchObject({ sessions: "unknown", backups: "unknown", alerts: "no-webhook" });
});

it("a primary whose host was away is reported as silent, although its agent then says that its lease had expired", async () => {
  const pair = await foundPair();
  pass(9_000);
  reboot(pair.members.db1);
  pair.members.db1.poll.releaseCause = "lease-lost";
  await roundsUntil(pair, async () => (await status()).epoch === 2 && (await status()).primary !== null, {
    apartMs: 500,
  });
  expect(await report(1)).toMatchObject({
    cause: { text: "db1 fell silent" },
    evidence: ["Its host was booted again before its agent returned."],
  });
});

it("an incident that began with waiting commits names the loss of the primary's host, although no failover starts", async () => {
  const pair = await foundPair({ durability: "sync", sync: { k: 1, onLoss: "block" } });
  pair.members.db1.server.health = { ...UNKNOWN_HEALTH, ackWaitMs: 2_000 };
  await rest(pair, 10, ["db2"]);
  expect((await report(1)).cause.code).toBe("commits-wait");
  await rest(pair, 6, ["db1"]);
  const { cause, timeline } = await report(1);
  expect(cause.code).toBe("agent-silent");
  expect(timeline.map(({ text }) => text)).toContain("Before this failure, commits had waited for a replica.");
});

it("an incident that is dated back to a replica's silence is an upper bound, because commits may have gone on", async () => {
  const pair = await foundPair({ durability: "sync", sync: { k: 1, onLoss: "block" }, settings: {} });
  const poll = async (count: number, silent: string[]) => {
    for (let done = 0; done < count; done += 1) await round(pair, { silent, apartMs: 400 });
  };
  await poll(20, []);
  await poll(10, ["db2"]);
  pair.members.db1.die();
  await poll(1, ["db2"]);
  const [newest] = (await list()).incidents;
  expect(newest).toMatchObject({ cause: { code: "server-died" }, isAtMost: true });
  expect(newest!.durationMs).toBeGreaterThan(3_000);
});

it("an incident whose end is seen after a pause between polls is an upper bound", async () => {
  const pair = await foundPair({ durability: "sync", sync: { k: 1, onLoss: "block" }, settings: {} });
  for (let count = 0; count < 20; count += 1) await round(pair, { apartMs: 400 });
  pair.members.db1.server.health = { ...UNKNOWN_HEALTH, ackWaitMs: 3_000 };
  await round(pair);
  expect((await list()).incidents[0]).toMatchObject({ toWallMs: null, isAtMost: false });
  pair.members.db1.server.health = UNKNOWN_HEALTH;
  pass(1_700);
  await round(pair);
  expect((await list()).incidents[0]).toMatchObject({ toWallMs: expect.any(Number), isAtMost: true });
});
