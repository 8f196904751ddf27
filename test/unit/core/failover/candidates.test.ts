/** Who is chosen of those that could take over: not whoever lacks writes, and nobody where some are lost either way. Spec: CHOOSE-4 */
import { expect, test, describe } from "vitest";
import {
  ask,
  expiredCluster,
  frozenPatch,
  IN_RECOVERY,
  openPatch,
  poll,
  position,
  REPLICAS,
  type Cluster,
  type PollPatch,
  runningCluster,
  STOPPED,
  endedPatch,
  releasedPatch,
} from "../builders.ts";
import { listen, reasonsOf, endOf, givenTo, refusalOf } from "../listening.ts";
import { live, say, failing, killServer, type Fault, liveUntil } from "../living.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { at, stuckAt, Writing } from "../writing.ts";

/**
 * db2 was elected and opened, and died before it could say so: it holds what it wrote in epoch 2. db3 holds what db1 wrote
 * behind the place where db2 continued.
 */
function parted(): Cluster {
  const cluster = expiredCluster();
  for (const host of REPLICAS) poll(cluster, host);
  for (const host of ["db3", "db4", "db2"]) poll(cluster, host, frozenPatch(cluster));
  expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", opened: false });
  say(cluster, "db2", {
    attempted: 2,
    ownEpoch: 2,
    released: 2,
    releaseCause: "server-died",
    leaseRemainingMs: null,
    server: { report: IN_RECOVERY, position: position("0/3000500", 2, [[1, "0/3000000"]]) },
  });
  say(cluster, "db3", { server: { position: position("0/3000800") } });
  return cluster;
}

test("candidates with diverged logs abort the failover, and are named", () => {
  const cluster = parted();
  const told = listen(cluster);
  live(cluster, 20_000, { silent: ["db1"] });
  expect(cluster.state.durable.phase).toMatchObject({ kind: "vacant", code: "candidates-diverged" });
  const [aborted, ...more] = reasonsOf(told, "failover-aborted");
  expect(aborted?.members.toSorted()).toEqual(["db2", "db3"]);
  expect(more).toEqual([]);
  expect(reasonsOf(told, "epoch-minted")).toEqual([]);
});

test.each([
  ["nobody", null, false],
  ["one of them", "db3", false],
  ["one of them by force", "db3", true],
])("candidates with diverged logs also abort a manual failover that names %s", (_, to, force) => {
  const cluster = parted();
  live(cluster, 20_000, { silent: ["db1"] });
  expect(ask(cluster, { kind: "failover", to }, { force }).answer.kind).toBe("accepted");
  live(cluster, 5_000, { silent: ["db1"] });
  expect(cluster.state.durable.phase).toMatchObject({ kind: "vacant", code: "candidates-diverged" });
});

test("an operator resolves diverged candidates by shunning one of them", () => {
  const cluster = parted();
  live(cluster, 20_000, { silent: ["db1"] });
  expect(ask(cluster, { kind: "datasource-shun", member: "db2" }).answer.kind).toBe("accepted");
  expect(ask(cluster, { kind: "failover", to: null }).answer.kind).toBe("accepted");
  live(cluster, 5_000, { silent: ["db1"] });
  expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db3", opened: true });
  expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "shunned" });
});

test("candidates have not diverged if one's log is a prefix of the other's", () => {
  const cluster = parted();
  const same: PollPatch = { server: { position: position("0/3000000") } };
  say(cluster, "db3", same);
  live(cluster, 20_000, { silent: ["db1"] });
  expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db2", opened: true });
  expect(openPatch(3).attempted).toBe(cluster.state.durable.epoch);
});

const { failoverMs } = MEDIUM_SETTINGS;

/** In MANUAL db1's server has died; db3 has received more than the others. */
function withOneAhead(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  ask(cluster, { kind: "set-policy", policy: "manual" });
  live(cluster, 2_000);
  killServer(cluster, "db1");
  live(cluster, 500);
  say(cluster, "db3", { server: { position: position("0/3000400"), applied: 0x3000400 } });
  live(cluster, 2_000);
  return cluster;
}

/** Told to follow, it receives nothing. */
const withoutFollowing: Fault = {
  obey: (_, command) => (command.kind === "follow" ? failing(command) : undefined),
};

describe("the target of `failover to`, if it has less log than another replica,", () => {
  test("first fetches the missing log from the most advanced replica, and then takes over", () => {
    const cluster = withOneAhead();
    const told = listen(cluster);
    expect(refusalOf(ask(cluster, { kind: "failover", to: "db2" }))).toBe("accepted");
    live(cluster, 5_000);
    expect(reasonsOf(told, "catching-up")).toMatchObject([{ member: "db2", upstream: "db3" }]);
    expect(givenTo(told, "db2")).toEqual(["follow", "freeze", "promote"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db2", epoch: 2, opened: true });
    expect(cluster.state.durable.reigns.at(-1)?.fork).toMatchObject({ lsn: "0/3000400" });
    expect(endOf(told, "failover")).toBe("succeeded");
  });

  test("is not promoted if it cannot catch up, and the failover fails without loss", () => {
    const cluster = withOneAhead();
    const told = listen(cluster);
    ask(cluster, { kind: "failover", to: "db2" });
    live(cluster, failoverMs + 1_000, withoutFollowing);
    expect(endOf(told, "failover")).toBe("target-behind");
    expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "vacant", code: "target-behind" } });
  });

  test("is not replaced automatically if it cannot catch up, but a second `failover to` can promote another member", () => {
    const cluster = withOneAhead();
    ask(cluster, { kind: "failover", to: "db2" });
    live(cluster, failoverMs + 1_000, withoutFollowing);
    expect(refusalOf(ask(cluster, { kind: "failover", to: "db3" }))).toBe("accepted");
    live(cluster, 5_000);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db3", epoch: 2, opened: true });
  });
});

describe("the target of `failover to`, if it has the most log,", () => {
  test("takes over at once, whatever the priorities are", () => {
    const cluster = withOneAhead();
    const told = listen(cluster);
    ask(cluster, { kind: "failover", to: "db3" });
    live(cluster, 3_000);
    expect(reasonsOf(told, "catching-up")).toEqual([]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db3", opened: true });
  });
});

describe("the target of `failover to`, if it cannot be elected,", () => {
  test.each([
    ["its server is stopped", { server: { report: STOPPED } }],
    ["its data directory is damaged", { server: { isDamaged: true } }],
    ["its log has diverged", { ownEpoch: 7, server: { report: IN_RECOVERY } }],
  ] as const)("is refused, and nothing changes, if %s", (_, patch) => {
    const cluster = withOneAhead();
    poll(cluster, "db4", patch);
    const before = cluster.state;
    expect(refusalOf(ask(cluster, { kind: "failover", to: "db4" }))).toBe("target-not-eligible");
    expect(cluster.state).toBe(before);
  });
});

const OWN: PollPatch = {
  server: { report: IN_RECOVERY, position: position("0/3009000", 2, [[1, "0/3002000"]]), applied: 0x3009000 },
};

/** db1's server dies; whatever the others say is said twice, so that it was looked at since. */
function lose(cluster: Cluster, says: Record<string, PollPatch>): void {
  poll(cluster, "db1", releasedPatch(1));
  for (let turn = 0; turn < 2; turn += 1) for (const [name, patch] of Object.entries(says)) poll(cluster, name, patch);
}

// Spec: CHOOSE-2
test("a replica that was promoted by hand and wrote is FAILED(diverged), and another replica takes over", () => {
  const writing = new Writing();
  const told = listen(writing.cluster);
  writing.seconds(5, () => ({ db3: OWN }));
  expect(writing.stateOf("db3")).toBe("failed(diverged)");
  const successors = at(writing.ago(0), writing.ago(0), endedPatch("db1"));
  lose(writing.cluster, { db3: OWN, db2: successors, db4: successors });
  expect(writing.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
  expect(reasonsOf(told, "candidate-passed-over").map(({ member }) => member)).toContain("db3");
});

// Spec: CHOOSE-3
test("a replica that stopped replicating long ago is not elected just because it is the first to report its final position", () => {
  const writing = new Writing();
  const place = writing.ago(0);
  const stuck = stuckAt(place, endedPatch("db1"));
  // Two megabytes: more than a failover may lose.
  writing.seconds(20, () => ({ db3: stuck }), 0x20000);
  expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  lose(writing.cluster, { db3: stuck });
  for (let turn = 0; turn < 20; turn += 1) {
    writing.cluster.atMs += 50;
    poll(writing.cluster, "db3", stuck);
  }
  expect(writing.state.durable.phase).toMatchObject({ kind: "collecting" });
  const successor = at(writing.ago(0), writing.ago(0), endedPatch("db1"));
  for (let turn = 0; turn < 2; turn += 1) for (const name of ["db2", "db4"]) poll(writing.cluster, name, successor);
  expect(writing.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
});

// Spec: CHOOSE-4
test.each([
  [
    "is paused",
    {
      health: {
        troubles: [{ code: "replay-paused" as const, detail: "" }],
        commitWaitMs: null,
        logStart: null,
        paddingBytes: 0,
      },
    },
  ],
  ["has a large backlog", { applied: 0x1000000 }],
])("a replica whose replay %s loses to an equally advanced one, whatever its priority", (_, server) => {
  const writing = new Writing();
  const { members } = writing.state.durable;
  const db2 = members["db2"];
  if (!db2) throw new Error("no db2");
  writing.cluster.state = {
    ...writing.state,
    durable: { ...writing.state.durable, members: { ...members, db2: { ...db2, priority: 200 } } },
  };
  const successor = at(writing.ago(0), writing.ago(0), endedPatch("db1"));
  lose(writing.cluster, { db2: { server: { ...successor.server, ...server } }, db3: successor, db4: successor });
  expect(writing.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db3" });
});

test("a replica whose promotion failed before any write follows the next primary without a rebuild", () => {
  const writing = new Writing();
  const { cluster } = writing;
  const successor = at(writing.ago(0), writing.ago(0), endedPatch("db1"));
  lose(cluster, { db2: successor, db3: successor, db4: successor });
  expect(writing.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
  say(cluster, "db2", { attempted: 2, ownEpoch: 2, released: 2, releaseCause: "promotion-failed" });
  const told = listen(cluster);
  liveUntil(cluster, () => writing.state.durable.epoch === 3, { silent: ["db1"] });
  live(cluster, 5_000, { silent: ["db1"] });
  expect(writing.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 3, opened: true });
  ask(cluster, { kind: "datasource-recover", member: "db2" });
  live(cluster, 5_000, { silent: ["db1"] });
  expect(writing.stateOf("db2")).toBe("online(none)");
  expect(reasonsOf(told, "recovery-rebuilding")).toEqual([]);
});
