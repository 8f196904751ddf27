/** Members that others cannot connect to: what operators are told, who is elected, and when a switch begins and succeeds. */
import { describe, expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { reachOrdersFor } from "#shared/core/cluster/members/reach.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { type ProblemReport, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  type Cluster,
  endedPatch,
  MEMBERS,
  phaseOf,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
  setDurable,
} from "./builders.ts";
import { endOf, listen, reasonsOf, refusalOf } from "./listening.ts";
import { further, live, liveUntil, say, serverOf } from "./living.ts";
import { nameSites, setSite, WEST } from "./placed.ts";
import { round, synchronous } from "./synchronous.ts";

const { stallMs, maxLossBytes } = MEDIUM_SETTINGS;
const AHEAD = position("0/3000700");

type Reaches = (from: string, to: string) => boolean;
const allBut =
  (...names: string[]): Reaches =>
  (_, to) =>
    !names.includes(to);

/** The agents try what they are told to, and report it, for `turns` rounds of polls. */
function probe(
  cluster: Cluster,
  reaches: Reaches,
  { turns = 4, forMs = 0, fault = {}, isUnresolved = false } = {},
): void {
  for (let turn = 0; turn < turns; turn += 1) {
    for (const from of MEMBERS) {
      const { reach: orders = [] } = reachOrdersFor(cluster.state, from);
      const reach = orders.map(({ server: { member }, id }) => ({
        member,
        id,
        isReached: reaches(from, member),
        forMs,
        isUnresolved: (isUnresolved && from !== member && !reaches(from, member)) || undefined,
      }));
      say(cluster, from, { reach });
    }
    live(cluster, 50, fault);
  }
}

function probed(reaches: Reaches, cluster = runningCluster()): Cluster {
  live(cluster, 2_000);
  probe(cluster, reaches);
  return cluster;
}

const codesOf = ({ state }: Cluster) => listProblems(state).map(({ member, code }) => `${member} ${code}`);

// Spec: REACH-1
describe("a replica's address", () => {
  test("is probed by every member", () => {
    const { state } = probed(allBut());
    expect(MEMBERS.map((name) => reachOrdersFor(state, name).reach?.length ?? 0)).toEqual([4, 4, 4, 4]);
  });

  test("that no member can reach is listed as one problem, and the readiness report predicts another replica as the successor", () => {
    const cluster = probed(allBut("db2"));
    expect(codesOf(cluster)).toEqual(["db2 unreachable"]);
    expect(evaluateReadiness(cluster.state)).toMatchObject({ successor: "db3" });
    probe(cluster, allBut());
    expect(codesOf(cluster)).toEqual([]);
    expect(evaluateReadiness(cluster.state)).toMatchObject({ successor: "db2" });
  });

  test("is not listed as unreachable as long as at least one other member can connect to it", () => {
    expect(codesOf(probed((from, to) => to !== "db2" || from === "db4"))).toEqual([]);
  });

  test("that does not resolve is reported as a name service problem, not as a firewall problem", () => {
    const cluster = runningCluster();
    live(cluster, 2_000);
    probe(cluster, allBut("db2"), { isUnresolved: true });
    const [problem] = listProblems(cluster.state);
    expect(problem?.detail).toMatch(/: db1, db3 and db4 cannot resolve that name\.$/);
    expect(problem?.remedy).toMatch(/^Repair the name service/);
    expect(problem?.remedy).not.toContain("firewall");
  });
});

// Spec: REACH-2
describe("in a failover, a replica that no other member can reach", () => {
  /** db1 dies when db2 has its log up to `ahead`, and the others up to where they were. */
  function elect(cluster: Cluster, { ahead = serverOf(cluster, "db2").position, hasTail = false } = {}) {
    const told = listen(cluster);
    say(cluster, "db2", { server: { position: ahead } });
    const released = releasedPatch(1);
    const tail = hasTail && ahead ? { timeline: 1, lsn: ahead.lsn } : null;
    const peer = { host: "db1.example", port: 7_432 };
    poll(cluster, "db1", { ...released, peer, server: { ...released.server, position: ahead, tail } });
    for (const host of REPLICAS) say(cluster, host, endedPatch("db1"));
    liveUntil(cluster, () => phaseOf(cluster).kind !== "collecting");
    const winner = reasonsOf(told, "candidate-chosen")[0]?.member;
    return { winner, lost: reasonsOf(told, "possible-loss").map(({ bytes }) => bytes) };
  }

  test("loses to equally advanced replicas", () => {
    expect(elect(probed(allBut("db2")))).toEqual({ winner: "db3", lost: [] });
  });

  test("wins, as the readiness report predicted, if all other replicas are unreachable too", () => {
    const cluster = probed(allBut(...REPLICAS));
    const detail =
      "If db1 fails now, db2 takes over, although no other member can connect to its server. With async, the newest commits can be lost with db1's host.";
    expect(evaluateReadiness(cluster.state)).toMatchObject({ ready: false, successor: "db2", detail });
    expect(elect(cluster).winner).toBe("db2");
  });

  test("loses even if it has the most log, and the winner fetches the missing log from the dead primary's disk", () => {
    expect(elect(probed(allBut("db2")), { ahead: AHEAD, hasTail: true })).toEqual({ winner: "db3", lost: [] });
  });

  test("is not elected even if it has the most log and that log cannot be fetched, and the lost log is reported", () => {
    expect(elect(probed(allBut("db2")), { ahead: AHEAD })).toEqual({ winner: "db3", lost: [0x700] });
  });

  test("wins if electing another replica would lose more log than maxLossBytes allows", () => {
    const ahead = position(further(AHEAD.lsn, maxLossBytes));
    expect(elect(probed(allBut("db2")), { ahead })).toEqual({ winner: "db2", lost: [] });
  });

  test("wins if it may be the only replica that has a synchronous commit", () => {
    const cluster = synchronous();
    round(cluster);
    expect(elect(probed(allBut("db2"), cluster), { ahead: AHEAD })).toEqual({ winner: "db2", lost: [] });
  });

  test("does not block the election of a reachable replica that has all its log, even under synchronous replication", () => {
    const cluster = synchronous({ k: 2 });
    round(cluster);
    expect(elect(probed(allBut("db2", "db3"), cluster), { ahead: AHEAD })).toMatchObject({ winner: "db4" });
  });
});

// Spec: REACH-3
describe("a switch", () => {
  test("to an unreachable member is refused, and without a named target picks another", () => {
    const cluster = probed(allBut("db2"));
    expect(refusalOf(ask(cluster, { kind: "switch", to: "db2" }))).toBe("target-not-eligible");
    ask(cluster, { kind: "switch", to: null });
    expect(cluster.state.durable.plan).toMatchObject({ target: "db3" });
  });

  test.each([
    ["succeeded", allBut()],
    ["target-unreachable", allBut("db2")],
  ])(
    "holds no clients until the members have tested again whether they can reach its target (result: %s)",
    (end, reaches) => {
      const cluster = probed(allBut());
      const told = listen(cluster);
      ask(cluster, { kind: "switch", to: "db2" });
      live(cluster, 2_000);
      expect(cluster.state.durable.plan?.step.kind).toBe("preparing");
      probe(cluster, reaches);
      liveUntil(cluster, () => endOf(told, "switch") !== "running");
      expect(endOf(told, "switch")).toBe(end);
    },
  );

  test("fails with target-not-serving if no replica can stream from the new primary", () => {
    const cluster = runningCluster();
    live(cluster, 2_000);
    const told = listen(cluster);
    ask(cluster, { kind: "switch", to: "db2" });
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "returning");
    const others = ["db1", "db3", "db4"];
    while (endOf(told, "switch") === "running") {
      live(cluster, 500, { silent: others });
      for (const host of others)
        poll(cluster, host, { server: { ...endedPatch("db2").server, report: serverOf(cluster, "db3").report } });
    }
    expect(endOf(told, "switch")).toBe("target-not-serving");
    expect(reasonsOf(told, "switch-completed")).toEqual([]);
  });
});

// Spec: REACH-4
describe("a database login that is refused on new connections", () => {
  const OWN = { code: "login-refused", detail: "Access denied" } as const;
  const STREAM = { code: "replication-refused", detail: "Access denied", names: ["account"] } satisfies ProblemReport;
  type Refuses = (from: string, to: string) => ProblemReport | false;

  function logIn(
    cluster: Cluster,
    refuses: Refuses,
    { forMs = 2_000, engine = "mariadb" }: { forMs?: number; engine?: EngineName } = {},
  ): Cluster {
    for (let turn = 0; turn < 4; turn += 1) {
      for (const from of MEMBERS) {
        const reach = (reachOrdersFor(cluster.state, from).reach ?? []).map(({ server: { member }, id }) => {
          return { member, id, isReached: true, forMs, refusal: refuses(from, member) || undefined };
        });
        say(cluster, from, { reach, server: { engine } });
      }
      live(cluster, 50);
    }
    return cluster;
  }

  test("is not listed as a problem after a single attempt", () => {
    expect(codesOf(logIn(probed(allBut()), (from, to) => (from === to ? OWN : STREAM), { forMs: 0 }))).toEqual([]);
  });

  test("triggers no failover if it is the agent's own login, but that member is no longer predicted as the successor", () => {
    const cluster = logIn(probed(allBut()), (from, to) => from === to && to === "db2" && OWN);
    expect(codesOf(cluster)).toEqual(["db2 login-refused"]);
    expect(evaluateReadiness(cluster.state)).toMatchObject({ successor: "db3" });
    logIn(cluster, (from, to) => from === to && OWN);
    expect(evaluateReadiness(cluster.state)).toMatchObject({ successor: null });
    live(cluster, 60_000);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1" });
  });

  test("does not prevent a failover on PostgreSQL, where the agent uses its open sessions", () => {
    const cluster = logIn(probed(allBut()), (from, to) => from === to && OWN, { engine: "postgres" });
    expect(evaluateReadiness(cluster.state).detail).toBe(
      "If db1 fails now, db2 takes over, although it refuses its agent. With async, the newest commits can be lost with db1's host.",
    );
  });

  test("is listed as one problem of the primary if the replication account is refused everywhere", () => {
    const cluster = logIn(probed(allBut()), (from, to) => from !== to && STREAM);
    expect(codesOf(cluster)).toEqual(["db1 replication-refused"]);
    expect(evaluateReadiness(cluster.state).detail).toMatch(/although it would let no replica stream/);
  });

  test.each([
    ["target-unfit", (from, to) => from !== to && STREAM],
    ["target-not-applying", (from, to) => from === to && OWN],
    ["succeeded", () => false],
  ] as [string, Refuses][])(
    "is tested again before a switch, and the result decides the switch (outcome: %s)",
    (end, refuses) => {
      const cluster = logIn(probed(allBut()), (from, to) => end === "succeeded" && from !== to && STREAM);
      const told = listen(cluster);
      ask(cluster, { kind: "switch", to: "db2" });
      logIn(cluster, refuses, { forMs: 0 });
      liveUntil(cluster, () => endOf(told, "switch") !== "running");
      expect(endOf(told, "switch")).toBe(end);
    },
  );
});

// Spec: FENCE-9
describe("with `sync_site remote`, a primary that the replicas in the other site cannot reach", () => {
  function remotelySynchronous({ k = 1, west = WEST } = {}): Cluster {
    const cluster = synchronous({ k });
    nameSites(cluster);
    setSite(
      cluster,
      "east",
      MEMBERS.filter((name) => !west.includes(name)),
    );
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, syncSite: "remote" } });
    round(cluster);
    round(cluster);
    return cluster;
  }

  function causesWhere(
    reaches: Reaches,
    { forMs = stallMs, cutOff = WEST, cluster = remotelySynchronous(), wasReached = true } = {},
  ): string[] {
    const told = listen(cluster);
    const health = { ...UNKNOWN_HEALTH, ...(wasReached && { upstreamWaitMs: stallMs }) };
    for (const host of cutOff) say(cluster, host, { server: { receiver: { state: "none" }, health } });
    probe(cluster, reaches, { forMs, fault: { obey: () => ({}) } });
    const causes = reasonsOf(told, "primary-fencing").map(({ cause }) => cause);
    if (causes.length === 0) return causes;
    liveUntil(cluster, () => reasonsOf(told, "primary-opened").length > 0);
    return [...causes, ...reasonsOf(told, "primary-opened").map(({ member }) => member)];
  }

  test("is replaced by a member of its own site that those replicas can reach", () => {
    expect(causesWhere(allBut())).toEqual(["cut-off", "db2"]);
  });

  test("stays the primary if the whole link between the sites is down", () => {
    expect(causesWhere((from, to) => WEST.includes(from) === WEST.includes(to))).toEqual([]);
  });

  test("stays the primary if the link between the sites came back too recently for those replicas to have reconnected", () => {
    expect(causesWhere(allBut(), { forMs: stallMs - 1 })).toEqual([]);
  });

  test("stays the primary while one remote replica still acknowledges its commits", () => {
    expect(causesWhere(allBut(), { cutOff: ["db3"] })).toEqual([]);
  });

  test("is replaced if commits need two remote replicas, and only one of those two has lost its connection to the primary", () => {
    const cluster = remotelySynchronous({ k: 2 });
    expect(causesWhere(allBut(), { cutOff: ["db3"], cluster })).toEqual(["cut-off", "db2"]);
  });

  test("is replaced even if the only remote replica that can reach the successor was dropped from the synchronous replicas", () => {
    const cluster = remotelySynchronous();
    say(cluster, "db3", { server: { receiver: { state: "none" } } });
    while (cluster.state.durable.syncTold["db1"]?.members.includes("db3") === true) round(cluster);
    expect(causesWhere((from) => from !== "db4", { cluster })).toEqual(["cut-off", "db2"]);
  });

  test("is not replaced if a shunned replica is the only remote one that could reach a successor", () => {
    const cluster = remotelySynchronous();
    ask(cluster, { kind: "datasource-shun", member: "db3" });
    round(cluster);
    expect(causesWhere((from) => from !== "db4", { cluster })).toEqual([]);
  });

  test("is replaced even if those replicas have never been connected to it", () => {
    expect(causesWhere(allBut("db1"), { wasReached: false })).toEqual(["cut-off", "db2"]);
  });

  test("is probed every second by those replicas once they do not stream, even if they have never been connected to it", () => {
    const cluster = remotelySynchronous();
    const intervalMs = () =>
      reachOrdersFor(cluster.state, "db3").reach?.find(({ server }) => server.member === "db1")?.everyMs;
    probe(cluster, allBut());
    expect(intervalMs()).toBe(30_000);
    causesWhere(allBut(), { cluster, wasReached: false });
    expect(intervalMs()).toBe(1_000);
  });

  test("stays the primary if tests show that those replicas can reach it, and their replication fails for another reason", () => {
    expect(causesWhere(allBut(), { wasReached: false })).toEqual([]);
  });

  test("stays the primary if the possible successor in its own site does not replicate", () => {
    const cluster = remotelySynchronous();
    say(cluster, "db2", { server: { receiver: { state: "none" } } });
    expect(causesWhere(allBut(), { cluster })).toEqual([]);
  });

  test.each(["db2", "db3"])(
    "is replaced by %s, if that is the only replica in the primary's site that the other site can reach",
    (heir) => {
      const cluster = remotelySynchronous({ west: ["db4"] });
      const reaches: Reaches = (from, to) => from !== "db4" || to === heir;
      expect(causesWhere(reaches, { cutOff: ["db4"], cluster })).toEqual(["cut-off", heir]);
    },
  );
});
