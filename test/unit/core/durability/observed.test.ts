/** Durability is claimed only while it is observed, and a gap in it is remembered until replicas hold its commits. */
import { expect, test } from "vitest";
import { isProtected } from "#shared/core/cluster/durability/sync-sets.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { step } from "#shared/core/cluster/step.ts";
import { UNKNOWN_HEALTH, type Repair, type ServerHealth, type ProblemReport } from "#shared/domain/messages.ts";
import {
  ask,
  type Cluster,
  pass,
  phaseOf,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
} from "../builders.ts";
import { restartCoordinator } from "../living.ts";
import { endStreams, round, synchronous, talk } from "../synchronous.ts";

const LOCAL: ProblemReport = {
  code: "commits-do-not-wait",
  detail: "it is local",
  remedy: "Reset it.",
  breaks: ["G2"],
};
const REPAIR: Repair = { seq: 1, code: "standby-names-changed", detail: "it is empty", breaks: ["G2"], gapMs: 800 };
const ONE = { kind: "set-durability", sync: { k: 1, onLoss: "block" } } as const;
const AHEAD = position("0/4000000");

function settled(): Cluster {
  const cluster = synchronous();
  talk(cluster, "db1", { protocol: PROTOCOL_VERSION });
  round(cluster);
  return cluster;
}

function report(cluster: Cluster, host: string, health: Partial<ServerHealth>) {
  return poll(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, ...health } } }).events.map(({ kind }) => kind);
}

function statusNow({ state }: Cluster) {
  return buildStatus(state, "rome");
}

// Spec: WATCH-3
test.each([
  ["unacknowledged-commits", "sync"],
  [LOCAL.code, "async"],
] as const)(
  "if the primary briefly reports the problem %s during a change from async to sync, the final durability is %s",
  (code, durability) => {
    const cluster = runningCluster();
    round(cluster);
    ask(cluster, ONE);
    report(cluster, "db1", { troubles: [{ ...LOCAL, code }] });
    round(cluster);
    expect(cluster.state.durable.durability).toBe("async");
    report(cluster, "db1", {});
    round(cluster);
    expect(cluster.state.durable).toMatchObject({ durability, durabilityChange: null });
  },
);

// Spec: WATCH-3
test.each(["db1", "db2"])(
  "an unsafe setting on %s marks sync durability as broken, and `set durability sync` is refused until it is fixed",
  (host) => {
    const cluster = settled();
    expect(statusNow(cluster).durability.doubt).toBeUndefined();
    report(cluster, host, { troubles: [LOCAL] });
    expect(statusNow(cluster)).toMatchObject({
      durability: { mode: "sync", doubt: { kind: "broken", detail: `on ${host}, it is local` } },
      problems: [{ member: host, code: LOCAL.code, remedy: "Reset it." }],
    });
    expect(ask(cluster, ONE).answer).toMatchObject({
      refusal: { detail: expect.stringContaining("it is local. Reset it.") },
    });
    report(cluster, host, {});
    round(cluster);
    expect(statusNow(cluster).durability.doubt).toBeUndefined();
  },
);

test("an unsafe setting is not a problem under async, but aborts a change to sync", () => {
  const cluster = runningCluster();
  round(cluster);
  expect(ask(cluster, ONE).answer.kind).toBe("accepted");
  expect(report(cluster, "db1", { troubles: [LOCAL] })).toContain("durability-unchanged");
  expect(statusNow(cluster)).toMatchObject({ durability: { mode: "async", goal: "async" }, problems: [] });
  expect(ask(cluster, ONE).answer.kind).toBe("refused");
});

test.each([
  ["is not reporting", (cluster: Cluster) => round(cluster, ["db1"])],
  ["does not answer", (cluster: Cluster) => poll(cluster, "db1", { server: { report: { state: "unresponsive" } } })],
  ["not yet seen", (cluster: Cluster) => poll(cluster, "db1", { server: { sync: null } })],
])("sync durability is shown as unconfirmed when the primary's state is: %s", (_, act) => {
  const cluster = settled();
  act(cluster);
  expect(statusNow(cluster).durability.doubt?.kind).toBe("unseen");
});

// Spec: WATCH-1, WATCH-4
test("after an agent repairs a setting of synchronous replication, earlier commits count as unprotected until a replica has them", () => {
  const cluster = settled();
  poll(cluster, "db1", { server: { position: AHEAD } });
  expect(report(cluster, "db1", { repairs: [REPAIR] })).toEqual(["condition-restored", "durability-broken"]);
  restartCoordinator(cluster);
  expect(report(cluster, "db1", { repairs: [REPAIR] })).not.toContain("condition-restored");
  for (const host of REPLICAS) talk(cluster, host);
  expect([isProtected(cluster.state), statusNow(cluster).durability.doubt?.kind]).toEqual([false, "broken"]);
  const { events } = poll(cluster, "db3", { server: { position: AHEAD } });
  expect(events).toContainEqual({ kind: "durability-regained", member: "db1" });
  expect([isProtected(cluster.state), statusNow(cluster).durability.doubt]).toEqual([true, undefined]);
});

// Spec: WATCH-4
test.each([
  [true, []],
  [false, [LOCAL]],
])(
  "a failover from a silent synchronous primary starts early only if it had reported no problem (early: %s, problems: %j)",
  (isSuspected, troubles) => {
    const cluster = settled();
    report(cluster, "db1", { troubles });
    round(cluster, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", isSuspected });
  },
);

test.each([
  [0, []],
  [1, [LOCAL]],
])(
  "a failover logs %i `commits-unprotected` events if the synchronous primary's last report listed the problems %j",
  (count, troubles) => {
    const cluster = settled();
    report(cluster, "db1", { troubles });
    const kinds: string[] = [];
    cluster.stepWith = (state, event) => {
      const result = step(state, event);
      kinds.push(...result.events.map(({ kind }) => kind));
      return result;
    };
    poll(cluster, "db1", releasedPatch(1));
    endStreams(cluster);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(kinds.filter((kind) => kind === "commits-unprotected")).toHaveLength(count);
  },
);

// Spec: WATCH-4
test("commits no longer count as protected if the old primary reports during the election that some did not wait for a replica", () => {
  const cluster = settled();
  poll(cluster, "db1", releasedPatch(1));
  expect([phaseOf(cluster).kind, isProtected(cluster.state)]).toEqual(["collecting", true]);
  expect(report(cluster, "db1", { repairs: [REPAIR] })).toContain("durability-broken");
  expect(isProtected(cluster.state)).toBe(false);
});

// Spec: WATCH-4
test.each<[string, { polls: number; isWhole?: boolean; answersAgain?: boolean }, number]>([
  ["is logged", { polls: 3 }, 1],
  ["is not logged for a brief hang", { polls: 1 }, 0],
  ["is not logged if the winner has the whole log", { polls: 3, isWhole: true }, 0],
  ["is not logged if the server responded again", { polls: 3, answersAgain: true }, 0],
])(
  "after a failover from a hung synchronous primary, a warning that its commits may not have waited for a replica %s",
  (_, { polls, answersAgain = false, isWhole = false }, count) => {
    const cluster = settled();
    const running = cluster.state.live.hosts["db1"]?.poll.server?.report;
    for (let done = 0; done < polls; done += 1) {
      pass(cluster, 1_000);
      poll(cluster, "db1", { server: { report: { state: "unresponsive" } } });
      for (const host of REPLICAS) talk(cluster, host);
    }
    if (answersAgain && running) poll(cluster, "db1", { server: { report: running } });
    const kinds: string[] = [];
    cluster.stepWith = (state, event) => {
      const result = step(state, event);
      kinds.push(...result.events.map(({ kind }) => kind));
      return result;
    };
    const released = releasedPatch(1);
    poll(cluster, "db1", { ...released, server: { ...released.server, isWhole } });
    endStreams(cluster);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(kinds.filter((kind) => kind === "durability-unobserved")).toHaveLength(count);
  },
);
