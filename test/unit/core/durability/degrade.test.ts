/** With `degrade`, the primary's acknowledgements decide when commits stop waiting for a replica. */
import { describe, expect, test } from "vitest";
import type { SyncPolicy } from "#shared/core/cluster/state/state.ts";
import { durabilityProblem } from "#shared/core/cluster/problems/dataservice.ts";
import { nextDeadline } from "#shared/core/cluster/step.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { ask, type Cluster, MEMBERS, pass, poll, type PollPatch, position, send, setDurable } from "../builders.ts";
import { endOf, listen, reasonsOf, refusalOf } from "../listening.ts";
import { restartCoordinator, say } from "../living.ts";
import { round, synchronous, talk } from "../synchronous.ts";
import { at } from "../writing.ts";

const { degradeMs } = DEFAULT_SETTINGS;
const START = 0x3000000;

/** db1 and these replicas, with agents of this version, and a sync set that has worked. */
function dataservice(replicas: string[], policy: Partial<SyncPolicy> = {}): Cluster {
  const cluster = synchronous({ onLoss: "degrade", ...policy });
  for (const name of MEMBERS) say(cluster, name, { protocol: PROTOCOL_VERSION });
  for (const name of MEMBERS.filter((each) => each !== "db1" && !replicas.includes(each)))
    ask(cluster, { kind: "datasource-shun", member: name });
  round(cluster);
  round(cluster);
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, silentMs: 22_000 } });
  expect(cluster.state.durable.syncSets).toHaveLength(1);
  return cluster;
}

const pair = (policy: Partial<SyncPolicy> = {}) => dataservice(["db2"], policy);

function primarySet({ state }: Cluster) {
  const { k, members } = state.durable.syncTold["db1"] ?? {};
  return { k, members };
}
const PROTECTED = { k: 1, members: ["db2"] };
const UNPROTECTED = { k: 0, members: [] };

/** Each second the primary polls, and then every member that is not null in `says`. */
function seconds(cluster: Cluster, count: number, says: (second: number) => Record<string, PollPatch | null>): void {
  for (let second = 1; second <= count; second += 1) {
    pass(cluster, 1_000);
    const patches = says(second);
    for (const name of MEMBERS) if (patches[name] !== null) talk(cluster, name, patches[name]);
  }
}

const waiting = (ms?: number): PollPatch => ({ server: { health: { ...UNKNOWN_HEALTH, ackWaitMs: ms } } });

/** Commits wait for this many seconds, while the replicas say `others`. */
function block(cluster: Cluster, count: number, others: Record<string, PollPatch | null> = {}): void {
  seconds(cluster, count, (second) => ({ ...others, db1: waiting(second * 1_000) }));
  say(cluster, "db1", waiting());
}

// Spec: SYNC-13
describe("with the policy `degrade`, when a synchronous replica does not acknowledge commits,", () => {
  test.each<[string, PollPatch | null]>([
    ["is lost", null],
    ["streams and has all the log", {}],
    ["streams and receives nothing", at(START - 0x100)],
  ])("commits stop waiting after degrade_ms, and no sooner, for a replica that %s", (_, db2) => {
    const [early, due] = [pair(), pair()];
    block(early, degradeMs / 1_000 - 1, { db2 });
    expect(primarySet(early)).toEqual(PROTECTED);
    block(due, degradeMs / 1_000, { db2 });
    expect(primarySet(due)).toEqual(UNPROTECTED);
  });

  test("commits stop waiting after degrade_ms even in MAINTENANCE, where a lost replica stays ONLINE", () => {
    const cluster = pair();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    block(cluster, 12, { db2: null });
    seconds(cluster, 30, () => ({ db2: null }));
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
  });

  test("commits stop waiting after degrade_ms even during a switch", () => {
    const cluster = pair();
    expect(refusalOf(ask(cluster, { kind: "switch", to: "db2" }))).toBe("accepted");
    block(cluster, 12);
    expect(cluster.state.durable.plan?.kind).toBe("switch");
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
  });

  test("a restarted coordinator lets commits continue as soon as the primary's first poll says that they have waited for degrade_ms", () => {
    const cluster = pair();
    restartCoordinator(cluster);
    poll(cluster, "db1", waiting(degradeMs));
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
  });

  test("commits stop waiting for that replica after degrade_ms, but still wait for another that has all the log", () => {
    const cluster = dataservice(["db2", "db3"], { k: 2 });
    block(cluster, 12, { db3: null });
    poll(cluster, "db1", waiting(degradeMs + 100));
    expect(primarySet(cluster)).toEqual(PROTECTED);
  });

  test("commits stop waiting only when the primary itself reports a wait of degrade_ms, not on the coordinator's timer", () => {
    const cluster = pair();
    poll(cluster, "db1", waiting(degradeMs - 300));
    expect(nextDeadline(cluster.state)).toBe(cluster.atMs + 300);
    pass(cluster, 400);
    send(cluster, { kind: "tick" });
    poll(cluster, "db2");
    expect(primarySet(cluster)).toEqual(PROTECTED);
    expect(cluster.state.live.syncPauses).toEqual({});
  });

  test("`ls` says that commits will continue after degrade_ms, and does not advise a change of the durability", () => {
    const cluster = pair();
    block(cluster, 3);
    expect(durabilityProblem(cluster.state)).toMatchObject({
      code: "commits-wait",
      detail: "Each commit waits for db2, and too few acknowledgements arrive.",
      remedy: expect.stringContaining("Commits continue by themselves after 12 s."),
    });
    expect(durabilityProblem(cluster.state)?.remedy).not.toContain("set durability");
  });

  test("`ls` names a large write as a possible cause if the replica has much log to receive", () => {
    const cluster = pair();
    block(cluster, 3);
    expect(durabilityProblem(cluster.state)?.remedy).not.toContain("VACUUM FULL");
    poll(cluster, "db1", { server: { ...waiting(4_000).server, position: position("0/9000000") } });
    expect(durabilityProblem(cluster.state)?.remedy).toMatch(/^Much log has not reached db2 yet. If VACUUM FULL/);
  });

  test("commits never stop waiting if the policy is `block` instead", () => {
    const cluster = pair({ onLoss: "block" });
    const told = listen(cluster);
    block(cluster, 60, { db2: null });
    expect(primarySet(cluster)).toEqual(PROTECTED);
    expect(reasonsOf(told, "acknowledgements-missed")).toEqual([]);
  });

  test("a lost replica can no longer be elected once commits have stopped waiting for it", () => {
    const cluster = pair();
    block(cluster, 13, { db2: null });
    expect(cluster.state.durable.electorate.members).toEqual(["db1"]);
  });

  test("the coordinator sends degrade_ms to the primary's agent in its replies", () => {
    const cluster = pair();
    expect(poll(cluster, "db1").answer).toMatchObject({ reply: { degradeMs } });
  });
});

describe("the command `set durability sync 1 degrade`", () => {
  const command = { kind: "set-durability", sync: { k: 1, onLoss: "degrade" } } as const;

  test("succeeds even while the replica is lost, as soon as commits have stopped waiting for that replica", () => {
    const cluster = pair({ onLoss: "block" });
    const told = listen(cluster);
    seconds(cluster, 30, (second) => ({ db1: waiting(second * 1_000), db2: null }));
    ask(cluster, command);
    seconds(cluster, 3, () => ({ db2: null }));
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
    expect(endOf(told, "set-durability")).toBe("succeeded");
  });

  test("fails after degrade_ms if the dataservice was asynchronous and the replica acknowledges no commit", () => {
    const cluster = pair();
    ask(cluster, { kind: "set-durability", sync: null });
    round(cluster);
    const told = listen(cluster);
    ask(cluster, command);
    say(cluster, "db1", at(START + 0x100));
    block(cluster, 12);
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
    expect(endOf(told, "set-durability")).toBe("too-few-replicas");
  });
});

test("changing the policy from `degrade` to `block` is refused while commits have stopped waiting for a lost replica", () => {
  const command = { kind: "set-durability", sync: { k: 1, onLoss: "block" } } as const;
  const cluster = pair();
  block(cluster, 12, { db2: null });
  expect(refusalOf(ask(cluster, command))).toBe("target-not-eligible");
  seconds(cluster, 5, () => ({}));
  expect(refusalOf(ask(cluster, command))).toBe("accepted");
});

// Spec: SYNC-13
describe("with `degrade`, a synchronous replica whose agent is silent", () => {
  test("keeps protecting commits while it acknowledges them", () => {
    const cluster = pair();
    const told = listen(cluster);
    seconds(cluster, 60, () => ({ db2: null }));
    restartCoordinator(cluster);
    seconds(cluster, 60, () => ({ db2: null }));
    expect(cluster.state.durable.members["db2"]?.state).toBe("failed");
    expect(primarySet(cluster)).toEqual(PROTECTED);
    expect(reasonsOf(told, "sync-degraded")).toEqual([]);
    expect(durabilityProblem(cluster.state)).toBeNull();
    block(cluster, 12, { db2: null });
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
  });
});

// Spec: SYNC-14
describe("a replica for which commits have stopped waiting under `degrade`", () => {
  test("becomes synchronous again only when it has caught up", () => {
    const cluster = pair();
    say(cluster, "db1", at(START + 100_000));
    block(cluster, 12, { db2: null });
    seconds(cluster, 60, (second) => ({ db2: at(START + second * 1_000) }));
    expect(cluster.state.durable.members["db2"]?.state).toBe("online");
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
    seconds(cluster, 2, () => ({ db2: at(START + 100_000) }));
    expect(primarySet(cluster)).toEqual(PROTECTED);
  });

  test("is reported by `ls` as a loss of protection until the primary really waits for it again", () => {
    const cluster = pair();
    block(cluster, 12, { db2: null });
    for (let second = 0; second < 5 && primarySet(cluster).k === 0; second += 1) seconds(cluster, 1, () => ({}));
    expect(primarySet(cluster)).toEqual(PROTECTED);
    expect(durabilityProblem(cluster.state)).toMatchObject({ code: "sync-degraded", facts: { k: 0 } });
    seconds(cluster, 3, () => ({}));
    expect(durabilityProblem(cluster.state)).toBeNull();
  });

  test("becomes synchronous again if it stays just behind a primary that keeps writing", () => {
    const cluster = pair();
    block(cluster, 12, { db2: null });
    seconds(cluster, 4, (second) => ({ db1: at(START + second * 1_000), db2: at(START + second * 1_000 - 200) }));
    expect(primarySet(cluster)).toEqual(PROTECTED);
  });

  test("is made synchronous again after pauses that double, if it looks healthy but acknowledges nothing", () => {
    const cluster = pair();
    for (const pause of [30, 60, 120]) {
      block(cluster, 12);
      seconds(cluster, pause, () => ({}));
      expect(primarySet(cluster)).toEqual(UNPROTECTED);
      seconds(cluster, 1, () => ({}));
      expect(primarySet(cluster)).toEqual(PROTECTED);
    }
  });

  test("becomes synchronous again at once if the operator sets the durability again", () => {
    const cluster = pair();
    block(cluster, 12);
    seconds(cluster, 2, () => ({}));
    expect(durabilityProblem(cluster.state)).toMatchObject({ commands: ["set durability sync 1 degrade"] });
    ask(cluster, { kind: "set-durability", sync: { k: 1, onLoss: "degrade" } });
    expect(primarySet(cluster)).toEqual(PROTECTED);
  });
});

describe.each([
  { kind: "datasource-provision", member: "db2", from: null },
  { kind: "replicator-offline", member: "db2" },
] as const)("$kind of the only replica", (command) => {
  test("is refused with the policy `block`", () => {
    expect(refusalOf(ask(pair({ onLoss: "block" }), command))).toBe("wrong-state");
  });

  test("is allowed with the policy `degrade`, and commits stop waiting for the replica", () => {
    const cluster = pair();
    expect(ask(cluster, command).answer.kind).not.toBe("refused");
    expect(primarySet(cluster)).toEqual(UNPROTECTED);
  });
});
