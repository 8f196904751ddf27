/** What the coordinator tells a MariaDB replica that has diverged, and says of its errant transactions. Spec: RECOVER-1 */
import { expect, test } from "vitest";
import { buildDivergence } from "#shared/core/cluster/members/errant.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { type MemberServerReport, UNKNOWN_HEALTH, type Errant } from "#shared/domain/messages.ts";
import { ask, type Cluster, MEMBERS, runningCluster, setDurable } from "./builders.ts";
import { killServer, live, say, serverOf } from "./living.ts";

const FLUSHED: Errant = {
  count: 1,
  gtids: "after 0-1-10 up to 0-2-11",
  listed: [{ gtid: "0-2-11", statement: "FLUSH STATUS" }],
  unread: 0,
  isHarmless: true,
};

function withErrant(errant: Errant | undefined, more: Partial<MemberServerReport> = {}): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { server: { engine: "mariadb" } });
  const { position } = serverOf(cluster, "db2");
  const health = {
    ...UNKNOWN_HEALTH,
    errant,
    troubles: [{ code: "replay-failed" as const, detail: "1950 out of order" }],
  };
  say(cluster, "db2", {
    server: { position: position && { ...position, own: "0-2-11" }, receiver: { state: "none" }, health, ...more },
  });
  live(cluster, 2_000);
  return cluster;
}

const divergence = ({ state }: Cluster, host: string) => {
  const poll = state.live.hosts[host]?.poll;
  return poll && buildDivergence(state, poll)?.diverged;
};

test("a reply tells an agent about errant transactions only if its own server has them", () => {
  const cluster = withErrant(FLUSHED);
  expect(divergence(cluster, "db2")).toMatchObject({ primary: { member: "db1" }, mayRepair: true });
  expect(divergence(cluster, "db3")).toBeUndefined();
});

test.each([{ wroteOutsideReign: true }, { isDamaged: true }])(
  "a member with errant transactions (ones that the primary lacks) can be repaired only by a clone if it also reports %j",
  (more) => {
    expect(divergence(withErrant(FLUSHED, more), "db2")?.mayRepair).toBe(false);
  },
);

test("a member with errant transactions is not repaired without a clone if it needs a binary log that the primary has purged", () => {
  const cluster = withErrant(FLUSHED, { applied: 10 });
  say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, logStart: "0/B" } } });
  live(cluster, 2_000);
  expect(divergence(cluster, "db2")?.mayRepair).toBe(false);
});

// Spec: REBUILD-4
test.each([
  ["changed no data", FLUSHED, undefined],
  ["changed data", { ...FLUSHED, isHarmless: false }, [{ amount: { bytes: 1 } }]],
  ["are never named", undefined, [{}]],
])(
  "an automatic rebuild waits for the member's report on its errant transactions (case: the transactions %s)",
  (_, errant, lostWrites) => {
    const cluster = withErrant(undefined);
    say(cluster, "db2", { rebuild: { method: "clone", hasData: true } });
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRebuild: true } });
    live(cluster, 2_000);
    expect(cluster.state.durable.plan).toMatchObject({ member: "db2", step: { kind: "verifying" } });
    say(cluster, "db2", { server: { health: { ...UNKNOWN_HEALTH, errant } } });
    // A repair of harmless statements first lets their script end.
    live(cluster, 5_000);
    expect(cluster.state.durable.plan?.step).not.toEqual({ kind: "verifying", isRebuilt: false });
    expect([cluster.state.durable.members["db2"]?.lostWrites]).toMatchObject([lostWrites]);
  },
);

test("the remedy for errant transactions suggests a clone only if they changed data", () => {
  const remedies = (errant: Errant) => listProblems(withErrant(errant).state).map(({ remedy }) => remedy);
  expect(remedies(FLUSHED).join()).not.toMatch(/provision|rebuild/);
  expect(remedies({ ...FLUSHED, isHarmless: false }).join()).toMatch(/needs a clone.*rebuilds its server/);
});

test("if replication fails on a missing row of a MEMORY table, the remedy is to convert the table to InnoDB and clone the replica", () => {
  const troubles = [{ code: "replay-failed" as const, detail: "1032 Can't find record", names: ["app.cache"] }];
  const { state } = withErrant(FLUSHED, { health: { ...UNKNOWN_HEALTH, errant: FLUSHED, troubles } });
  expect(listProblems(state)).toMatchObject([
    {
      remedy: expect.stringContaining("`ALTER TABLE app.cache ENGINE=InnoDB` on db1"),
      commands: ["datasource db2 provision"],
    },
  ]);
});

test("a write on a replica is reported even while there is no primary", () => {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { server: { engine: "mariadb" } });
  ask(cluster, { kind: "set-policy", policy: "manual" });
  live(cluster, 3_000);
  killServer(cluster, "db1");
  live(cluster, 8_000);
  const { position } = serverOf(cluster, "db2");
  say(cluster, "db2", {
    server: { position: position && { ...position, own: "0-2-11" }, receiver: { state: "none" } },
  });
  live(cluster, 2_000);
  expect(listProblems(cluster.state).filter(({ code }) => code === "diverged")).toMatchObject([
    { member: "db2", detail: expect.stringContaining("cannot take over"), commands: [] },
  ]);
});
