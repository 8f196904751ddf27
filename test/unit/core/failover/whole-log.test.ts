/** What a synchronous failover need not wait for. */
import { describe, expect, test } from "vitest";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import type { Command } from "#shared/domain/messages.ts";
import { positionNumber } from "#shared/domain/position.ts";
import {
  type Cluster,
  endedPatch,
  IN_RECOVERY,
  openPatch,
  pass,
  poll,
  type PollPatch,
  position,
  releasedPatch,
  REPLICAS,
  setDurable,
  streamingPatch,
} from "../builders.ts";
import { further, serverOf } from "../living.ts";
import { endStreams, round, setsOf, synchronous, talk } from "../synchronous.ts";

function running(): Cluster {
  const cluster = synchronous();
  round(cluster);
  pass(cluster, 10);
  return cluster;
}

/** The report of db1's death. Its log ends so many bytes behind that of the replicas. */
function death(cluster: Cluster, { beyond = 0, ...head }: PollPatch & { beyond?: number } = {}): PollPatch {
  const end = position(further(serverOf(cluster, "db2").position!.lsn, beyond));
  const released = releasedPatch(1);
  return { ...released, ...head, server: { ...released.server, position: end, tail: { timeline: 1, lsn: end.lsn } } };
}

function commandIn({ answer }: ClusterStep): Command | undefined {
  return answer.kind === "reply" ? answer.reply.commands[0] : undefined;
}

const phaseOf = ({ state }: Cluster) => state.durable.phase;

// Spec: FREEZE-4
describe("after a synchronous primary's crash, a replica that has all of that primary's log", () => {
  test("is elected from reports that were sent before the primary died", () => {
    const cluster = running();
    for (const host of REPLICAS) talk(cluster, host, endedPatch("db1"));
    poll(cluster, "db1", death(cluster));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
  });

  test("is promoted at its first poll after the crash, without being frozen, even if it still reports a stream", () => {
    const cluster = running();
    poll(cluster, "db1", death(cluster));
    pass(cluster, 10);
    for (const host of ["db3", "db4"]) expect(commandIn(poll(cluster, host))).toBeUndefined();
    expect(phaseOf(cluster).kind).toBe("collecting");
    expect(commandIn(poll(cluster, "db2"))).toMatchObject({ kind: "promote", epoch: 2 });
  });

  test("is elected without waiting for replicas that have less", () => {
    const cluster = running();
    const report = death(cluster, { beyond: 0x100 });
    for (const host of REPLICAS) talk(cluster, host, endedPatch("db1"));
    talk(cluster, "db4", { server: { position: report.server!.position! } });
    poll(cluster, "db1", report);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db4" });
  });

  test.each<[string, PollPatch & { beyond?: number }]>([
    ["no replica has reported the end of that log", { beyond: 0x100 }],
    ["the primary's agent did not see its server exit", { releaseCause: "lease-lost" }],
    ["the primary's log is shorter than it was", { beyond: -0x100 }],
  ])("is not elected at once from the positions that the replicas reported before the crash, if %s", (_, how) => {
    const cluster = running();
    for (const host of REPLICAS) talk(cluster, host, endedPatch("db1"));
    poll(cluster, "db1", death(cluster, how));
    expect(phaseOf(cluster).kind).toBe("collecting");
  });

  test("is told to freeze before the election if the crashed primary had only just been elected, and never reported its promotion", () => {
    const cluster = elected();
    const { server } = death(cluster);
    poll(cluster, "db2", { ...releasedPatch(2), server: { ...server } });
    expect(commandIn(poll(cluster, "db3", streamingPatch("db2")))).toMatchObject({ kind: "freeze", epoch: 2 });
  });
});

/** db2 is elected for epoch 2, and has not opened. */
function elected(): Cluster {
  const cluster = running();
  poll(cluster, "db1", releasedPatch(1));
  endStreams(cluster, ["db2", "db3"]);
  endStreams(cluster, ["db4"]);
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", opened: false });
  return cluster;
}

// Spec: CHOOSE-12
describe("after a successor to a synchronous primary has been elected, the other replicas", () => {
  test("are told to poll at once, and follow the successor before it accepts writes", () => {
    const cluster = elected();
    const told = poll(cluster, "db2");
    expect(told.answer).toMatchObject({ reply: { commands: [{ kind: "promote" }], call: ["db3"] } });
    expect(commandIn(poll(cluster, "db3"))).toMatchObject({ kind: "follow", upstream: { member: "db2" }, epoch: 2 });
  });

  test("follow the successor only once it has applied all the log that it has received", () => {
    const cluster = elected();
    const received = positionNumber(serverOf(cluster, "db2").position!);
    talk(cluster, "db2", { server: { applied: received - 100, latencyMs: 100 } });
    expect(commandIn(poll(cluster, "db3"))).toBeUndefined();
    talk(cluster, "db2", { server: { applied: received, latencyMs: 0 } });
    expect(commandIn(poll(cluster, "db3"))).toMatchObject({ kind: "follow" });
  });

  test("do not follow the successor before its promotion if durability has become asynchronous", () => {
    const cluster = elected();
    setDurable(cluster, { durability: "async" });
    expect(commandIn(poll(cluster, "db3"))).toBeUndefined();
  });

  test("can win the next election with the successor's newest commit, if the successor dies before it reports its promotion", () => {
    const cluster = elected();
    const { lsn } = serverOf(cluster, "db2").position!;
    const acknowledged = position(further(lsn, 0x100), 2, [[1, lsn]]);
    poll(cluster, "db2");
    poll(cluster, "db2", releasedPatch(2));
    for (let turn = 0; turn < 2; turn += 1) {
      talk(cluster, "db3", endedPatch("db2"));
      talk(cluster, "db4", { server: { ...endedPatch("db2").server, position: acknowledged } });
    }
    // Both former primaries are in sync sets that still count, and so must be asked too.
    expect(phaseOf(cluster).kind).toBe("collecting");
    const started = { server: { report: IN_RECOVERY, receiver: { state: "none" } } } as const;
    for (const host of ["db1", "db1", "db2", "db2"]) talk(cluster, host, started);
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ epoch: 3, member: "db4", parent: 2 });
  });

  // Spec: SYNC-5
  test("share the list of synchronous replicas with the dead primary until one of them has received log from the successor", () => {
    const cluster = elected();
    talk(cluster, "db2");
    const { lsn } = serverOf(cluster, "db2").position!;
    const opened = position(further(lsn, 0x100), 2, [[1, lsn]]);
    talk(cluster, "db2", { ...openPatch(2), server: { ...openPatch(2).server, position: opened } });
    talk(cluster, "db3", streamingPatch("db2"));
    expect(setsOf(cluster).at(-1)?.members).toEqual(["db1", "db3", "db4"]);
    talk(cluster, "db3", { server: { position: opened } });
    expect(setsOf(cluster).at(-1)?.members).toEqual(["db3", "db4"]);
  });
});
