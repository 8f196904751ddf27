/**
 * From asynchronous to synchronous and back: nothing is promised before it is kept, and what was promised is kept after it
 * has been taken back.
 * Spec: SYNC-9
 */
import { describe, expect, test } from "vitest";
import { newLiveState, type SyncPolicy } from "#shared/core/cluster/state/state.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { renderTranscript } from "#shared/protocol/transcript.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { isProtected, missingQuorums } from "#shared/core/cluster/durability/sync-sets.ts";
import {
  ask,
  frozenPatch,
  MEMBERS,
  pass,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
  type Cluster,
} from "../builders.ts";
import { refusalOf } from "../listening.ts";
import { endStreams, round, setsOf, synchronous, talk } from "../synchronous.ts";

const ONE: SyncPolicy = { k: 1, onLoss: "block" };
const AHEAD = position("0/4000000");

/** Asks for a durability; `null` is asynchronous. */
function set(cluster: Cluster, sync: SyncPolicy | null) {
  return ask(cluster, { kind: "set-durability", sync });
}

/** db1 reigns, asynchronously; the others are ONLINE and stream from it. */
function running(): Cluster {
  const cluster = runningCluster();
  round(cluster);
  return cluster;
}

function viewOf({ state }: Cluster) {
  const { durability, operation } = buildStatus(state, "rome");
  return { ...durability, step: operation?.step ?? null };
}

function stepOf({ state }: Cluster) {
  return state.durable.durabilityChange?.step.kind ?? null;
}

function toldOf({ state }: Cluster): number[] {
  return MEMBERS.map((name) => state.durable.syncTold[name]?.k ?? -1);
}

test("a durability change warns of the options that it drops, and prints the command that restores them", () => {
  const cluster = synchronous({ k: 2, onLoss: "degrade" });
  round(cluster);
  const linesOf = (sync: SyncPolicy | null) =>
    renderTranscript(
      set(cluster, sync).events.filter(({ kind }) => kind === "durability-changing"),
      {
        dataservice: "alpha",
        coordinator: "rome",
        operation: "set-durability",
      },
    );
  expect(linesOf(ONE)).toEqual([
    "SET DURABILITY: SYNC => SYNC, 1 TO ACKNOWLEDGE INSTEAD OF 2",
    expect.stringMatching(/^WARNING: degrade IS DROPPED.*: set durability sync 1 degrade$/),
  ]);
  expect(linesOf({ k: 1, onLoss: "degrade" })).toEqual(["SET DURABILITY: SYNC => SYNC, 1 TO ACKNOWLEDGE"]);
  expect(linesOf(null)[1]).toBe("TO RETURN TO THE FORMER SETTING: set durability sync 1 degrade");
});

test("on MariaDB a commit can wait for one replica, and more are refused", () => {
  const cluster = running();
  poll(cluster, "db1", { server: { engine: "mariadb" } });
  expect(refusalOf(set(cluster, { ...ONE, k: 2 }))).toBe("not-supported");
  expect(set(cluster, ONE).answer).toMatchObject({ kind: "accepted" });
});

test("on MySQL, making commits wait for two replicas is accepted", () => {
  const cluster = running();
  const two = { ...ONE, k: 2 };
  for (const host of ["db1", ...REPLICAS]) {
    const known = cluster.state.live.hosts[host]!;
    known.poll = {
      ...known.poll,
      server: { ...known.poll.server!, engine: "mysql" },
    };
  }
  expect(set(cluster, two).answer).toMatchObject({ kind: "accepted" });
});

/** db1 was told a set, and its server does not use it yet. */
function armed(sync = ONE): Cluster {
  const cluster = running();
  set(cluster, sync);
  for (const host of REPLICAS) talk(cluster, host);
  for (const host of REPLICAS) talk(cluster, host);
  expect(stepOf(cluster)).toBe("arming");
  return cluster;
}

/** Synchronous, and one set in force. */
function settled(sync = ONE): Cluster {
  const cluster = armed(sync);
  round(cluster);
  expect(cluster.state.durable).toMatchObject({ durability: "sync", durabilityChange: null, operation: null });
  return cluster;
}

/** Asynchronous again; db1's server does not use that yet. */
function withdrawn(): Cluster {
  const cluster = settled();
  expect(set(cluster, null).answer.kind).toBe("accepted");
  return cluster;
}

/** It does, from a place that nobody else has reached yet. */
function relaxed(): Cluster {
  const cluster = withdrawn();
  talk(cluster, "db1");
  talk(cluster, "db1", { server: { position: AHEAD } });
  expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null, operation: null });
  return cluster;
}

// Spec: SYNC-8
describe("a change of durability from asynchronous to synchronous", () => {
  test("configures the replicas, then the primary, and takes effect once enough replicas have the earlier commits", () => {
    const cluster = running();
    set(cluster, ONE);
    expect(viewOf(cluster)).toEqual({
      mode: "async",
      goal: "sync",
      k: 0,
      members: [],
      settled: false,
      step: "preparing",
    });
    expect(toldOf(cluster)).toEqual([-1, 1, 1, 1]);
    for (const host of REPLICAS) talk(cluster, host);
    for (const host of ["db2", "db3"]) talk(cluster, host);
    expect(stepOf(cluster)).toBe("preparing");
    talk(cluster, "db4");
    expect(stepOf(cluster)).toBe("arming");
    expect(toldOf(cluster)).toEqual([1, 1, 1, 1]);
    talk(cluster, "db1");
    talk(cluster, "db1", { server: { position: AHEAD } });
    expect(viewOf(cluster)).toMatchObject({ mode: "async", step: "covering" });
    expect(isProtected(cluster.state)).toBe(false);
    talk(cluster, "db3", { server: { position: AHEAD } });
    talk(cluster, "db1", { protocol: PROTOCOL_VERSION });
    const members = REPLICAS;
    expect(viewOf(cluster)).toEqual({
      mode: "sync",
      goal: "sync",
      k: 1,
      members,
      onLoss: "block",
      settled: true,
      step: null,
    });
    expect(isProtected(cluster.state)).toBe(true);
  });

  test("is abandoned if a failover begins, and all members are left asynchronous", () => {
    const cluster = armed();
    talk(cluster, "db1");
    poll(cluster, "db1", releasedPatch(1));
    expect(missingQuorums(cluster.state, ["db3"])).toEqual([]);
    expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null, syncSets: [] });
    expect(toldOf(cluster)).toEqual([0, 0, 0, 0]);
  });

  test("is rolled back if the operator sets async again", () => {
    const cluster = armed();
    const { events } = set(cluster, null);
    expect(events).toContainEqual(
      expect.objectContaining({ kind: "durability-unchanged", code: "durability-superseded" }),
    );
    round(cluster);
    expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null, syncSets: [] });
    expect(toldOf(cluster)).toEqual([0, 0, 0, 0]);
  });

  test("is rolled back if fewer replicas are left than must acknowledge", () => {
    const cluster = armed({ k: 3, onLoss: "degrade" });
    talk(cluster, "db4", { server: { report: { state: "stopped" } } });
    expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null });
    expect(toldOf(cluster)).toEqual([0, 0, 0, 0]);
  });

  test("leaves out a member that fails during the change, and sends the primary a new list of synchronous replicas", () => {
    const cluster = armed();
    talk(cluster, "db1");
    talk(cluster, "db4", { server: { report: { state: "stopped" } } });
    expect(stepOf(cluster)).toBe("arming");
    expect(cluster.state.durable.syncTold["db1"]?.members).toEqual(["db2", "db3"]);
    round(cluster, ["db4"]);
    expect(viewOf(cluster)).toMatchObject({ mode: "sync", members: ["db2", "db3"] });
  });

  test("is given up after two minutes if the primary has not applied it", () => {
    const cluster = armed();
    const before = cluster.atMs;
    while (cluster.atMs < before + 119_000) {
      pass(cluster, 1_000);
      for (const host of MEMBERS) poll(cluster, host);
    }
    expect(stepOf(cluster)).toBe("arming");
    pass(cluster, 1_000);
    for (const host of MEMBERS) poll(cluster, host);
    expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null, operation: null });
  });

  test("continues after a coordinator restart", () => {
    const cluster = armed();
    cluster.state = { ...cluster.state, live: newLiveState(2, cluster.atMs) };
    cluster.atMs = 0;
    round(cluster);
    expect(viewOf(cluster)).toMatchObject({ mode: "sync", settled: true });
  });

  test("is refused with a remedy if there are too few replicas or no primary", () => {
    const cluster = running();
    expect(refusalOf(set(cluster, { k: 4, onLoss: "block" }))).toBe("target-not-eligible");
    talk(cluster, "db3", { server: { receiver: { state: "ended", upstream: "db1" } } });
    expect(set(cluster, { k: 3, onLoss: "degrade" }).answer).toMatchObject({
      refusal: { code: "target-not-eligible", detail: expect.stringContaining("`recover` db3 first") },
    });
    expect(refusalOf(set(cluster, { k: 2, onLoss: "block" }))).toBe("accepted");
    const vacant = running();
    ask(vacant, { kind: "set-policy", policy: "manual" });
    poll(vacant, "db1", releasedPatch(1));
    expect(refusalOf(set(vacant, ONE))).toBe("no-active-primary");
    expect(refusalOf(set(vacant, null))).toBe("no-active-primary");
  });
});

describe("after a change of durability from synchronous to asynchronous,", () => {
  test("new commits can be lost at once, but a failover still waits for the replicas that may have acknowledged earlier commits", () => {
    const cluster = withdrawn();
    expect(viewOf(cluster)).toMatchObject({ mode: "async", goal: "async", settled: false, step: "relaxing" });
    expect(isProtected(cluster.state)).toBe(false);
    expect(setsOf(cluster)).toMatchObject([
      { k: 1, isTaken: true },
      { k: 0, isTaken: false },
    ]);
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
  });

  test("a failover can proceed with a single replica if that replica has all log written before the change", () => {
    const cluster = relaxed();
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
    talk(cluster, "db3", { server: { position: AHEAD } });
    expect(missingQuorums(cluster.state, ["db3"])).toEqual([]);
    expect(missingQuorums(cluster.state, ["db2"])).toMatchObject([{ missing: ["db3", "db4"] }]);
  });

  test("the old list of synchronous replicas is forgotten only when every member has the log up to the change", () => {
    const cluster = relaxed();
    for (const host of ["db2", "db3"]) talk(cluster, host, { server: { position: AHEAD } });
    expect(setsOf(cluster)).toHaveLength(2);
    talk(cluster, "db4", { server: { position: AHEAD } });
    expect(setsOf(cluster)).toEqual([]);
    expect(viewOf(cluster)).toMatchObject({ mode: "async", goal: "async", settled: true });
  });

  test("the old list of synchronous replicas is kept while an absent member still lacks log written before the change", () => {
    const cluster = relaxed();
    round(cluster, ["db4"]);
    round(cluster, ["db4"]);
    round(cluster, ["db4"]);
    expect(cluster.state.durable.electorate.members).not.toContain("db4");
    for (const host of ["db2", "db3"]) talk(cluster, host, { server: { position: AHEAD } });
    expect(setsOf(cluster)).toHaveLength(2);
  });

  test("a replica that no longer streams does not count as caught up, whatever its position", () => {
    const cluster = relaxed();
    for (const host of ["db2", "db3"]) talk(cluster, host, { server: { position: AHEAD } });
    talk(cluster, "db4", { server: { position: AHEAD, receiver: { state: "ended", upstream: "db1" } } });
    expect(setsOf(cluster)).toHaveLength(2);
  });

  test("even a second failover needs the replicas that may have acknowledged commits before the change", () => {
    const cluster = withdrawn();
    poll(cluster, "db1", releasedPatch(1));
    endStreams(cluster);
    expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "reigning", primary: "db2" } });
    expect(missingQuorums(cluster.state, ["db3", "db4"])).toMatchObject([{ missing: ["db2"] }]);
    expect(toldOf(cluster)).toEqual([0, 0, 0, 0]);
  });

  test("the coordinator stores only a few past lists of synchronous replicas, however many failovers follow", () => {
    const cluster = withdrawn();
    const { durable } = cluster.state;
    const asked = durable.syncSets.find(({ k }) => k === 1);
    if (!asked) throw new Error("no set that asked anybody");
    const place = (version: number, lsn: string | null) => ({
      ...asked,
      version,
      k: 0,
      members: [],
      from: lsn === null ? null : position(lsn),
    });
    const syncSets = [asked, place(11, null), place(12, "0/2000000"), place(13, "0/2000100"), place(14, "0/2000200")];
    cluster.state = { ...cluster.state, durable: { ...durable, syncSets } };
    poll(cluster, "db1", releasedPatch(1));
    endStreams(cluster);
    expect(cluster.state.durable.syncSets.map(({ epoch, from }) => [epoch, from?.lsn ?? null])).toEqual([
      [1, asked.from?.lsn],
      [1, "0/2000000"],
      [1, "0/2000200"],
      [2, null],
    ]);
  });

  test("if sync is set again at once, a failover needs the earlier synchronous replicas until that second change is complete", () => {
    const cluster = withdrawn();
    set(cluster, ONE);
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
    round(cluster);
    expect(viewOf(cluster)).toMatchObject({ mode: "sync", settled: true });
    expect(setsOf(cluster)).toHaveLength(1);
  });

  test("if an operator sets sync again and then cancels that, the primary is told once more that commits wait for no replica", () => {
    const cluster = relaxed();
    set(cluster, ONE);
    round(cluster, ["db1"]);
    expect(toldOf(cluster)[0]).toBe(1);
    set(cluster, null);
    expect(toldOf(cluster)[0]).toBe(0);
  });

  test("the coordinator drops its suspicion that a silent primary has failed, although the lease has not expired yet", () => {
    const cluster = synchronous();
    round(cluster);
    pass(cluster, 2_000);
    talk(cluster, "db2");
    talk(cluster, "db2", frozenPatch(cluster));
    expect(cluster.state.durable.phase).toMatchObject({ isSuspected: true });
    // As a restored coordinator may find it.
    cluster.state = { ...cluster.state, durable: { ...cluster.state.durable, durability: "async" } };
    talk(cluster, "db2");
    expect(cluster.state.durable.phase).toMatchObject({ isSuspected: false });
  });
});

describe("a change of the number of replicas that must acknowledge a commit", () => {
  // Spec: SYNC-8
  test("is shown as complete only once a failover can rely on the new number, not the old one", () => {
    const cluster = settled();
    set(cluster, { k: 2, onLoss: "degrade" });
    expect(viewOf(cluster)).toMatchObject({ mode: "sync", step: "adjusting" });
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
    round(cluster);
    expect(viewOf(cluster)).toMatchObject({ mode: "sync", k: 2, settled: true, step: null });
  });
});

/** Everybody polls twice: so that the second word is said after the first answer. */
function report(cluster: Cluster): void {
  for (let turn = 0; turn < 2; turn += 1) {
    pass(cluster, 500);
    for (const host of MEMBERS) poll(cluster, host);
  }
}

/** The coordinator's storage becomes what it was in `past`. */
function restore(cluster: Cluster, past: Cluster): void {
  cluster.state = { ...past.state, live: newLiveState(2, cluster.atMs) };
  cluster.atMs = 0;
}

describe("a coordinator that was restored from a backup", () => {
  test("learns from the members that durability is now synchronous, although the backup says asynchronous", () => {
    const cluster = settled({ k: 2, onLoss: "degrade" });
    restore(cluster, running());
    report(cluster);
    expect(cluster.state.durable).toMatchObject({
      durability: "sync",
      syncPolicy: { k: 2, onLoss: "degrade" },
      syncSets: [{ version: 0, k: 1 }, {}],
    });
  });

  test("learns that durability is now asynchronous, but a failover still waits for replicas that acknowledged earlier commits", () => {
    const cluster = settled();
    const past: Cluster = { ...cluster };
    set(cluster, null);
    round(cluster);
    expect(setsOf(cluster)).toEqual([]);
    restore(cluster, past);
    report(cluster);
    expect(cluster.state.durable).toMatchObject({ durability: "async", restoration: { kind: "unconfirmed" } });
    expect(missingQuorums(cluster.state, ["db2", "db3"])).toMatchObject([{ missing: ["db4"] }]);
    round(cluster);
    expect(setsOf(cluster)).toEqual([]);
  });

  test("abandons a durability change that it does not know, and leaves all members asynchronous", () => {
    const cluster = armed();
    restore(cluster, running());
    report(cluster);
    round(cluster);
    expect(cluster.state.durable).toMatchObject({ durability: "async", durabilityChange: null, syncSets: [] });
    expect(toldOf(cluster)).toEqual([0, 0, 0, 0]);
  });

  // Spec: POLICY-7
  test("resumes numbering its operations no lower than the highest number that the members have seen", () => {
    const cluster = running();
    ask(cluster, { kind: "datasource-shun", member: "db3" });
    ask(cluster, { kind: "datasource-recover", member: "db3" });
    poll(cluster, "db3");
    const { op } = cluster.state.durable;
    ask(cluster, { kind: "coordinator-restored" });
    report(cluster);
    expect(cluster.state.durable).toMatchObject({ restoration: { kind: "unconfirmed" }, phase: { kind: "reigning" } });
    expect(cluster.state.durable.phase).toMatchObject({ op: expect.toSatisfy((given: number) => given >= op) });
  });
});

// Spec: SYNC-8
test("a change to sync durability survives a replica's brief disconnection, which MySQL needs in order to apply the settings", () => {
  const cluster = running();
  set(cluster, { ...ONE, k: REPLICAS.length });
  endStreams(cluster, ["db2"]);
  expect(stepOf(cluster)).toBe("preparing");
  talk(cluster, "db2", { server: { receiver: { state: "streaming", upstream: "db1" } } });
  round(cluster);
  expect(cluster.state.durable).toMatchObject({ durability: "sync", durabilityChange: null });
});
