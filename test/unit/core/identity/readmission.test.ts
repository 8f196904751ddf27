/**
 * An agent that has lost its state file: refused until an operator readmits it, and then trusted with nothing it forgot.
 * Spec: ID-3
 */
import { expect, test } from "vitest";
import { whyIneligible } from "#shared/core/cluster/failover/candidates.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  healthyPoll,
  IN_RECOVERY,
  openPatch,
  pass,
  passWithout,
  poll,
  runningCluster,
  secondReign,
  setDurable,
  streamingPatch,
  WAIT_MS,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { live, liveUntil, say } from "../living.ts";
import { refusalOf } from "../listening.ts";

/** The agent of `host` begins again with nothing but a new incarnation. */
function forget(cluster: Cluster, host: string): void {
  const server = cluster.polls[host]?.server ?? null;
  cluster.polls[host] = { ...healthyPoll(host), incarnation: "another", server };
}

/** db1, which reigned first, has lost its state; db2 reigns. */
function forgetful(): Cluster {
  const cluster = secondReign();
  poll(cluster, "db1", { released: 1, attempted: 1, ownEpoch: 1, server: { phase: "closed", report: IN_RECOVERY } });
  forget(cluster, "db1");
  passWithout(cluster, MEDIUM_SETTINGS.silentMs, ["db1"]);
  return cluster;
}

test("an agent that has lost its state is refused, even after a recovery without force", () => {
  const cluster = forgetful();
  poll(cluster, "db2");
  expect(refusalOf(poll(cluster, "db1"))).toBe("wrong-incarnation");
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  expect(refusalOf(poll(cluster, "db1"))).toBe("wrong-incarnation");
  expect(refusalOf(poll(cluster, "db1", { startCount: 9 }))).toBe("wrong-incarnation");
});

const WRITES = { phase: "observing", report: { state: "running", inRecovery: false, writable: true } } as const;

function mustFence(cluster: Cluster, host: string, { server, ...patch }: PollPatch = {}): boolean {
  const { answer } = poll(cluster, host, { ...patch, server: { ...WRITES, ...server } });
  return answer.kind === "refused" && answer.refusal.mustFence === true;
}

test("an agent that has lost its state is told to fence a server that accepts writes beside the primary", () => {
  expect(mustFence(forgetful(), "db1")).toBe(true);
  expect(mustFence(forgetful(), "db1", { startCount: 9 })).toBe(true);
});

test.each<[string, PollPatch]>([
  ["is read-only", { server: { report: IN_RECOVERY } }],
  ["is at another address", { server: { endpoint: { host: "elsewhere", port: 5432 } } }],
  ["has another system identifier", { server: { systemId: "1" } }],
])("an agent that has lost its state is not told to fence a server that %s", (_, patch) => {
  expect(mustFence(forgetful(), "db1", patch)).toBe(false);
});

test("an agent that lost its state is not told to fence its server while no other primary is known to be up, or its old agent just polled", () => {
  const unheard = forgetful();
  passWithout(unheard, MEDIUM_SETTINGS.silentMs, ["db1", "db2", "db3", "db4"]);
  expect(unheard.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db2" });
  expect(mustFence(unheard, "db1")).toBe(false);
  for (const host of ["db2", "db3"]) {
    const cluster = secondReign();
    forget(cluster, host);
    expect(mustFence(cluster, host)).toBe(false);
  }
});

test("`recover --force` readmits a former primary's agent that lost its state, and assumes the epoch in which it was the primary", () => {
  const cluster = forgetful();
  poll(cluster, "db2");
  ask(cluster, { kind: "datasource-recover", member: "db1" }, { force: true });
  const { events } = poll(cluster, "db1", { server: { phase: "observing" } });
  expect(events).toContainEqual({ kind: "agent-readmitted", host: "db1", startCount: 1, assumedEpoch: 1 });
  expect(cluster.state.durable.identities["db1"]).toMatchObject({
    startCount: 1,
    incarnation: "another",
    assumedEpoch: 1,
    readmitOp: 0,
    // What it vouched for before it forgot stays so.
    released: 1,
  });
});

test("after a new agent is readmitted, the previous agent is refused", () => {
  const cluster = forgetful();
  const before = { ...healthyPoll("db1"), startCount: 5, server: cluster.polls["db1"]?.server ?? null };
  poll(cluster, "db2");
  ask(cluster, { kind: "datasource-recover", member: "db1" }, { force: true });
  poll(cluster, "db1", { server: { phase: "observing" } });
  cluster.polls["db1"] = before;
  expect(refusalOf(poll(cluster, "db1"))).toBe("wrong-incarnation");
});

test("a member whose agent lost its state returns as a replica of the current primary after `recover --force`", () => {
  const cluster = forgetful();
  poll(cluster, "db2");
  ask(cluster, { kind: "datasource-recover", member: "db1" }, { force: true });
  poll(cluster, "db1", { server: { phase: "observing", receiver: { state: "none" } } });
  expect(cluster.state.durable.commands["db1"]).toMatchObject({ kind: "follow", upstream: { member: "db2" } });
  const server = { ...streamingPatch("db2").server, position: cluster.polls["db3"]?.server?.position ?? null };
  poll(cluster, "db1", { server });
  expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica", state: "offline" });
  poll(cluster, "db1", { server: { applied: 0x3000100 } });
  expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica", state: "online" });
});

test("a primary's agent that has lost its state is not readmitted while its lease may still be valid", () => {
  const cluster = secondReign();
  forget(cluster, "db2");
  pass(cluster, 1_000);
  expect(ask(cluster, { kind: "datasource-recover", member: "db2" }, { force: true }).answer).toMatchObject({
    refusal: { code: "primary-is-live" },
  });
  passWithout(cluster, WAIT_MS, ["db2"]);
  expect(cluster.state.durable.phase.kind).not.toBe("reigning");
});

/** What is known of the timelines that a member was heard on, made what it would be had it been silent since. */
function heardOn(cluster: Cluster, host: string, timeline: number): void {
  const { identities } = cluster.state.durable;
  const known = identities[host];
  if (!known) throw new Error(`no identity of ${host}`);
  setDurable(cluster, { identities: { ...identities, [host]: { ...known, timeline } } });
}

/** db4 follows db2's reign, the second, on timeline 2; its agent was last heard on `timeline`, and has forgotten everything. */
function strangeLog(timeline: number, patch: PollPatch["server"] = {}): Cluster {
  const cluster = secondReign();
  heardOn(cluster, "db4", timeline);
  forget(cluster, "db4");
  passWithout(cluster, 4_000, ["db4"]);
  ask(cluster, { kind: "datasource-recover", member: "db4" }, { force: true });
  poll(cluster, "db4", { server: { phase: "observing", receiver: { state: "none" }, ...patch } });
  return cluster;
}

// Spec: ID-15
test("after its agent lost its state and was readmitted, a member is rebuilt if its server is on a timeline that it never reported", () => {
  const cluster = strangeLog(1);
  expect(cluster.state.durable.identities["db4"]).toMatchObject({ isStray: true, isUnproven: false, timeline: 2 });
  expect(cluster.state.durable.commands["db4"]).toMatchObject({ kind: "rebuild" });
});

// Spec: ID-15
test("after its agent lost its state and was readmitted, a member needs no rebuild if it had reported its server's timeline before", () => {
  const cluster = strangeLog(2);
  expect(cluster.state.durable.identities["db4"]).toMatchObject({ isStray: false, isUnproven: false, timeline: 2 });
  expect(cluster.state.durable.commands["db4"]).toMatchObject({ kind: "follow" });
});

// Spec: ID-15
test("after an agent that lost its state is readmitted, its server is checked for a foreign timeline as soon as it reports a position", () => {
  const cluster = strangeLog(1, { position: null });
  expect(cluster.state.durable.identities["db4"]).toMatchObject({ isStray: false, isUnproven: true, timeline: 1 });
  poll(cluster, "db4", { server: { position: cluster.polls["db3"]?.server?.position ?? null } });
  expect(cluster.state.durable.identities["db4"]).toMatchObject({ isStray: true, isUnproven: false });
});

// Spec: ID-15
test("after a conflict between two agents under one name is resolved, an agent with a new state directory is admitted", () => {
  const cluster = secondReign();
  const { identities } = cluster.state.durable;
  const known = identities["db1"];
  if (!known) throw new Error("no identity of db1");
  setDurable(cluster, { identities: { ...identities, db1: { ...known, startCount: 0, place: null } } });
  forget(cluster, "db1");
  const { events } = poll(cluster, "db1", { server: { phase: "observing" } });
  expect(events).toContainEqual({ kind: "agent-readmitted", host: "db1", startCount: 1, assumedEpoch: 1 });
});

/** db3 may have promised db1 that it is not opened in its place; its agent has forgotten that, and was readmitted. */
function promisedAndForgotten(): Cluster {
  const cluster = runningCluster();
  passWithout(cluster, 4_000, ["db3"]);
  forget(cluster, "db3");
  ask(cluster, { kind: "datasource-recover", member: "db3" }, { force: true });
  poll(cluster, "db3", { server: { phase: "observing" } });
  expect(cluster.state.durable.identities["db3"]).toMatchObject({ incarnation: "another", readmitOp: 0 });
  return cluster;
}

test("a member whose agent lost its state, and so may have forgotten a promise, cannot be elected without the primary's confirmation", () => {
  const cluster = promisedAndForgotten();
  expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe("not-in-electorate");
  live(cluster, WAIT_MS + 10_000, { silent: ["db1", "db2", "db4"] });
  expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "reigning" } });
  poll(cluster, "db2");
  expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "collecting", proof: "expired" } });
  expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe("not-in-electorate");
});

test("a member whose agent lost its state can be elected again once the primary confirms a list of electable members that includes it", () => {
  const cluster = promisedAndForgotten();
  const { version } = cluster.state.durable.electorate;
  poll(cluster, "db1", { ...openPatch(1), electorateVersion: version - 1 });
  expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe("not-in-electorate");
  poll(cluster, "db1", { ...openPatch(1), electorateVersion: version });
  expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe(null);
});

test("a last primary whose agent lost its state becomes the primary again after `recover --force`", () => {
  const cluster = runningCluster();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  pass(cluster, 1_000);
  forget(cluster, "db1");
  say(cluster, "db1", { server: { phase: "observing", report: IN_RECOVERY } });
  passWithout(cluster, 2 * WAIT_MS, ["db1"]);
  expect(cluster.state.durable.phase).toMatchObject({ kind: "vacant", deposed: "db1", proof: "expired" });
  ask(cluster, { kind: "datasource-recover", member: "db1" }, { force: true });
  liveUntil(cluster, () => cluster.state.durable.phase.kind === "reigning");
  expect(cluster.state.durable.phase).toMatchObject({ primary: "db1" });
  expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db1", proof: "asserted" });
});
