/**
 * Sync sets: every set under which a write may have been acknowledged is asked about until another covers it, and a
 * silent primary is succeeded once its replicas have stopped acknowledging to it.
 */
import { describe, expect, test } from "vitest";
import { positionNumber } from "#shared/domain/position.ts";
import { durabilityProblem } from "#shared/core/cluster/problems/dataservice.ts";
import { missingQuorums, isProtected } from "#shared/core/cluster/durability/sync-sets.ts";
import {
  ask,
  clocksAt,
  createdCluster,
  frozenPatch,
  MEMBERS,
  pass,
  poll,
  position,
  releasedPatch,
  send,
  REPLICAS,
  setDurable,
  type Cluster,
  phaseOf,
  WAIT_MS,
  WRITABLE,
  endedPatch,
  IN_RECOVERY,
  openPatch,
  streamingPatch,
} from "../builders.ts";
import { restartCoordinator, live } from "../living.ts";
import { endStreams, round, setsOf, synchronous, talk, outlastLease } from "../synchronous.ts";
import { step } from "#shared/core/cluster/step.ts";
import { newLiveState, type ClusterState } from "#shared/core/cluster/state/state.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { refusalOf, routeOf } from "../listening.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { say } from "../living.ts";

const ALL = { k: 1, members: REPLICAS, isTaken: true };

/** Collects the events `sync-degraded` from now on. */
function shortagesOf(cluster: Cluster): unknown[] {
  const events: unknown[] = [];
  cluster.stepWith = (state, event) => {
    const result = step(state, event);
    events.push(...result.events.filter(({ kind }) => kind === "sync-degraded"));
    return result;
  };
  return events;
}

// Spec: STATE-8
describe("a coordinator whose clock was set forward", () => {
  /** Everybody was heard until just before; only the coordinator's clock moves. `silent`: who has been dead for long. */
  function setForward(silent: readonly string[] = [], cluster = synchronous()) {
    for (let turn = 0; turn < 40; turn += 1) {
      pass(cluster, 1_000);
      round(cluster, silent);
    }
    const clocks = clocksAt(cluster.atMs);
    pass(cluster, 30_000);
    return { cluster, clocks, states: () => Object.values(cluster.state.durable.members).map(({ state }) => state) };
  }

  test("takes neither the primary nor a replica for failed, even if its timer fires before the next polls", () => {
    const { cluster, clocks, states } = setForward();
    send(cluster, { kind: "tick" });
    for (const host of ["db2", "db3", "db4"]) talk(cluster, host, { clocks });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: false });
    expect(states()).toEqual(MEMBERS.map(() => "online"));
  });

  test("still marks a replica that has really stopped polling as FAILED, and keeps the other members ONLINE", () => {
    const { cluster, clocks, states } = setForward(["db4"]);
    for (const host of ["db2", "db3"]) talk(cluster, host, { clocks });
    expect(states()).toEqual(["online", "online", "online", "failed"]);
  });

  test("routes no read-only clients to a dead replica, even in MAINTENANCE, where no member is marked as failed", () => {
    const cluster = synchronous();
    round(cluster);
    setDurable(cluster, { policy: "maintenance" });
    const { clocks } = setForward(["db4"], cluster);
    for (const host of ["db1", "db2", "db3"]) talk(cluster, host, { clocks });
    expect(routeOf(cluster, "read-only").targets.map(({ member }) => member)).toEqual(["db2", "db3"]);
  });
});

// Spec: SYNC-5
describe("a sync set (the list of replicas that may acknowledge a commit)", () => {
  // Spec: SYNC-2
  test("is stored when it is sent to the primary, and the previous set is kept beside it", () => {
    const cluster = synchronous();
    pass(cluster, 1_000);
    for (const host of REPLICAS) talk(cluster, host);
    expect(setsOf(cluster)).toEqual([
      { k: 0, members: [], isTaken: false },
      { k: 1, members: REPLICAS, isTaken: false },
    ]);
  });

  // Spec: SYNC-1
  test("replaces the previous set once enough of its members have the earlier commits", () => {
    const cluster = synchronous();
    round(cluster);
    expect(setsOf(cluster)).toEqual([ALL]);
  });

  // Spec: SYNC-1
  test("does not replace the previous set until one of its replicas has the log written before the change", () => {
    const cluster = synchronous();
    pass(cluster, 1_000);
    talk(cluster, "db1", { server: { position: position("0/4000000") } });
    talk(cluster, "db1");
    for (const host of REPLICAS) talk(cluster, host);
    expect(setsOf(cluster)).toHaveLength(2);
    talk(cluster, "db3", { server: { position: position("0/4000000") } });
    expect(setsOf(cluster)).toEqual([ALL]);
  });

  test("drops a failed member, and adds it again when it streams", () => {
    const cluster = synchronous();
    round(cluster);
    round(cluster, ["db4"]);
    round(cluster, ["db4"]);
    round(cluster, ["db4"]);
    expect(setsOf(cluster)).toEqual([{ ...ALL, members: ["db2", "db3"] }]);
    round(cluster);
    round(cluster);
    expect(setsOf(cluster)).toEqual([ALL]);
  });

  test("is unchanged when too few replicas are left and the policy is `block`", () => {
    const cluster = synchronous();
    round(cluster);
    for (let turn = 0; turn < 4; turn += 1) round(cluster, REPLICAS);
    expect(setsOf(cluster)).toEqual([ALL]);
  });

  test("becomes empty when too few replicas are left and the policy is `degrade`, and the previous set is kept for failovers", () => {
    const cluster = synchronous({ onLoss: "degrade" });
    round(cluster);
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, ackWaitMs: 60_000 } } });
    for (let turn = 0; turn < 4; turn += 1) round(cluster, REPLICAS);
    expect(setsOf(cluster)).toEqual([ALL, { k: 0, members: [], isTaken: true }]);
  });
});

describe("with synchronous durability, a replica that receives no log while its agent still polls", () => {
  /** The primary writes, and these replicas get no further. */
  function cutOff(cluster: Cluster, names: readonly string[], seconds: number): void {
    let end = positionNumber(cluster.polls["db1"]?.server?.position ?? position("0/5000000"));
    for (let second = 0; second < seconds; second += 1) {
      pass(cluster, 1_000);
      end += 0x100;
      const now = { position: position(`0/${end.toString(16)}`), applied: end };
      talk(cluster, "db1", { server: { position: now.position } });
      for (const host of REPLICAS) talk(cluster, host, names.includes(host) ? {} : { server: now });
    }
  }

  test.each(["automatic", "maintenance"] as const)(
    "is removed from the synchronous replicas under the policy %s",
    (policy) => {
      const cluster = synchronous();
      round(cluster);
      ask(cluster, { kind: "set-policy", policy });
      cutOff(cluster, ["db4"], 14);
      expect(setsOf(cluster)).toEqual([{ ...ALL, members: ["db2", "db3"] }]);
    },
  );

  test("no longer blocks commits with `degrade`", () => {
    const cluster = synchronous({ onLoss: "degrade" });
    round(cluster);
    cutOff(cluster, REPLICAS, 14);
    expect(setsOf(cluster)[0]).toEqual(ALL);
    expect(setsOf(cluster).at(-1)).toEqual({ k: 0, members: [], isTaken: true });
  });

  test("no longer blocks commits with `degrade`, even if the primary never applied the previous list of synchronous replicas", () => {
    const cluster = synchronous({ onLoss: "degrade" });
    round(cluster);
    const inForce = cluster.polls["db1"]?.server?.sync ?? null;
    for (const silent of [["db4"], REPLICAS]) {
      for (let second = 0; second < 12; second += 1) {
        pass(cluster, 1_000);
        talk(cluster, "db1", { server: { sync: inForce } });
        for (const host of REPLICAS) if (!silent.includes(host)) talk(cluster, host);
      }
    }
    expect(cluster.state.durable.syncTold["db1"]).toMatchObject({ k: 0 });
    expect(setsOf(cluster).map(({ k }) => k)).toEqual([1, 1, 0]);
  });

  // Spec: SYNC-5
  test.each(["block", "degrade"] as const)(
    "causes one `sync-degraded` event per outage if no other replica is left (policy `%s`)",
    (onLoss) => {
      const cluster = synchronous({ onLoss });
      const events = shortagesOf(cluster);
      for (let turn = 0; turn < 2; turn += 1) {
        cutOff(cluster, [], 5);
        cutOff(cluster, REPLICAS, 20);
      }
      const event = { kind: "sync-degraded", member: "db1", k: 1, available: 0, onLoss };
      expect(events).toMatchObject([event, event]);
    },
  );

  test("causes no `sync-degraded` event while the replicas of a new dataservice are only beginning to stream", () => {
    const cluster = createdCluster();
    setDurable(cluster, { durability: "sync", syncPolicy: { k: 1, onLoss: "degrade" } });
    const events = shortagesOf(cluster);
    for (const host of REPLICAS) talk(cluster, host, { server: { receiver: { state: "streaming", upstream: null } } });
    talk(cluster, "db1", { server: { phase: "observing", report: WRITABLE } });
    talk(cluster, "db1", openPatch(1));
    round(cluster, REPLICAS);
    expect(events).toEqual([]);
    for (let turn = 0; turn < 2; turn += 1) round(cluster, REPLICAS);
    expect(events).toHaveLength(1);
  });

  test("causes a `sync-degraded` event at once, even in a new dataservice, if an operator has shunned all replicas", () => {
    const cluster = createdCluster();
    setDurable(cluster, { durability: "sync", syncPolicy: { k: 1, onLoss: "degrade" } });
    const events = shortagesOf(cluster);
    for (const host of REPLICAS) talk(cluster, host, { server: { receiver: { state: "streaming", upstream: null } } });
    talk(cluster, "db1", { server: { phase: "observing", report: WRITABLE } });
    talk(cluster, "db1", openPatch(1));
    for (const host of REPLICAS) talk(cluster, host, { server: { receiver: { state: "streaming", upstream: "db1" } } });
    round(cluster);
    expect([cluster.state.durable.syncTold["db1"]?.k, events]).toEqual([1, []]);
    for (const member of REPLICAS) ask(cluster, { kind: "datasource-shun", member }, { force: true });
    expect(cluster.state.live.at).toBeLessThan(cluster.state.durable.settings.silentMs);
    expect(events).toHaveLength(1);
  });

  test("is named in the advice for the problem `commits-wait`, which appears once no replica can acknowledge commits", () => {
    const cluster = synchronous();
    round(cluster);
    expect(durabilityProblem(cluster.state)).toBeNull();
    cutOff(cluster, ["db3"], 14);
    expect(durabilityProblem(cluster.state)).toBeNull();
    cutOff(cluster, REPLICAS, 14);
    expect(durabilityProblem(cluster.state)).toMatchObject({
      code: "commits-wait",
      remedy: expect.stringContaining("Bring db2, db3 and db4 back."),
    });
  });
});

describe("a failover with synchronous durability", () => {
  // Spec: SYNC-1
  test("needs the log positions of all three replicas if each commit waits for any one of them", () => {
    const cluster = synchronous();
    round(cluster);
    expect(missingQuorums(cluster.state, REPLICAS)).toEqual([]);
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
    expect(missingQuorums(cluster.state, ["db2"])).toMatchObject([{ missing: ["db3", "db4"] }]);
  });

  test("needs the log positions of fewer replicas if each commit waits for more of them", () => {
    const cluster = synchronous({ k: 2 });
    round(cluster);
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toEqual([]);
    expect(missingQuorums(cluster.state, ["db2"])).toMatchObject([{ missing: ["db3", "db4"] }]);
  });

  // Spec: SYNC-4
  test("does not trust a replica to have the commits that it acknowledged if its data directory was replaced", () => {
    const cluster = synchronous({ k: 2 });
    round(cluster);
    const { durable } = cluster.state;
    const db3 = durable.identities["db3"];
    if (!db3) throw new Error("no db3");
    const identities = { ...durable.identities, db3: { ...db3, incarnation: "laid-out-again" } };
    setDurable(cluster, { identities });
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db3", "db4"] }]);
  });

  // Spec: SYNC-1
  test("waits until every replica that may have acknowledged a commit has reported its final position", () => {
    const cluster = synchronous();
    round(cluster);
    poll(cluster, "db1", { ...releasedPatch(1), server: { ...releasedPatch(1).server, isWhole: false } });
    endStreams(cluster, ["db2", "db3"]);
    pass(cluster, 5_000);
    for (const host of ["db2", "db3"]) talk(cluster, host);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting" });
    endStreams(cluster, ["db4"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2 });
  });

  // Spec: FREEZE-1
  test("ignores a position that was read before the primary stopped, because streaming may have resumed since", () => {
    const cluster = synchronous();
    round(cluster);
    // The agent of db4 looks while its stream is down, hangs, and speaks when the primary is dead.
    const early = {
      lookedAfter: cluster.polls["db4"]?.nonce ?? null,
      receiver: { state: "ended", upstream: "db1" },
    } as const;
    poll(cluster, "db1", releasedPatch(1));
    endStreams(cluster, ["db2", "db3"]);
    talk(cluster, "db4", { server: early });
    talk(cluster, "db4", { server: early });
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting" });
    endStreams(cluster, ["db4"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2 });
  });

  // Spec: SYNC-3
  test("gives the successor a new list of synchronous replicas, and keeps the old list for later failovers", () => {
    const cluster = synchronous();
    round(cluster);
    poll(cluster, "db1", releasedPatch(1));
    endStreams(cluster);
    const { phase, syncSets } = cluster.state.durable;
    expect(phase).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(syncSets.map(({ epoch, k }) => ({ epoch, k }))).toEqual([
      { epoch: 1, k: 1 },
      { epoch: 2, k: 1 },
    ]);
  });
});

// Spec: SYNC-6
describe("a synchronous primary that is silent", () => {
  test("is suspected of having failed after two seconds, and is replaced once its lease is over and all its replicas are frozen", () => {
    const cluster = synchronous();
    round(cluster);
    pass(cluster, 2_000);
    talk(cluster, "db2");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: true });
    talk(cluster, "db2", frozenPatch(cluster));
    talk(cluster, "db3", frozenPatch(cluster));
    outlastLease(cluster);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 1 });
    talk(cluster, "db4", frozenPatch(cluster));
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, proof: "revoked" });
  });

  test("is not suspected of having failed within one lease of a coordinator restart, because the old instance may still answer it", () => {
    const cluster = synchronous();
    round(cluster);
    restartCoordinator(cluster);
    for (const host of MEMBERS) talk(cluster, host);
    for (const isSuspected of [false, true]) {
      pass(cluster, 2_000);
      for (const host of REPLICAS) talk(cluster, host);
      expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", isSuspected });
      // It lives, and its coordinator grows older.
      talk(cluster, "db1");
      round(cluster);
    }
  });

  test("is still suspected of having failed after a restart of the coordinator, until it polls again", () => {
    const cluster = synchronous();
    round(cluster);
    pass(cluster, 2_000);
    talk(cluster, "db2");
    restartCoordinator(cluster);
    talk(cluster, "db2");
    expect(phaseOf(cluster)).toMatchObject({ epoch: 1, isSuspected: true });
    talk(cluster, "db1");
    expect(phaseOf(cluster)).toMatchObject({ epoch: 1, isSuspected: false });
  });

  test("is no longer suspected of having failed when it polls again, and its frozen replicas follow it again", () => {
    const cluster = synchronous();
    round(cluster);
    pass(cluster, 2_000);
    talk(cluster, "db2");
    talk(cluster, "db2", frozenPatch(cluster));
    talk(cluster, "db1");
    expect(cluster.state.durable.phase).toMatchObject({ epoch: 1, isSuspected: false });
    pass(cluster, 50);
    poll(cluster, "db2");
    expect(cluster.state.durable.commands["db2"]).toMatchObject({ kind: "follow", upstream: { member: "db1" } });
  });

  test("is not suspected of having failed unless the policy is AUTOMATIC", () => {
    const cluster = synchronous();
    round(cluster);
    ask(cluster, { kind: "set-policy", policy: "manual" });
    pass(cluster, 3_000);
    talk(cluster, "db2");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: false });
  });
});

function epochsOf({ state }: Cluster): number[] {
  return state.durable.syncSets.map(({ epoch }) => epoch);
}

describe("with synchronous durability", () => {
  // Spec: SYNC-5
  test("a returning member becomes a synchronous replica only after the primary has confirmed it as electable", () => {
    const cluster = synchronous();
    for (const silent of [[], ["db4"], ["db4"], ["db4"]]) round(cluster, silent);
    expect(cluster.state.durable.electorate.members).not.toContain("db4");
    pass(cluster, 1_000);
    talk(cluster, "db4");
    talk(cluster, "db4");
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "online" });
    expect(cluster.state.durable.electorate.unconfirmed).toEqual(["db4"]);
    expect(setsOf(cluster)).toEqual([{ k: 1, members: ["db2", "db3"], isTaken: true }]);
    round(cluster);
    expect(cluster.state.durable.electorate.unconfirmed).toEqual([]);
    expect(setsOf(cluster)).toEqual([{ k: 1, members: REPLICAS, isTaken: true }]);
  });

  // Spec: SYNC-6
  test("a silent primary is not suspected of having failed if it has not confirmed the current list of electable members", () => {
    const cluster = synchronous();
    round(cluster);
    poll(cluster, "db2", { electorateVersion: 7 });
    expect(cluster.state.durable.electorate.unconfirmed).toEqual([...MEMBERS]);
    pass(cluster, MEDIUM_SETTINGS.suspicionMs);
    talk(cluster, "db3");
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: false });
  });

  // Spec: SYNC-6
  test.each([
    { unconfirmed: [], isSuspected: true },
    { unconfirmed: ["db4"], isSuspected: false },
  ])(
    "a silent primary is suspected of having failed only if every replica that must be frozen is electable (not electable: $unconfirmed)",
    ({ unconfirmed, isSuspected }) => {
      const cluster = synchronous();
      round(cluster);
      const { electorate } = cluster.state.durable;
      setDurable(cluster, { electorate: { ...electorate, version: electorate.version + 1, unconfirmed } });
      pass(cluster, MEDIUM_SETTINGS.suspicionMs);
      talk(cluster, "db3");
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected });
    },
  );
});

/** db2 is elected by `revoked`, its lease has left, and nothing is heard of it, or of db1, until its reign is over. */
function electedAndLost(): Cluster {
  const cluster = synchronous();
  round(cluster);
  outlastLease(cluster);
  for (const host of ["db3", "db4", "db2"]) talk(cluster, host, frozenPatch(cluster));
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", proof: "revoked" });
  expect(cluster.state.lease).toMatchObject({ epoch: 2, member: "db2" });
  live(cluster, MEDIUM_SETTINGS.promoteMs + WAIT_MS, { silent: ["db1", "db2"] });
  expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", epoch: 2, deposed: "db2", proof: "expired" });
  return cluster;
}

// Spec: SYNC-1
describe("the list of synchronous replicas for an elected member that went silent before its promotion", () => {
  test("blocks the next election while that member stays silent, because it may have accepted commits", () => {
    const cluster = electedAndLost();
    expect(epochsOf(cluster)).toEqual([1, 2]);
    live(cluster, 5_000, { silent: ["db1", "db2"] });
    expect(epochsOf(cluster)).toEqual([1, 2]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", epoch: 2 });
  });

  test("is dropped once that member reports that its promotion never began, so that a successor can be elected", () => {
    const cluster = electedAndLost();
    // The first poll may have been sent before the end. The second returns the nonce of a reply from after it.
    poll(cluster, "db2");
    expect(epochsOf(cluster)).toEqual([1, 2]);
    poll(cluster, "db2");
    expect(epochsOf(cluster)).toEqual([1]);
    live(cluster, 10_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 3, opened: true });
  });

  test("is kept if the promotion did begin, or may have begun before the agent lost its state", () => {
    const begun = electedAndLost();
    poll(begun, "db2", { attempted: 2, ownEpoch: 2, released: 2, releaseCause: "lease-lost" });
    poll(begun, "db2");
    expect(epochsOf(begun)).toEqual([1, 2]);
    const forgotten = electedAndLost();
    const { durable } = forgotten.state;
    const db2 = durable.identities["db2"];
    if (!db2) throw new Error("no db2");
    const identities = { ...durable.identities, db2: { ...db2, assumedEpoch: 2 } };
    setDurable(forgotten, { identities });
    poll(forgotten, "db2");
    poll(forgotten, "db2");
    expect(epochsOf(forgotten)).toEqual([1, 2]);
  });
});

/** Everybody but these polls twice: so that the second word is said after the first answer. */
function report(cluster: Cluster, silent: readonly string[] = []): void {
  for (let turn = 0; turn < 2; turn += 1) {
    pass(cluster, 500);
    for (const host of MEMBERS) if (!silent.includes(host)) poll(cluster, host);
  }
}

// Spec: ID-9
describe("the list of synchronous replicas that a restored coordinator assumes, not knowing the real one,", () => {
  /** Its operator has said so; all have reported, and db1 has not taken a set of the time after it yet. */
  function assumed(): Cluster {
    const cluster = synchronous();
    round(cluster);
    ask(cluster, { kind: "coordinator-restored" });
    report(cluster);
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    const { policyVersion, electorate } = cluster.state.durable;
    for (const host of MEMBERS) poll(cluster, host, { policyVersion, electorateVersion: electorate.version });
    expect(cluster.state.durable.electorate.unconfirmed).toEqual([]);
    expect(cluster.state.durable.syncSets[0]).toMatchObject({ version: 0, epoch: 1, k: 1 });
    return cluster;
  }

  test("does not make commits count as protected, and allows no failover before the primary's lease expires", () => {
    const cluster = assumed();
    expect(isProtected(cluster.state)).toBe(false);
    for (let waited = 0; waited < MEDIUM_SETTINGS.suspicionMs; waited += 1_000) {
      pass(cluster, 1_000);
      for (const host of REPLICAS) poll(cluster, host);
    }
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: false });
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toContainEqual({ version: 0, missing: ["db4"] });
  });

  test("is replaced by a list that the primary has applied, after which commits count as protected again", () => {
    const cluster = assumed();
    round(cluster);
    round(cluster);
    expect(setsOf(cluster)).toEqual([{ k: 1, members: REPLICAS, isTaken: true }]);
    expect(isProtected(cluster.state)).toBe(true);
    for (let waited = 0; waited < MEDIUM_SETTINGS.suspicionMs; waited += 1_000) {
      pass(cluster, 1_000);
      talk(cluster, "db2");
    }
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1, isSuspected: true });
  });

  test("makes a failover wait for the missing member that was primary last, even after an operator's `restored --force`", () => {
    const cluster = synchronous();
    round(cluster);
    const past: Pick<ClusterState, "durable" | "lease"> = structuredClone(cluster.state);
    poll(cluster, "db1", releasedPatch(1));
    live(cluster, 5_000);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", opened: true });
    cluster.state = { ...past, live: newLiveState(2, cluster.atMs) };
    cluster.atMs = 0;
    pass(cluster, WAIT_MS);
    report(cluster, ["db2"]);
    expect(refusalOf(ask(cluster, { kind: "coordinator-restored" }, { force: true }))).toBe("accepted");
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", epoch: 2, deposed: "db1", proof: "asserted" });
    expect(missingQuorums(cluster.state, ["db1", "db3", "db4"])).toEqual([{ version: 0, missing: ["db2"] }]);
  });
});

/** db1 reigned synchronously and its server has died; epoch 2 was minted for db2, which was told of it. */
function handedToDb2(): Cluster {
  const cluster = synchronous();
  round(cluster);
  talk(cluster, "db1", releasedPatch(1));
  for (let turn = 0; turn < 10 && cluster.state.durable.epoch < 2; turn += 1) {
    pass(cluster, 50);
    for (const host of ["db3", "db4", "db2"]) talk(cluster, host, endedPatch("db1"));
  }
  expect(cluster.state).toMatchObject({ durable: { epoch: 2, phase: { primary: "db2" } } });
  talk(cluster, "db2");
  expect(cluster.state.lease).toMatchObject({ member: "db2", epoch: 2 });
  return cluster;
}

function talkFor(cluster: Cluster, seconds: number, hosts: readonly string[]): void {
  for (let second = 0; second < seconds; second += 1) {
    pass(cluster, 1_000);
    for (const host of hosts)
      talk(cluster, host, cluster.state.durable.phase.kind === "collecting" ? frozenPatch(cluster) : {});
  }
}

// Spec: SYNC-1
test("after a failed promotion, a restored coordinator elects nobody while a member that may have acknowledged commits is missing", () => {
  const cluster = handedToDb2();
  restartCoordinator(cluster);
  ask(cluster, { kind: "coordinator-restored" });
  talk(cluster, "db2", { epochSeen: 2, released: 2, releaseCause: "promotion-failed", leaseRemainingMs: null });
  for (let turn = 0; turn < 4; turn += 1) {
    pass(cluster, 500);
    for (const host of MEMBERS) talk(cluster, host);
  }
  const { phase, syncSets, restoration } = cluster.state.durable;
  expect({ phase, restoration }).toMatchObject({
    phase: { kind: "vacant", epoch: 2, deposed: "db1" },
    restoration: { kind: "unconfirmed" },
  });
  expect(syncSets).toMatchObject([{ epoch: 2, primary: "db1", k: 1 }]);
  // The hosts of db1 and of db3, which alone has acknowledged something, are gone.
  talkFor(cluster, 12, ["db2", "db4"]);
  ask(cluster, { kind: "set-policy", policy: "automatic" });
  expect(refusalOf(ask(cluster, { kind: "failover", to: null }))).toBe("loss-not-accepted");
  talkFor(cluster, 60, ["db2", "db4"]);
  expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "vacant" } });
});

test("after `restored --force` without the primary, a plain `failover` elects no member that may lack acknowledged commits", () => {
  const cluster = handedToDb2();
  const at = position("0/3000100", 2, [[1, "0/3000000"]]);
  pass(cluster, 50);
  talk(cluster, "db2", {
    ...openPatch(2),
    server: { ...openPatch(2).server, position: at, receiver: { state: "none" } },
  });
  const follow = { server: { ...streamingPatch("db2").server, report: IN_RECOVERY, position: at } };
  for (let turn = 0; turn < 3; turn += 1) {
    pass(cluster, 1_000);
    talk(cluster, "db2");
    for (const host of ["db3", "db4"]) talk(cluster, host, follow);
  }
  ask(cluster, { kind: "datasource-recover", member: "db1" });
  for (let turn = 0; turn < 3; turn += 1) talk(cluster, "db1", follow);
  round(cluster);
  restartCoordinator(cluster);
  ask(cluster, { kind: "coordinator-restored" });
  for (let turn = 0; turn < 9; turn += 1) {
    pass(cluster, 1_000);
    for (const host of ["db1", "db4"]) talk(cluster, host, endedPatch("db2"));
  }
  expect(ask(cluster, { kind: "coordinator-restored" }, { force: true }).answer.kind).toBe("accepted");
  talkFor(cluster, 3, ["db1", "db4"]);
  ask(cluster, { kind: "set-policy", policy: "automatic" });
  expect(refusalOf(ask(cluster, { kind: "failover", to: null }))).toBe("loss-not-accepted");
  talkFor(cluster, 60, ["db1", "db4"]);
  expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "vacant" } });
});
