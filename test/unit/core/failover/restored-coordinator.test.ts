/** A coordinator whose storage was restored to the past, or lost: what it does until everybody has reported, and after. */
import { describe, expect, test } from "vitest";
import type { ClusterState, DurableState } from "#shared/core/cluster/state/state.ts";
import { bootstrapState, newLiveState } from "#shared/core/cluster/state/state.ts";
import { buildVoucher } from "#shared/core/cluster/state/voucher.ts";
import { DEFAULT_SYNC_POLICY } from "#shared/core/cluster/state/state.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { serializeVoucher } from "#shared/domain/voucher.ts";
import {
  ask,
  createdCluster,
  expiredCluster,
  frozenPatch,
  IN_RECOVERY,
  MEMBERS,
  openPatch,
  pass,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
  secondReign,
  setDurable,
  streamingPatch,
  WAIT_MS,
  WRITABLE,
  type Cluster,
} from "../builders.ts";

/** The storage of `then` comes back; the agents have lived on as in `now`. */
function restored(now: Cluster, then: Pick<ClusterState, "durable" | "lease">): Cluster {
  pass(now, 5_000);
  now.state = { ...then, live: newLiveState(1, now.atMs) };
  now.atMs = 0;
  return now;
}

/** db1 was the primary when the backup was made; db2 reigns in epoch 2. */
function restoredBeforeFailover(): Cluster {
  const past = runningCluster().state;
  return restored(secondReign(), past);
}

/** Everybody polls twice: so that the second word is said after the first answer. */
function everybodyReports(cluster: Cluster, but: readonly string[] = []) {
  const steps = [];
  for (let round = 0; round < 2; round += 1) {
    pass(cluster, 500);
    for (const host of MEMBERS) if (!but.includes(host)) steps.push(poll(cluster, host));
  }
  return steps;
}

const restoration = ({ state }: Cluster) => state.durable.restoration?.kind ?? null;

// Spec: ID-9
describe("a coordinator that was, or may have been, restored from an old backup", () => {
  test("renews the lease of a primary from an epoch that it does not know, and sends no commands", () => {
    const cluster = restoredBeforeFailover();
    const { answer } = poll(cluster, "db2", openPatch(2));
    expect(answer).toMatchObject({
      kind: "reply",
      reply: { lease: { epoch: 2 }, commands: [], leaseEndedEpoch: null },
    });
    expect(restoration(cluster)).toBe("reporting");
    expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "reigning", primary: "db2", epoch: 2 } });
    const replies = everybodyReports(cluster, ["db1"]).map((step) => step.answer);
    expect(replies.every((reply) => reply.kind === "reply" && reply.reply.commands.length === 0)).toBe(true);
    expect(restoration(cluster)).toBe("reporting");
  });

  test("gives no lease to the primary in its backup once a member presents signed proof of a later epoch", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db3");
    const { answer } = poll(cluster, "db1", openPatch(1));
    expect(answer).toMatchObject({ kind: "reply", reply: { lease: null, commands: [] } });
  });

  test("continues in MANUAL once all members have reported, with epoch and version numbers no lower than the members have seen", () => {
    const later = secondReign();
    const { epoch, op, version, policyVersion, electorate } = later.state.durable;
    const cluster = restored(later, runningCluster().state);
    poll(cluster, "db2", openPatch(2));
    poll(cluster, "db1", releasedPatch(1));
    const events = everybodyReports(cluster).flatMap((step) => step.events);
    expect(events).toContainEqual(
      expect.objectContaining({ kind: "coordinator-restated", epoch, primary: "db2", waived: [] }),
    );
    const { durable } = cluster.state;
    expect(durable).toMatchObject({ policy: "manual", restoration: { kind: "unconfirmed" } });
    expect(durable.epoch).toBe(epoch);
    expect(durable.op).toBeGreaterThanOrEqual(op);
    expect(durable.version).toBeGreaterThan(version);
    expect(durable.policyVersion).toBeGreaterThan(policyVersion);
    expect(durable.electorate.version).toBeGreaterThan(electorate.version);
    expect(durable.members["db1"]).toMatchObject({ state: "shunned", reason: { kind: "failed-over-to", to: "db2" } });
    expect(durable.members["db3"]).toMatchObject({ role: "replica", state: "online" });
  });

  test("reconstructs from the primary's report an epoch that began after the backup, including the start of its timeline", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db2", openPatch(2));
    const reign = cluster.state.durable.reigns.at(-1);
    expect(reign).toMatchObject({ epoch: 2, member: "db2", parent: 1, proof: "restated", timeline: 2, opened: true });
    expect(reign?.fork).toMatchObject({ timeline: 1, lsn: "0/3000000" });
  });

  test("corrects the start of the primary's timeline from the primary's report if the backup was made just before the promotion", () => {
    const now = expiredCluster();
    for (const host of REPLICAS) poll(now, host);
    for (const host of ["db3", "db4", "db2"]) poll(now, host, frozenPatch(now));
    const copy = now.state;
    expect(copy.durable.reigns.at(-1)).toMatchObject({ member: "db2", opened: false, fork: { lsn: "0/3000000" } });
    // The old primary's last record reaches everybody after the election.
    const end = position("0/3000078");
    const promoted = position("0/3000100", 2, [[1, end.lsn]]);
    poll(now, "db2");
    poll(now, "db2", { ...openPatch(2), server: { ...openPatch(2).server, position: promoted } });
    poll(now, "db1", { ...releasedPatch(1), server: { phase: "closed", report: IN_RECOVERY, position: end } });
    poll(now, "db3", { server: { position: end } });

    const cluster = restored(now, copy);
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    everybodyReports(cluster);
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ opened: true, fork: { lsn: end.lsn } });
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    everybodyReports(cluster);
    expect(cluster.state.durable.members["db3"]?.reason.kind).not.toBe("diverged");
    expect(cluster.state.durable.plan).toMatchObject({ kind: "recover", member: "db1" });
  });

  test("gives the lease to the member that is really writable, even if the backup names another primary for the same epoch", () => {
    const now = runningCluster();
    const { durable } = structuredClone(now.state);
    const reigns = durable.reigns.map((reign) => ({ ...reign, member: "db3", opened: false }));
    const phase = { ...durable.phase, primary: "db3", opened: false } as DurableState["phase"];
    Object.assign(durable.members["db1"] ?? {}, { role: "replica" });
    const cluster = restored(now, { durable: { ...durable, reigns, phase, version: 1 }, lease: null });
    poll(cluster, "db1", openPatch(1));
    expect(cluster.state.durable.reigns).toMatchObject([{ epoch: 1, member: "db1", opened: true }]);
    expect(cluster.state.lease).toMatchObject({ epoch: 1, member: "db1" });
  });

  test("grants a lease to only one of two members that both claim to be the primary of the same epoch", () => {
    const cluster = restored(secondReign(), runningCluster().state);
    poll(cluster, "db2", openPatch(2));
    const { answer } = poll(cluster, "db3", openPatch(2));
    expect(answer).toMatchObject({ kind: "reply", reply: { lease: null, commands: [] } });
    expect(cluster.state.lease).toMatchObject({ epoch: 2, member: "db2" });
  });

  test("refuses `failover` and `set policy` while it waits for the members' reports", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db2", openPatch(2));
    expect(ask(cluster, { kind: "failover", to: null }, { force: true }).answer).toMatchObject({
      refusal: { code: "coordinator-restoring" },
    });
    expect(ask(cluster, { kind: "set-policy", policy: "automatic" }).answer).toMatchObject({
      refusal: { code: "coordinator-restoring" },
    });
  });

  test("waits for a missing member until an operator uses force, and then elects no primary automatically", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db3");
    everybodyReports(cluster, ["db1", "db2"]);
    expect(ask(cluster, { kind: "coordinator-restored" }).answer).toMatchObject({ refusal: { code: "needs-force" } });
    const early = ask(cluster, { kind: "coordinator-restored" }, { force: true });
    expect(early.answer).toMatchObject({ refusal: { code: "coordinator-restoring" } });
    pass(cluster, WAIT_MS);
    for (const host of ["db3", "db4"]) poll(cluster, host);
    const forced = ask(cluster, { kind: "coordinator-restored" }, { force: true });
    expect(forced.events).toContainEqual(
      expect.objectContaining({ kind: "coordinator-restated", primary: null, waived: ["db1", "db2"] }),
    );
    expect(cluster.state.durable.phase).toMatchObject({ kind: "vacant", epoch: 2, code: "coordinator-restored" });
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    everybodyReports(cluster, ["db1", "db2"]);
    expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "vacant" } });
  });

  test("makes the last primary writable again, in a new epoch, if no member holds a lease any more", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db2", { ...releasedPatch(2), server: { phase: "closed", receiver: { state: "none" } } });
    const past: [number, string][] = [[1, "0/3000000"]];
    poll(cluster, "db2", {
      server: {
        report: { state: "running", inRecovery: true, writable: false },
        position: position("0/3000100", 2, past),
      },
    });
    poll(cluster, "db1", { ...releasedPatch(1) });
    everybodyReports(cluster);
    expect(restoration(cluster)).toBe("unconfirmed");
    everybodyReports(cluster);
    expect(cluster.state.durable).toMatchObject({ epoch: 3, phase: { kind: "reigning", primary: "db2" } });
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ parent: 2, timeline: 3 });
  });

  test("keeps a member shunned that an operator shunned after the backup", () => {
    const later = secondReign();
    ask(later, { kind: "datasource-shun", member: "db4" });
    poll(later, "db3");
    const cluster = restored(later, runningCluster().state);
    poll(cluster, "db2", openPatch(2));
    poll(cluster, "db1", { ...releasedPatch(1) });
    everybodyReports(cluster);
    expect(restoration(cluster)).toBe("unconfirmed");
    expect(cluster.state.durable.members["db4"]).toMatchObject({
      state: "shunned",
      reason: { kind: "manually-shunned" },
    });
  });

  test("keeps a member shunned that an operator shunned before the backup, whichever member is primary now", () => {
    const past = runningCluster();
    ask(past, { kind: "datasource-shun", member: "db1" }, { force: true });
    const cluster = restored(secondReign(), past.state);
    poll(cluster, "db2", openPatch(2));
    const shunned = { state: "shunned", reason: { kind: "manually-shunned" } };
    expect(cluster.state.durable.members["db1"]).toMatchObject(shunned);
  });

  test("fails over automatically again once all members have reported and an operator has set the policy to AUTOMATIC", () => {
    const cluster = restoredBeforeFailover();
    poll(cluster, "db2", openPatch(2));
    poll(cluster, "db1", { ...releasedPatch(1) });
    everybodyReports(cluster);
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    expect(cluster.state.durable).toMatchObject({ policy: "automatic", restoration: null });
    poll(cluster, "db2", releasedPatch(2));
    for (const host of ["db3", "db4"])
      poll(cluster, host, { server: { receiver: { state: "ended", upstream: "db2" } } });
    expect(cluster.state.durable).toMatchObject({ epoch: 3, phase: { kind: "reigning", primary: "db3" } });
  });

  test("does not take itself for restored just because a member claims a later epoch without signed proof", () => {
    const cluster = runningCluster();
    const { answer } = poll(cluster, "db4", { epochSeen: 9, opSeen: 30, version: 300, mac: "" });
    expect(answer.kind).toBe("reply");
    expect(restoration(cluster)).toBeNull();
    expect(cluster.state.durable.epoch).toBe(1);
  });

  test("waits for a report from every member after an operator declares it restored, and then keeps the primary, in MANUAL", () => {
    const cluster = runningCluster();
    ask(cluster, { kind: "coordinator-restored" });
    expect(restoration(cluster)).toBe("reporting");
    poll(cluster, "db1", openPatch(1));
    everybodyReports(cluster);
    expect(cluster.state.durable).toMatchObject({
      restoration: { kind: "unconfirmed" },
      policy: "manual",
      phase: { kind: "reigning", primary: "db1", epoch: 1 },
    });
  });

  test("marks a member as coming from another history if its signed record of the current epoch differs from the coordinator's", () => {
    const cluster = secondReign();
    const other = { ...buildVoucher(cluster.state.durable), mintedWallMs: 1 };
    const { events } = poll(cluster, "db4", { mac: serializeVoucher(other) });
    expect(events).toContainEqual({ kind: "member-strayed", member: "db4", epoch: 2 });
    expect(restoration(cluster)).toBe("reporting");
    expect(cluster.state.durable.identities["db4"]?.isStray).toBe(true);
  });
});

// Spec: ID-12
describe("a coordinator that lost its storage", () => {
  function recreated(): Cluster {
    const durable = bootstrapState({
      dataservice: "alpha",
      members: MEMBERS.map((name) => ({ name, priority: 100 })),
      primary: "db1",
      routers: [],
      settings: MEDIUM_SETTINGS,
      durability: "async",
      syncPolicy: DEFAULT_SYNC_POLICY,
      wallMs: 0,
      isRestored: true,
    });
    return restored(secondReign(), { durable, lease: null });
  }

  test("adopts the current primary and its epoch", () => {
    const cluster = recreated();
    poll(cluster, "db1", { ...releasedPatch(1) });
    poll(cluster, "db2", openPatch(2));
    everybodyReports(cluster);
    expect(cluster.state.durable).toMatchObject({
      epoch: 2,
      policy: "manual",
      restoration: { kind: "unconfirmed" },
      phase: { kind: "reigning", primary: "db2", epoch: 2 },
    });
  });

  test("adopts the epoch that members report only by force if the secret that verifies their reports is lost too", () => {
    const cluster = recreated();
    for (const host of MEMBERS) {
      const last = cluster.polls[host];
      if (last) cluster.polls[host] = { ...last, mac: "" };
    }
    poll(cluster, "db1", { ...releasedPatch(1) });
    poll(cluster, "db2", { ...releasedPatch(2) });
    for (const host of MEMBERS) poll(cluster, host, { mac: "" });
    everybodyReports(cluster);
    expect(restoration(cluster)).toBe("reporting");
    pass(cluster, WAIT_MS);
    for (const host of MEMBERS) poll(cluster, host);
    ask(cluster, { kind: "coordinator-restored" }, { force: true });
    const { op, opSeen } = { op: cluster.state.durable.op, opSeen: cluster.polls["db3"]?.opSeen ?? 0 };
    expect(op).toBeGreaterThanOrEqual(opSeen);
    expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "vacant", deposed: "db2" } });
  });

  test("bootstraps normally if no member has ever had an epoch", () => {
    const durable = bootstrapState({
      dataservice: "alpha",
      members: [{ name: "db1", priority: 100 }],
      primary: "db1",
      routers: [],
      settings: MEDIUM_SETTINGS,
      durability: "async",
      syncPolicy: DEFAULT_SYNC_POLICY,
      wallMs: 0,
      isRestored: true,
    });
    const cluster = runningCluster();
    cluster.state = { durable, lease: null, live: newLiveState(1, 0) };
    const fresh = {
      mac: "",
      version: 0,
      epochSeen: 0,
      opSeen: 0,
      attempted: 0,
      ownEpoch: 0,
      nonce: null,
      leaseRemainingMs: null,
    };
    const read = {
      report: { state: "running", inRecovery: true, writable: false } as const,
      phase: "observing" as const,
    };
    poll(cluster, "db1", { ...fresh, server: read });
    poll(cluster, "db1");
    pass(cluster, 100);
    poll(cluster, "db1");
    expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "reigning" } });
  });
});

test("after a restore of the coordinator, a former primary that streams from the current primary becomes an ONLINE replica", () => {
  const cluster = restoredBeforeFailover();
  poll(cluster, "db2", openPatch(2));
  const past: [number, string][] = [[1, "0/3000000"]];
  poll(cluster, "db1", {
    attempted: 1,
    released: 1,
    server: { ...streamingPatch("db2").server, position: position("0/3000100", 2, past) },
  });
  everybodyReports(cluster);
  expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica", state: "online" });
});

// Spec: ID-9
test.each([
  [WRITABLE, { kind: "vacant", code: "upstream-writable" }],
  [{ state: "unresponsive" }, { kind: "vacant", code: "upstream-writable" }],
  [{ state: "stopped" }, { kind: "reigning", primary: "db2" }],
] as const)(
  "after a restore to before the first epoch, `failover` replaces the first primary only if it is stopped (server: %j, result: %j)",
  (report, phase) => {
    const cluster = createdCluster();
    const past = cluster.state;
    poll(cluster, "db1", { server: { phase: "observing", report: WRITABLE } });
    for (const host of REPLICAS) poll(cluster, host);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", how: "adopt", opened: false });
    restored(cluster, past);
    for (const _ of [1, 2]) everybodyReports(cluster);
    poll(cluster, "db1", { server: { report } });
    expect(ask(cluster, { kind: "failover", to: "db2" }).answer).toMatchObject({ kind: "accepted" });
    poll(cluster, "db2");
    poll(cluster, "db2", frozenPatch(cluster));
    expect(cluster.state.durable.phase).toMatchObject(phase);
  },
);
