/** A watched dataservice, and its adoption. Spec: TRIAL-1, TRIAL-2, TRIAL-3, TRIAL-4, TRIAL-5 */
import { describe, expect, test } from "vitest";
import { assertReplyInvariants } from "#shared/core/cluster/invariants.ts";
import { computeMeasures } from "#shared/core/cluster/views/measures.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import {
  type ClusterStep,
  newLiveState,
  type OperatorRequest,
  type ReplyBody,
} from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { OPERATOR_COMMANDS } from "#shared/domain/commands.ts";
import { type MemberServerReport, UNKNOWN_HEALTH, type OtherManager } from "#shared/domain/messages.ts";
import { describeWatchedLoss, type WatchEvent } from "#shared/domain/watch.ts";
import { zStatus } from "#shared/protocol/api.ts";
import {
  ask,
  type Cluster,
  createdCluster,
  IN_RECOVERY,
  MEMBERS,
  openPatch,
  pass,
  passWithout,
  poll,
  type PollPatch,
  position,
  REPLICAS,
  ROUTER,
  send,
  STOPPED,
  streamingPatch,
  WAIT_MS,
  WRITABLE,
} from "./builders.ts";

interface Host {
  manager?: OtherManager["state"];
  lacks?: string[];
  server?: Partial<MemberServerReport>;
}

/** The report of a watching agent, whose server replicates from `source`, or is the primary. */
function watching(source: string | null, { manager = "paused", lacks = [], server }: Host = {}): PollPatch {
  const role =
    source === null
      ? ({ report: WRITABLE, receiver: { state: "none" } } as const)
      : ({ report: IN_RECOVERY, receiver: { state: "streaming", upstream: null } } as const);
  return {
    server: { phase: "observing", shutdownLsn: null, ...role, ...server },
    watch: {
      lacks,
      manager: { state: manager, name: "Patroni", remedy: "" },
      source: source === null ? null : { host: `${source}.example`, port: 5432 },
    },
  };
}

function lead(cluster: Cluster, primary: string, host: Host = {}): ClusterStep[] {
  const others = MEMBERS.filter((name) => name !== primary);
  return [...others, primary].map((name) => poll(cluster, name, watching(name === primary ? null : primary, host)));
}

function watchedCluster(primary = "db1", host: Host = {}): Cluster {
  const cluster = createdCluster({ isWatched: true });
  lead(cluster, primary, host);
  passWithout(cluster, 5_000, []);
  return cluster;
}

const ENDED = { server: { receiver: { state: "ended", upstream: null } } } as const;
const statusNow = ({ state }: Cluster) => zStatus.parse(buildStatus(state, "c"));
const codes = (cluster: Cluster) => statusNow(cluster).problems?.map(({ code }) => code);
const refusalOf = ({ answer }: ClusterStep) => (answer.kind === "refused" ? answer.refusal.code : answer.kind);
const repliesOf = (steps: ClusterStep[]): ReplyBody[] =>
  steps.flatMap(({ answer }) => (answer.kind === "reply" ? [answer.reply] : []));
const ordersOf = (steps: ClusterStep[]) => repliesOf(steps).flatMap(({ commands }) => commands.map(({ kind }) => kind));
const lossesOf = (steps: ClusterStep[]) =>
  steps.flatMap(({ events }) => events.filter((event): event is WatchEvent => event.kind.startsWith("watched-")));
const endsOf = (steps: ClusterStep[]) =>
  steps.flatMap(({ effects }) =>
    effects.flatMap((each) =>
      each.kind === "operation" && each.record.state !== "running"
        ? [`${each.record.state} ${each.record.code}`.trim()]
        : [],
    ),
  );

/** Everybody polls until the primary's reply would bring the order. */
function confirm(cluster: Cluster): ClusterStep[] {
  return [1, 2].flatMap(() => {
    pass(cluster, 100);
    return [...REPLICAS, "db1"].map((name) => poll(cluster, name));
  });
}

function offeredCluster(): Cluster {
  const cluster = watchedCluster();
  ask(cluster, { kind: "adopt" });
  expect(ordersOf(confirm(cluster))).toEqual(["adopt"]);
  pass(cluster, 50);
  return cluster;
}

describe("in watch mode, where Interrex only observes", () => {
  test("no command is sent, nothing is stored, and connectors get no target", () => {
    const cluster = watchedCluster();
    const { durable } = cluster.state;
    const replies = repliesOf(passWithout(cluster, 30_000, []));
    expect(cluster.state.durable).toBe(durable);
    expect(replies.filter(({ lease, sync, commands }) => lease ?? sync ?? commands[0])).toEqual([]);
    expect(replies.at(-1)?.routes).toMatchObject([{ target: null }, { targets: [] }]);
    expect(replies.map(({ watched }) => watched).slice(-2)).toEqual([true, true]);
  });

  test("backups and all commands that are not known to be harmless are refused", () => {
    const refusals = Object.keys(OPERATOR_COMMANDS).map((kind) => {
      const request = { kind, member: "db2", to: null, policy: "manual", sync: null, random: 0.5 } as OperatorRequest;
      return [kind, refusalOf(ask(watchedCluster(), request))];
    });
    expect(refusals.filter(([, code]) => code !== "only-watched").map(([kind]) => kind)).toEqual([
      "adopt",
      "coordinator-restored",
      "coordinator-takeover",
      "set-policy",
      "set-durability",
    ]);
    const request = { kind: "begin", job: "backup", member: null } as const;
    expect(refusalOf(send(watchedCluster(), { kind: "job", request, by: "operator" }))).toBe("only-watched");
  });

  test.each<Partial<ReplyBody>>([
    { commands: [{ kind: "start", id: "1", op: 0, epoch: 0, deadlineMs: 1 }] },
    { sync: { version: 1, k: 1, members: [] } },
    { jobs: { backup: "1" } },
    {
      routes: [
        { service: "read-write", epoch: 0, target: { member: "db1", host: "a", port: 1 }, hold: false, validMs: 1 },
      ],
    },
  ])("a reply that gives the order %j is caught by the invariant check", (more) => {
    const cluster = watchedCluster();
    const [reply] = repliesOf([poll(cluster, ROUTER)]) as [ReplyBody];
    expect(() => assertReplyInvariants(cluster.state, { ...reply, ...more })).toThrow("orders nothing");
  });

  test("the status shows the observed primary, its replicas and their lag, and no problem", () => {
    const cluster = watchedCluster("db3", { manager: "acting" });
    poll(cluster, "db3", { server: { position: position("0/3000100") } });
    const status = statusNow(cluster);
    expect(status).toMatchObject({ primary: "db3", founded: false, problems: [], watch: { writable: ["db3"] } });
    expect(status.datasources.map(({ role, state, replicator }) => `${role} ${state} ${replicator.upstream}`)).toEqual([
      "replica online db3",
      "replica online db3",
      "primary online null",
      "replica online db3",
    ]);
    expect(computeMeasures(cluster.state).lags["db1"]).toEqual({ bytes: 256 });
    const { ready, successor, findings } = evaluateReadiness(cluster.state);
    // The clocks of these hosts are far from the coordinator's.
    const found = new Set(findings.map(({ code }) => code));
    expect([ready, successor, found]).toEqual([false, "db1", new Set(["clock-differs", "other-manager"])]);
  });

  test("two writable servers, and a replica without a stream, are problems", () => {
    const cluster = watchedCluster();
    poll(cluster, "db2", watching(null));
    expect([statusNow(cluster).primary, codes(cluster)]).toEqual([null, ["several-writable"]]);
    poll(cluster, "db2", watching("db1", ENDED));
    passWithout(cluster, 12_000, []);
    expect([statusNow(cluster).primary, codes(cluster)]).toEqual(["db1", ["watched-not-replicating"]]);
  });

  test("polls with a much higher timeline, a shorter log or a new system identifier are accepted, and the stored state does not grow", () => {
    const cluster = watchedCluster();
    const sizes = [2, 300, 301, 302, 303].map((timeline, index) => {
      const systemId = String(100 + index);
      const server = { systemId, position: { ...position(`0/${9 - index}00100`, timeline), systemId } };
      expect(repliesOf(lead(cluster, index % 2 === 0 ? "db2" : "db1", { server }))).toHaveLength(4);
      return JSON.stringify(cluster.state.durable).length;
    });
    expect(sizes.at(-1)).toBe(sizes[2]);
  });

  test("a member that has never reported can be removed, even if it is the designated primary", () => {
    const cluster = createdCluster({ isWatched: true });
    const remove = (name: string) =>
      refusalOf(send(cluster, { kind: "hosts", change: { kind: "remove-member", name }, by: "x" }));
    expect(remove("db1")).toBe("none");
    poll(cluster, "db2", watching(null));
    expect(remove("db2")).toBe("primary-is-live");
  });
});

describe("in watch mode, where another failover manager is in control, the loss of the primary", () => {
  test("in a crash is logged with both the successor that Interrex would have chosen and the one that the other manager chose", () => {
    const cluster = watchedCluster();
    const steps = [poll(cluster, "db1", { server: { report: STOPPED } })];
    pass(cluster, 200);
    steps.push(poll(cluster, "db3", { server: { ...ENDED.server, position: position("0/3000100") } }));
    steps.push(poll(cluster, "db2", ENDED), poll(cluster, "db4", ENDED), ...passWithout(cluster, 20_000, []));
    expect(codes(cluster)).toEqual(["watched-no-primary", "watched-server-down"]);
    steps.push(poll(cluster, "db2", watching(null)));
    expect(lossesOf(steps).map(describeWatchedLoss)).toEqual([
      "The server of the primary db1 was found stopped at 1970-01-01 00:00:05 UTC. Interrex would have chosen db3, and could have begun its promotion after 0.2 s. It only watches, and does nothing.",
      "The server of the primary db1 was found stopped at 1970-01-01 00:00:05 UTC. db2 was seen as the new primary after 20.2 s. Interrex would have chosen db3, and could have begun its promotion after 0.2 s.",
    ]);
    expect(ordersOf(steps)).toEqual([]);
  });

  test("is never logged with a never-primary member as the successor that Interrex would have chosen", () => {
    const cluster = watchedCluster();
    for (const name of REPLICAS) {
      send(cluster, { kind: "hosts", change: { kind: "set-member", name, neverPrimary: true }, by: "x" });
      poll(cluster, name, ENDED);
    }
    const [loss] = lossesOf([poll(cluster, "db1", { server: { report: STOPPED } })]);
    expect(loss).toMatchObject({ wouldChoose: null, whyNobody: "no-candidate" });
  });

  test("by a planned switchover is logged once, without naming a member that Interrex would have chosen", () => {
    const cluster = watchedCluster();
    const steps = [poll(cluster, "db1", { server: { report: STOPPED, shutdownLsn: "0/3000000" } })];
    steps.push(...REPLICAS.map((name) => poll(cluster, name, ENDED)), ...passWithout(cluster, 2_000, []));
    steps.push(poll(cluster, "db4", watching(null)));
    expect(lossesOf(steps).map(describeWatchedLoss)).toEqual([
      "The server of the primary db1 was shut down cleanly at 1970-01-01 00:00:05 UTC, as in a planned switchover or restart. db4 was seen as the new primary after 2.0 s.",
    ]);
  });

  test("is logged as a failure, not a planned switchover, if the server began a shutdown but left no shutdown checkpoint", () => {
    const cluster = watchedCluster();
    const health = { ...UNKNOWN_HEALTH, troubles: [{ code: "server-stopping" as const, detail: "" }] };
    poll(cluster, "db1", { server: { report: { state: "starting" }, health } });
    const steps = [poll(cluster, "db1", { server: { report: STOPPED, health: UNKNOWN_HEALTH } })];
    steps.push(...REPLICAS.map((name) => poll(cluster, name, ENDED)));
    expect(lossesOf(steps)).toMatchObject([{ kind: "watched-loss", how: "stopped", wouldChoose: "db2" }]);
  });

  test("through a silent host is logged at the moment when the primary's lease would have expired", () => {
    const cluster = watchedCluster();
    expect(lossesOf(passWithout(cluster, WAIT_MS - 100, ["db1"]))).toEqual([]);
    expect(lossesOf(passWithout(cluster, 100, ["db1"]))).toMatchObject([
      { how: "silent", seenWallMs: 5_000, couldActWallMs: 5_000 + WAIT_MS, wouldChoose: "db2" },
    ]);
    // While replicas stream from it, only its agent may be gone.
    expect(codes(cluster)).toEqual(["watched-silent"]);
    for (const name of REPLICAS) poll(cluster, name, ENDED);
    expect(codes(cluster)).toEqual(["watched-no-primary", "watched-silent"]);
  });

  test("is not inferred from an outage or a restart of the coordinator", () => {
    const cluster = watchedCluster();
    pass(cluster, 60_000);
    const steps = [send(cluster, { kind: "tick" })];
    expect(codes(cluster)).toEqual(["no-member-heard"]);
    steps.push(...passWithout(cluster, 1_000, ["db1"]), ...passWithout(cluster, 2_000, []));
    cluster.state = { ...cluster.state, live: { ...newLiveState(2, cluster.atMs), originAt: cluster.atMs } };
    steps.push(...passWithout(cluster, 1_000, ["db1"]), ...passWithout(cluster, 2_000, []));
    expect([lossesOf(steps), codes(cluster)]).toEqual([[], []]);
  });
});

describe("`adopt`, which takes control after watch mode,", () => {
  test.each<[string, string, PollPatch]>([
    ["other-manager", "db3", watching("db1", { manager: "acting" })],
    ["host-not-ready", "db3", watching("db1", { lacks: ["set it up"] })],
    ["several-writable", "db3", watching(null)],
    ["watched-no-primary", "db1", watching("db2")],
    ["watched-not-replicating", "db3", watching("db1", ENDED)],
    ["watched-server-down", "db3", { server: { report: STOPPED } }],
    ["replica-cascades", "db3", watching("db2")],
    ["adoption-blocked", "db3", { server: { systemId: "7" } }],
  ])("is refused even by force: %s", (code, name, patch) => {
    const cluster = watchedCluster();
    poll(cluster, name, patch);
    expect(statusNow(cluster).watch?.lacks.map((lack) => lack.code)).toEqual([code]);
    expect(refusalOf(ask(cluster, { kind: "adopt" }, { force: true }))).toBe("not-adoptable");
  });

  test("is refused while a member is silent", () => {
    const cluster = watchedCluster();
    passWithout(cluster, 5_000, ["db4"]);
    expect(refusalOf(ask(cluster, { kind: "adopt" }, { force: true }))).toBe("not-adoptable");
  });

  test("needs force if an agent is too old to detect another manager", () => {
    const cluster = watchedCluster();
    poll(cluster, "db2", { watch: undefined });
    expect(refusalOf(ask(cluster, { kind: "adopt" }))).toBe("needs-force");
    ask(cluster, { kind: "adopt" }, { force: true });
    expect(ordersOf(confirm(cluster))).toEqual(["adopt"]);
  });

  test("succeeds once the primary holds a lease and the last replica follows it", () => {
    const cluster = offeredCluster();
    const steps = [poll(cluster, "db1", openPatch(1))];
    const round = (): void => {
      steps.push(...passWithout(cluster, 1_000, []));
      steps.push(
        poll(cluster, "db1", { ...openPatch(1), electorateVersion: cluster.state.durable.electorate.version }),
      );
    };
    round();
    expect(ordersOf(steps)).toEqual(["follow", "follow", "follow"]);
    for (const name of ["db2", "db3"]) poll(cluster, name, streamingPatch("db1"));
    round();
    round();
    expect(endsOf(steps)).toEqual([]);
    steps.push(poll(cluster, "db4", streamingPatch("db1")));
    round();
    round();
    expect(endsOf(steps)).toEqual(["succeeded"]);
    expect(statusNow(cluster)).toMatchObject({ founded: true, primary: "db1", problems: [] });
    expect(statusNow(cluster).watch).toBeUndefined();
  });

  test("applies the durability that was set in watch mode, and not before the adoption", () => {
    const cluster = watchedCluster();
    ask(cluster, { kind: "set-durability", sync: { k: 1, onLoss: "block" } });
    expect(statusNow(cluster).durability).toMatchObject({ mode: "async", goal: "sync", k: 0 });
    ask(cluster, { kind: "adopt" });
    expect(repliesOf(confirm(cluster)).filter(({ sync }) => sync !== null)).toEqual([]);
    poll(cluster, "db1", openPatch(1));
    for (const name of REPLICAS) poll(cluster, name, streamingPatch("db1"));
    passWithout(cluster, 2_000, []);
    expect(repliesOf([poll(cluster, "db1")])[0]?.sync?.k).toBe(1);
  });

  test("fails with adoption-incomplete if the replicas never confirm that they follow the adopted primary", () => {
    const cluster = offeredCluster();
    poll(cluster, "db1", openPatch(1));
    expect(endsOf(passWithout(cluster, 40_000, []))).toEqual(["failed adoption-incomplete"]);
  });

  test("fails, and sends no command to any agent, if the next polls show that the other manager has failed over", () => {
    const cluster = watchedCluster();
    ask(cluster, { kind: "adopt" });
    const steps = [
      poll(cluster, "db1"),
      poll(cluster, "db1"),
      poll(cluster, "db2", watching(null)),
      ...confirm(cluster),
    ];
    expect([ordersOf(steps), endsOf(steps), cluster.state.durable.epoch]).toEqual([[], ["failed not-adoptable"], 0]);
  });

  test("fails without promoting anyone if the other failover manager has just demoted the primary, and succeeds when run again", () => {
    const cluster = offeredCluster();
    const steps = [poll(cluster, "db1", watching("db2")), ...lead(cluster, "db2"), ...passWithout(cluster, 20_000, [])];
    expect([ordersOf(steps), endsOf(steps)]).toEqual([[], ["failed not-adoptable"]]);
    expect(statusNow(cluster)).toMatchObject({ primary: "db2", lease: null, problems: [] });
    // A coordinator that rebuilds its state finds an epoch, and still only watches.
    ask(cluster, { kind: "coordinator-restored" });
    expect(ordersOf(passWithout(cluster, 5_000, []))).toEqual([]);
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    ask(cluster, { kind: "adopt" });
    expect(ordersOf(passWithout(cluster, 3_000, []))[0]).toBe("adopt");
    poll(cluster, "db2", openPatch(2));
    expect(statusNow(cluster)).toMatchObject({ founded: true, primary: "db2", epoch: 2 });
  });

  test("fences a replica that the previous failover manager promotes after Interrex has taken control of the primary", () => {
    const cluster = offeredCluster();
    poll(cluster, "db1", openPatch(1));
    expect(ordersOf([poll(cluster, "db2", watching(null))])).toEqual(["fence"]);
  });
});

test("a host whose agent is set to only watch blocks the bootstrap of a dataservice that Interrex is meant to manage", () => {
  const cluster = createdCluster();
  expect(ordersOf(lead(cluster, "db1", { lacks: ["set it up"] }))).toEqual([]);
  expect(statusNow(cluster).founding?.obstacle).toBe("host-only-watches");
});
