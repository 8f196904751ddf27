/** Hosts that join and leave a dataservice while it runs. Spec: HOSTS-1 */
import { describe, expect, test } from "vitest";
import type { HostChange } from "#shared/domain/host-change.ts";
import { step } from "#shared/core/cluster/step.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import { ask, createdCluster, healthyPoll, runningCluster, setDurable, type Cluster } from "./builders.ts";
import { killServer, live, liveUntil, restartCoordinator, say } from "./living.ts";
import { round, synchronous } from "./synchronous.ts";

function change(cluster: Cluster, asked: HostChange): ClusterStep["answer"] {
  const event = { kind: "hosts", at: cluster.atMs, wallMs: cluster.atMs, change: asked, by: "operator" } as const;
  const result = step(cluster.state, event);
  cluster.state = result.state;
  return result.answer;
}

const ADD_DB5 = { kind: "add-member", name: "db5", priority: 100, neverPrimary: false } as const;
const DONE = { kind: "none" };

function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

/** Its agent reports for the first time: its server runs read-only. */
function join(cluster: Cluster, name: string): void {
  cluster.polls[name] = healthyPoll(name);
}

describe("a newly added member", () => {
  test("is OFFLINE, not FAILED, until its agent reports, and the remedy names `agent setup`", () => {
    const cluster = healthy();
    expect(change(cluster, ADD_DB5)).toEqual(DONE);
    live(cluster, 60_000);
    expect(cluster.state.durable.members["db5"]).toMatchObject({ state: "offline", role: "replica" });
    expect(listProblems(cluster.state)).toMatchObject([
      { member: "db5", remedy: expect.stringContaining("agent setup") },
    ]);
  });

  test("becomes ONLINE, and can be elected once the primary has confirmed the new list of electable members", () => {
    const cluster = healthy();
    change(cluster, ADD_DB5);
    join(cluster, "db5");
    liveUntil(cluster, () => cluster.state.durable.members["db5"]?.state === "online");
    liveUntil(cluster, () => cluster.state.durable.electorate.members.includes("db5"));
    expect(cluster.state.durable.electorate.unconfirmed).toEqual(["db5"]);
    // The primary says by which list it goes now.
    say(cluster, "db1", { electorateVersion: cluster.state.durable.electorate.version });
    liveUntil(cluster, () => cluster.state.durable.electorate.unconfirmed.length === 0);
    for (const member of ["db2", "db3", "db4"]) ask(cluster, { kind: "datasource-shun", member });
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.phase.kind === "reigning" && cluster.state.durable.epoch === 2);
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db5" });
  });

  test("is refused if its server belongs to another cluster", () => {
    const cluster = healthy();
    change(cluster, ADD_DB5);
    const stranger = healthyPoll("db5");
    if (stranger.server) stranger.server = { ...stranger.server, systemId: "another" };
    const event = { kind: "poll", at: cluster.atMs, wallMs: cluster.atMs, poll: stranger } as const;
    expect(step(cluster.state, event).answer).toMatchObject({ refusal: { code: "wrong-system" } });
  });

  test("makes a bootstrap that is still pending wait until its agent reports, and then becomes ONLINE", () => {
    const cluster = createdCluster();
    change(cluster, ADD_DB5);
    live(cluster, 2_000);
    expect(cluster.state.durable.phase.kind).toBe("founding");
    join(cluster, "db5");
    liveUntil(cluster, () => cluster.state.durable.electorate.members.includes("db5"));
    liveUntil(cluster, () => cluster.state.durable.members["db5"]?.state === "online");
  });
});

describe("removing a member", () => {
  test("makes the coordinator forget it, and the other members can still fail over after a coordinator restart", () => {
    const cluster = healthy();
    expect(change(cluster, { kind: "remove-member", name: "db4" })).toEqual(DONE);
    const { durable, live: now } = cluster.state;
    expect([durable.members, durable.identities, now.hosts].map((known) => Object.hasOwn(known, "db4"))).toEqual([
      false,
      false,
      false,
    ]);
    expect(durable.electorate.members).toEqual(["db1", "db2", "db3"]);
    restartCoordinator(cluster);
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.epoch === 2);
  });

  test("frees its name for a new member, even if it was once the primary", () => {
    const cluster = healthy();
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.members["db1"]?.reason.kind === "failed-over-to");
    live(cluster, 2_000);
    expect(change(cluster, { kind: "remove-member", name: "db1" })).toEqual(DONE);
    expect(change(cluster, { ...ADD_DB5, name: "db1" })).toEqual(DONE);
    // What it wrote as the primary may still be in its log.
    expect(cluster.state.durable.identities["db1"]).toMatchObject({ assumedEpoch: 1, isUnproven: true });
  });

  test.each<[string, Cluster["state"]["durable"]["durability"], string, string]>([
    ["the primary", "async", "db1", "primary-is-live"],
    ["an unknown member", "async", "constructor", "unknown-member"],
    ["a replica that synchronous commits need", "sync", "db2", "wrong-state"],
  ])("is refused for %s", (_, durability, name, code) => {
    const cluster = durability === "sync" ? synchronous({ k: 3 }) : healthy();
    const before = cluster.state.durable;
    expect(change(cluster, { kind: "remove-member", name })).toMatchObject({ refusal: { code } });
    expect(cluster.state.durable).toBe(before);
  });

  test("needs force if it is a former primary that was replaced by a forced failover, and so may still write", () => {
    const cluster = healthy();
    const { reigns } = cluster.state.durable;
    const next = {
      ...(reigns[0] as (typeof reigns)[number]),
      epoch: 2,
      member: "db2",
      parent: 1,
      proof: "asserted",
    } as const;
    cluster.state = {
      ...cluster.state,
      durable: {
        ...cluster.state.durable,
        epoch: 2,
        reigns: [...reigns, next],
        phase: { ...cluster.state.durable.phase, primary: "db2", epoch: 2 } as typeof cluster.state.durable.phase,
      },
    };
    const remove = { kind: "remove-member", name: "db1" } as const;
    expect(change(cluster, remove)).toMatchObject({ refusal: { code: "needs-force" } });
    expect(change(cluster, { ...remove, force: true })).toEqual(DONE);
  });

  test("is refused while an operation is under way", () => {
    const cluster = healthy();
    ask(cluster, { kind: "switch", to: "db2" });
    expect(change(cluster, { kind: "remove-member", name: "db3" })).toMatchObject({
      refusal: { code: "operation-under-way" },
    });
  });
});

describe("the member option never-primary", () => {
  test("keeps a member out of the replicas that must acknowledge commits", () => {
    const cluster = synchronous({ k: 1 });
    round(cluster);
    expect(change(cluster, { kind: "set-member", name: "db3", neverPrimary: true })).toEqual(DONE);
    round(cluster);
    const { syncTold } = cluster.state.durable;
    expect(Object.values(syncTold).flatMap(({ members }) => members)).not.toContain("db3");
  });

  test("lets a member replicate, but not be elected or be the target of a switch", () => {
    const cluster = healthy();
    for (const name of ["db2", "db3"]) change(cluster, { kind: "set-member", name, neverPrimary: true });
    live(cluster, 5_000);
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "online", neverPrimary: true });
    expect(cluster.state.durable.electorate.members).toEqual(["db1", "db4"]);
    expect(ask(cluster, { kind: "switch", to: "db2" }).answer).toMatchObject({
      refusal: { detail: expect.stringContaining("`member set db2 never-primary off`") },
    });
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.epoch === 2);
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db4" });
  });

  test("cannot be set on the current primary", () => {
    expect(change(healthy(), { kind: "set-member", name: "db1", neverPrimary: true })).toMatchObject({
      refusal: { code: "primary-is-live" },
    });
  });
});

describe("a host name", () => {
  test("must be unique, and at most 15 members can be added", () => {
    const cluster = healthy();
    expect(change(cluster, { ...ADD_DB5, name: "db2" })).toMatchObject({ refusal: { code: "wrong-state" } });
    expect(change(cluster, { kind: "add-router", name: "db2" })).toMatchObject({ refusal: { code: "wrong-state" } });
    for (let n = 5; n <= 15; n += 1) expect(change(cluster, { ...ADD_DB5, name: `db${n}` })).toEqual(DONE);
    expect(change(cluster, { ...ADD_DB5, name: "db16" })).toMatchObject({ refusal: { code: "wrong-state" } });
  });

  test("of a connector-only host is forgotten when that host is removed", () => {
    const cluster = healthy();
    expect(change(cluster, { kind: "add-router", name: "app2" })).toEqual(DONE);
    expect(change(cluster, { kind: "remove-router", name: "db2" })).toMatchObject({
      refusal: { code: "unknown-member" },
    });
    expect(change(cluster, { kind: "remove-router", name: "app2" })).toEqual(DONE);
    expect(Object.hasOwn(cluster.state.durable.identities, "app2")).toBe(false);
  });
});

test("a restored coordinator refuses to add a member until all hosts have reported", () => {
  const cluster = healthy();
  setDurable(cluster, {});
  ask(cluster, { kind: "coordinator-restored" });
  expect(change(cluster, ADD_DB5)).toMatchObject({ refusal: { code: "coordinator-restoring" } });
});

// Spec: HOSTS-2
test("a member can have a name like db5.example.com", () => {
  expect(change(healthy(), { ...ADD_DB5, name: "db5.example.com" })).toEqual(DONE);
});
