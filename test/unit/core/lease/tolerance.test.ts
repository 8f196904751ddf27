/** The coordinator is patient with silence, and quick on evidence. Spec: CALM-1 */
import { describe, expect, test } from "vitest";
import { isCoordinatorOverdue } from "#shared/core/member/promises.ts";
import { type Lease } from "#shared/domain/messages.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import {
  ask,
  begunPatch,
  clocksAt,
  type Cluster,
  endedPatch,
  frozenPatch,
  nextPoll,
  openPatch,
  pass,
  passWithout,
  phaseOf,
  poll,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  setDurable,
  tickOn,
} from "../builders.ts";
import { give, leaseOf, memberPhases, replyWith } from "../member-events.ts";
import { round, synchronous } from "../synchronous.ts";

/** The primary has just got a lease of the default timing. */
function tolerant(cluster = runningCluster()): Cluster {
  passWithout(cluster, 1_000, []);
  setDurable(cluster, { settings: DEFAULT_SETTINGS });
  poll(cluster, "db1", { ...openPatch(1), machine: "machine-1" });
  return cluster;
}

// Spec: LEASE-7
test("an extra poll does not shift the lease's renewal every second, and replicas are told to poll just after each renewal", () => {
  const cluster = tolerant();
  pass(cluster, 800);
  expect(poll(cluster, "db1", { leaseRemainingMs: 11_200 }).answer).toMatchObject({
    reply: { lease: null, nextPollMs: 200 },
  });
  expect(poll(cluster, "db2").answer).toMatchObject({ reply: { nextPollMs: 350 } });
  pass(cluster, 200);
  expect(poll(cluster, "db1", { leaseRemainingMs: 11_000 }).answer).toMatchObject({
    reply: { lease: { ttlMs: 12_000 }, nextPollMs: 1_000 },
  });
});

// Spec: ALONE-1
test.each([
  [12_000, 500],
  [60_000, 5_300],
])(
  "under a lease of %i ms, the primary asks the other members for promises once the coordinator's reply is %i ms late",
  (ttlMs, lateMs) => {
    const member = memberPhases.open();
    give(member, replyWith(member, { lease: { ...(leaseOf(4) as Lease), ttlMs } }));
    const dueMs = member.atMs + 1_000 + lateMs;
    expect([dueMs - 1, dueMs].map((ms) => isCoordinatorOverdue(member.state, clocksAt(ms)))).toEqual([false, true]);
  },
);

// Spec: PROOF-7
test("after its own outage, the coordinator ends the lease only on a fresh poll from a member, not on a queued poll or a connector's", () => {
  const cluster = runningCluster();
  const waited = nextPoll(cluster, "db2");
  pass(cluster, 9_000);
  send(cluster, { kind: "poll", poll: waited });
  poll(cluster, ROUTER);
  expect(phaseOf(cluster).kind).toBe("reigning");
  poll(cluster, "db3");
  expect(phaseOf(cluster).kind).toBe("collecting");
});

// Spec: PROOF-7
test("`shun` of a primary that may still be writing on the replicas' promises succeeds only once that primary has stopped", () => {
  const cluster = runningCluster();
  ask(cluster, { kind: "datasource-shun", member: "db1" }, { force: true });
  poll(cluster, ROUTER);
  pass(cluster, 9_000);
  poll(cluster, ROUTER);
  expect(cluster.state.durable.operation).toMatchObject({ kind: "datasource-shun" });
  for (const _ of [1, 2]) poll(cluster, "db1", { leaseRemainingMs: 3_000 });
  expect(cluster.state.durable.operation).toMatchObject({ kind: "datasource-shun" });
  poll(cluster, "db1", releasedPatch(1));
  expect(cluster.state.durable.operation).toBeNull();
});

function settled(): Cluster {
  const cluster = tolerant(synchronous());
  round(cluster);
  round(cluster);
  return cluster;
}

// Spec: SYNC-6
describe("a silent synchronous primary", () => {
  const refused = endedPatch("db1");

  test.each([
    ["nobody", []],
    ["all replicas, as a packet filter may,", REPLICAS],
  ])("whose port refuses connections from %s is suspected of having failed after 12 s, and no sooner", (_, hosts) => {
    const cluster = settled();
    for (const host of hosts) poll(cluster, host, refused);
    passWithout(cluster, 11_999, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ isSuspected: false });
    passWithout(cluster, 1, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ isSuspected: true });
  });

  // Spec: READ-4
  test("is replaced only when two clocks have measured its lease plus the margin", () => {
    const cluster = settled();
    passWithout(cluster, 12_000, ["db1"]);
    for (const host of REPLICAS) poll(cluster, host, frozenPatch(cluster));
    passWithout(cluster, 499, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: true });
    pass(cluster, 1);
    send(cluster, { kind: "tick" });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
    passWithout(cluster, 1, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ proof: "revoked" });
  });

  // Spec: PROOF-7
  test("is not suspected of having failed while its replicas are silent too", () => {
    const cluster = settled();
    passWithout(cluster, 10_000, ["db1"]);
    tickOn(cluster, 2_000);
    expect(phaseOf(cluster)).toMatchObject({ isSuspected: false });
  });
});

// Spec: ID-16
test.each([
  ["the same machine", "machine-1", [], "collecting"],
  ["a copied host", "machine-2", [], "reigning"],
  ["an unknown machine", undefined, [], "reigning"],
  [
    "the same machine, while a promise runs",
    "machine-1",
    [{ holder: "db1", epoch: 1, remainingMs: 9_000 }],
    "reigning",
  ],
])(
  "a failover starts at once when a rebooted primary releases its epoch, but only from the same machine with no promise running (%s)",
  (_, machine, promises, kind) => {
    const cluster = tolerant();
    passWithout(cluster, 4_000, ["db1"]);
    poll(cluster, "db2", { promises });
    poll(cluster, "db1", { ...begunPatch(2), ...releasedPatch(1), place: "boot-2 of db1", machine });
    expect(phaseOf(cluster).kind).toBe(kind);
  },
);
