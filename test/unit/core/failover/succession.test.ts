/** Courses of a failover that were once wrong, each as short as it can be told. */
import { describe, expect, test } from "vitest";
import { type MemberServerReport, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  answerInquiry,
  ask,
  begunPatch,
  createdCluster,
  epochOf,
  frozenPatch,
  healthyPoll,
  IN_RECOVERY,
  kindOf,
  openPatch,
  pass,
  passWithout,
  poll,
  position,
  releasedPatch,
  runningCluster,
  secondReign,
  send,
  silencedCluster,
  STOPPED,
  WAIT_MS,
  WRITABLE,
  endedPatch,
  expiredCluster,
  phaseOf,
  REPLICAS,
  ROUTER,
  setDurable,
  type Cluster,
} from "../builders.ts";
import { phases } from "../tables/cluster-events.ts";
import { whyIneligible, whyNotFinal } from "#shared/core/cluster/failover/candidates.ts";
import { givenTo, listen, reasonsOf } from "../listening.ts";
import { live, restartCoordinator, say } from "../living.ts";
import { endStreams, round, synchronous } from "../synchronous.ts";

// Spec: LEASE-4
describe("an expired lease", () => {
  test("ends only the old primary's epoch, and the successor stays the primary in the next epoch", () => {
    const cluster = secondReign();
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", opened: true });
  });

  test("is logged with how long the primary had been silent", () => {
    const cluster = runningCluster();
    const told = listen(cluster);
    live(cluster, WAIT_MS + 2_000, { silent: ["db1"] });
    const [ended, ...others] = reasonsOf(told, "reign-ended");
    expect(others).toEqual([]);
    expect(ended).toMatchObject({ member: "db1", proof: "expired" });
    expect(Math.floor((ended?.silentMs ?? 0) / 1_000)).toBe(Math.floor(WAIT_MS / 1_000));
  });

  test("of the old primary is followed by an election, and the coordinator grants a lease for the new epoch", () => {
    const cluster = silencedCluster();
    answerInquiry(cluster, ["db2", "db3", "db4"], "read-only");
    for (const host of ["db2", "db3", "db4"]) poll(cluster, host);
    pass(cluster, 50);
    for (const host of ["db3", "db4", "db2"]) poll(cluster, host, frozenPatch(cluster));
    expect(kindOf(cluster.state.durable.phase)).toBe("reigning-opening");
    expect(cluster.state.durable.epoch).toBe(2);
    expect(cluster.state.lease?.epoch).toBe(2);
  });
});

describe("a first primary that goes silent before it is told to promote its server", () => {
  // Spec: PROOF-4
  test("does not leave the coordinator stuck waiting for that server to be fenced", () => {
    const cluster = createdCluster();
    for (const host of ["db1", "db2", "db3", "db4"]) poll(cluster, host);
    expect(kindOf(cluster.state.durable.phase)).toBe("reigning-opening");
    passWithout(cluster, 12_000, ["db1"]);
    expect(kindOf(cluster.state.durable.phase)).not.toBe("deposing");
  });
});

// Spec: CHOOSE-3
describe("a coordinator that restarts during an election", () => {
  test("waits for the other members before it elects the first one that polls", () => {
    const cluster = phases["collecting-natural"]();
    cluster.state = { ...cluster.state, live: newLiveState(2, 0) };
    cluster.atMs = 0;
    poll(cluster, "db4", { server: { receiver: { state: "ended", upstream: "db2" } } });
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    poll(cluster, "db2");
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    const ahead = position("0/4000000", 2, [[1, "0/3000000"]]);
    poll(cluster, "db3", { server: { position: ahead, receiver: { state: "ended", upstream: "db2" } } });
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 3, primary: "db3" });
  });

  test("waits for a poll from the old primary, which may have more log, but not from a FAILED replica", () => {
    const cluster = phases["reigning-opened"]();
    passWithout(cluster, MEDIUM_SETTINGS.silentMs + 1_000, ["db1", "db3"]);
    expect(cluster.state.durable.members["db3"]?.state).toBe("failed");
    poll(cluster, "db2", releasedPatch(2));
    cluster.state = { ...cluster.state, live: newLiveState(2, 0) };
    cluster.atMs = 0;
    poll(cluster, "db4", { server: { receiver: { state: "ended", upstream: "db2" } } });
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    poll(cluster, "db2");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 3, primary: "db4" });
  });
});

// Spec: OPEN-11
describe("a member that was elected and is not writable yet", () => {
  test("is skipped if a host crash has cost it log that another replica has", () => {
    const cluster = phases["reigning-opening"]();
    const before = position("0/3000080", 2, [[1, "0/3000000"]]);
    const { answer } = poll(cluster, "db3", { ...begunPatch(2), server: { position: before, isWhole: true } });
    expect(answer).toMatchObject({ reply: { commands: [{ kind: "fence" }] } });
    poll(cluster, "db3", { released: 3, releaseCause: "commanded", server: { phase: "closed" } });
    poll(cluster, "db4");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 4, primary: "db4" });
  });

  test("is not marked as diverged after a failed promotion until its log has been read", () => {
    const cluster = phases["reigning-opening"]();
    poll(cluster, "db3", { ...releasedPatch(3), releaseCause: "promotion-failed" });
    poll(cluster, "db4");
    poll(cluster, "db4", openPatch(4));
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db4", opened: true });
    const lower = position("0/3000080", 2, [[1, "0/3000000"]]);
    poll(cluster, "db3", { server: { report: { state: "starting" }, position: lower, isWhole: false } });
    expect(cluster.state.durable.members["db3"]?.reason.kind).toBe("dataserver-stopped");
  });

  test("is not promoted while its server starts, because its position is unknown", () => {
    const cluster = phases["reigning-opening"]();
    const { answer } = poll(cluster, "db3", { ...begunPatch(2), server: { report: { state: "starting" } } });
    expect(answer).toMatchObject({ reply: { commands: [] } });
    pass(cluster, 1_000);
    const back = poll(cluster, "db3", { server: { report: IN_RECOVERY } });
    expect(back.answer).toMatchObject({ reply: { commands: [{ kind: "promote", epoch: 3 }] } });
  });

  // Spec: OPEN-8
  test.each<[string, Partial<MemberServerReport>]>([
    ["reports a backlog", { report: IN_RECOVERY, applied: 50_000_000, latencyMs: 5_000 }],
    [
      "refuses its agent",
      {
        report: { state: "unresponsive" },
        health: { ...UNKNOWN_HEALTH, troubles: [{ code: "login-refused", detail: "" }] },
      },
    ],
  ])("gets extra time to apply its log if its server %s, and then the usual promotion timeout", (_, seen) => {
    const cluster = phases["reigning-opening"]();
    const opening = { attempted: 3, ownEpoch: 3, leaseRemainingMs: 1_000 };
    const applying = {
      ...opening,
      server: { phase: "opening", ...seen },
    } as const;
    const { promoteMs } = MEDIUM_SETTINGS;
    for (let second = 0; second < 60; second += 1) {
      pass(cluster, 1_000);
      poll(cluster, "db3", applying);
    }
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 3, primary: "db3" });
    const applied = { ...opening, server: { report: IN_RECOVERY, latencyMs: 0 } };
    for (let second = 0; second < promoteMs / 1_000; second += 1) {
      expect(kindOf(cluster.state.durable.phase)).toBe("reigning-opening");
      pass(cluster, 1_000);
      poll(cluster, "db3", applied);
    }
    expect(kindOf(cluster.state.durable.phase)).toBe("deposing");
  });
});

describe("a shunned replica", () => {
  /** db2 died, db3's promotion failed and nobody else could: db3, a replica still, is SHUNNED(FAILOVER-ABORTED). */
  function withShunnedReplica() {
    const cluster = phases["reigning-opening"]();
    poll(cluster, "db4", { server: { report: STOPPED } });
    poll(cluster, "db3", { released: 3, releaseCause: "promotion-failed", server: { report: STOPPED } });
    pass(cluster, MEDIUM_SETTINGS.failoverMs);
    send(cluster, { kind: "tick" });
    return cluster;
  }

  // Spec: CHOOSE-1, STATE-4
  test("stays shunned when its agent goes silent", () => {
    const cluster = withShunnedReplica();
    const shunned = { role: "replica", state: "shunned", reason: { kind: "failover-aborted" } };
    expect(cluster.state.durable.members["db3"]).toMatchObject(shunned);
    poll(cluster, "db4", { server: { report: IN_RECOVERY, receiver: { state: "none" } } });
    pass(cluster, 50);
    poll(cluster, "db4", openPatch(4));
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 4, primary: "db4", opened: true });
    pass(cluster, MEDIUM_SETTINGS.silentMs + 1);
    poll(cluster, "db4", openPatch(4));
    expect(cluster.state.durable.members["db3"]).toMatchObject(shunned);
  });
});

describe("the member name `constructor`, which every JavaScript object has as a property,", () => {
  test.each([
    { kind: "datasource-fail", member: "constructor" } as const,
    { kind: "failover", to: "constructor" } as const,
  ])("is refused as an unknown member by $kind", (command) => {
    const cluster = phases.vacant();
    const before = cluster.state;
    expect(ask(cluster, command).answer).toMatchObject({ refusal: { code: "unknown-member" } });
    expect(cluster.state).toBe(before);
  });

  test("is refused as an unknown host in a poll", () => {
    const cluster = createdCluster();
    const stranger = { ...healthyPoll("constructor"), startCount: 1, seq: 1 };
    const unbound = { ...stranger, server: stranger.server && { ...stranger.server, systemId: null } };
    for (const sent of [stranger, unbound, { ...stranger, server: null }]) {
      expect(send(cluster, { kind: "poll", poll: sent }).answer).toMatchObject({ refusal: { code: "unknown-member" } });
    }
  });
});

describe("a first primary that restarts read-only before its agent has taken control of it", () => {
  test("is sent `promote` for the same epoch, instead of the earlier command to keep running as the writable primary", () => {
    const cluster = createdCluster();
    for (const host of ["db2", "db3", "db4"]) poll(cluster, host);
    const adopting = poll(cluster, "db1", { server: { phase: "observing", report: WRITABLE } });
    expect(commandsOf(adopting)).toEqual(["adopt"]);
    pass(cluster, 50);
    const promoting = poll(cluster, "db1", { server: { phase: "observing", report: IN_RECOVERY } });
    expect(commandsOf(promoting)).toEqual(["promote"]);
    expect(epochOf(cluster)).toBe(1);
  });
});

describe("an operator's `datasource fail` of the primary", () => {
  test("succeeds once the primary is fenced, and the following failover is attributed to the operator", () => {
    const cluster = runningCluster();
    const asked = ask(cluster, { kind: "datasource-fail", member: "db1" });
    pass(cluster, 50);
    const ended = poll(cluster, "db1", releasedPatch(1));
    const records = [...asked.effects, ...ended.effects].flatMap((effect) =>
      effect.kind === "operation" ? [effect.record] : [],
    );
    expect(records.map(({ kind, requestedBy, state }) => [kind, requestedBy, state])).toEqual([
      ["datasource-fail", "operator", "running"],
      ["datasource-fail", "operator", "succeeded"],
      ["failover", "operator", "running"],
    ]);
  });
});

describe("when the primary is silent for longer than its lease, the coordinator", () => {
  // Spec: ALONE-3
  test("assumes its own outage if all hosts were silent, and does not count the failover towards the limit on automatic failovers", () => {
    const cluster = runningCluster();
    passWithout(cluster, 3_000, []);
    pass(cluster, WAIT_MS + 2_000);
    const step = poll(cluster, "db2");
    expect(step.events).toContainEqual(
      expect.objectContaining({ kind: "failover-started", deposed: "db1", cause: "lease-lost" }),
    );
    expect(cluster.state.durable.members["db1"]?.reason).toEqual({ kind: "failsafe-shun" });
    expect(cluster.state.durable.failoversWallMs).toEqual([]);
  });

  test("records that the primary's agent has stopped, if the other hosts kept polling", () => {
    const cluster = silencedCluster();
    expect(cluster.state.durable.members["db1"]?.reason).toEqual({ kind: "manager-stopped" });
  });
});

function commandsOf(step: ReturnType<typeof poll>): string[] {
  return step.answer.kind === "reply" ? step.answer.reply.commands.map(({ kind }) => kind) : [];
}

// Spec: FREEZE-2
describe("after the primary's lease has expired", () => {
  test("even a replica whose stream has ended is told to freeze before the election, because it could reconnect", () => {
    const cluster = expiredCluster();
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
    const told = REPLICAS.map((host) => cluster.state.durable.commands[host]?.kind);
    expect(told).toEqual(["freeze", "freeze", "freeze"]);
    pass(cluster, MEDIUM_SETTINGS.collectMs);
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", epoch: 1 });
    for (const host of REPLICAS) poll(cluster, host, frozenPatch(cluster));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
  });

  test("a replica's position counts as final only if it stopped replicating for this election, not for an earlier operation", () => {
    const cluster = expiredCluster();
    const phase = phaseOf(cluster);
    if (phase.kind !== "collecting") throw new Error("nobody is looked for");
    poll(cluster, "db3", { server: { receiver: { state: "frozen", op: phase.op - 1 } } });
    expect(whyNotFinal(cluster.state, phase, "db3")).toBe("not-frozen");
    poll(cluster, "db3", { server: { receiver: { state: "frozen", op: phase.op } } });
    expect(whyNotFinal(cluster.state, phase, "db3")).toBe(null);
  });
});

/** An operator has asserted its end: then no list of names stands in the way. */
const REIGN_2 = { epoch: 2, proof: "asserted" } as const;

// Spec: CHOOSE-1
describe("a member cannot be elected", () => {
  test("if it is a former primary that was replaced, however healthy it is", () => {
    const cluster = secondReign();
    poll(cluster, "db1", { released: 1, attempted: 1, ownEpoch: 1, server: { phase: "closed", report: IN_RECOVERY } });
    expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "shunned" });
    expect(whyIneligible(cluster.state, REIGN_2, "db1")).toBe("shunned");
  });

  test("if it has log on the old timeline beyond the point where the current primary's timeline begins", () => {
    const cluster = secondReign();
    expect(whyIneligible(cluster.state, REIGN_2, "db3")).toBe(null);
    restartCoordinator(cluster);
    poll(cluster, "db3", { server: { position: position("0/3000200", 1) } });
    expect(whyIneligible(cluster.state, REIGN_2, "db3")).toBe("not-on-lineage");
  });

  // Spec: SYNC-3
  test("if its server has not applied the list of synchronous replicas that it would use as primary", () => {
    const cluster = synchronous();
    round(cluster);
    expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe(null);
    poll(cluster, "db3", { server: { sync: null } });
    expect(whyIneligible(cluster.state, { epoch: 1 }, "db3")).toBe("sync-unsettled");
  });
});

// Spec: CHOOSE-2
test("if a new primary writes, crashes before reporting its promotion and is elected again, its next epoch continues the crashed one", () => {
  const cluster = expiredCluster();
  for (const host of REPLICAS) poll(cluster, host);
  for (const host of ["db3", "db4", "db2"]) poll(cluster, host, frozenPatch(cluster));
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
  // db2 has opened and written; before it could say so its server had died and come back read-only.
  say(cluster, "db2", {
    attempted: 2,
    ownEpoch: 2,
    released: 2,
    releaseCause: "server-died",
    leaseRemainingMs: null,
    server: { report: IN_RECOVERY, position: position("0/3000500", 2, [[1, "0/3000000"]]) },
  });
  live(cluster, 3_000, { silent: ["db1"] });
  const { reigns } = cluster.state.durable;
  expect(reigns.at(-2)).toMatchObject({ epoch: 2, opened: false });
  expect(reigns.at(-1)).toMatchObject({ epoch: 3, member: "db2", parent: 2, opened: true });
});

// Spec: ALONE-3
describe("a primary that fenced itself cleanly when its lease ran out", () => {
  /** Its server is being started read-only; the streams of the others have ended with all that it wrote. */
  function givenUp(): Cluster {
    const cluster = runningCluster();
    poll(cluster, "db1", { ...releasedPatch(1), releaseCause: "lease-lost" });
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
    return cluster;
  }

  test("is waited for, and becomes the primary again", () => {
    const cluster = givenUp();
    pass(cluster, MEDIUM_SETTINGS.failsafeReturnMs - 1);
    for (const host of REPLICAS) poll(cluster, host);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", cause: "lease-lost" });
    poll(cluster, "db1", { server: { phase: "closed", report: IN_RECOVERY, receiver: { state: "none" } } });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1" });
  });

  test("is waited for no longer than failsafeReturnMs", () => {
    const cluster = givenUp();
    pass(cluster, MEDIUM_SETTINGS.failsafeReturnMs);
    send(cluster, { kind: "tick" });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(phaseOf(cluster)).not.toMatchObject({ primary: "db1" });
  });
});

// Spec: POLICY-1, POLICY-6
test("an automatic election stops when the operator sets the policy to MANUAL", () => {
  const cluster = expiredCluster();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "not-automatic" });
  live(cluster, 5_000, { silent: ["db1"] });
  expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "vacant" } });
});

// Spec: POLICY-1
test.each([
  ["automatic", true],
  ["manual", false],
  ["maintenance", false],
] as const)(
  "a replica's stopped server is restarted only in AUTOMATIC (policy %s, restarted: %s)",
  (policy, isStarted) => {
    const cluster = runningCluster();
    live(cluster, 1_000);
    ask(cluster, { kind: "set-policy", policy });
    const told = listen(cluster);
    poll(cluster, "db3", { server: { report: STOPPED, receiver: { state: "none" } } });
    live(cluster, 5_000);
    expect(givenTo(told, "db3").includes("start")).toBe(isStarted);
  },
);

// Spec: POLICY-2
test("a primary marked as failed in MAINTENANCE is not replaced until a whole lease after it confirms that MAINTENANCE is over", () => {
  const cluster = runningCluster();
  ask(cluster, { kind: "set-policy", policy: "maintenance" });
  const { policyVersion } = cluster.state.durable;
  for (const host of ["db1", ...REPLICAS, ROUTER]) poll(cluster, host, { policyVersion });
  poll(cluster, "db1", openPatch(1));
  poll(cluster, ROUTER);
  ask(cluster, { kind: "datasource-fail", member: "db1" });
  ask(cluster, { kind: "set-policy", policy: "automatic" });
  passWithout(cluster, 2 * WAIT_MS, ["db1"]);
  expect(phaseOf(cluster)).toMatchObject({ kind: "deposing", epoch: 1 });
  // It has heard of it now, and its server is being fenced.
  poll(cluster, "db1", { policyVersion: policyVersion + 1, leaseRemainingMs: 0, server: { phase: "fencing" } });
  expect(phaseOf(cluster)).toMatchObject({ kind: "deposing", epoch: 1 });
  passWithout(cluster, WAIT_MS - 1_000, ["db1"]);
  expect(phaseOf(cluster)).toMatchObject({ kind: "deposing", epoch: 1 });
  passWithout(cluster, 3_000, ["db1"]);
  expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", proof: "expired" });
});

// Spec: SYNC-2
test("if a member is forced to be primary before it has its list of synchronous replicas, its epoch is recorded as possibly asynchronous", () => {
  const cluster = synchronous();
  round(cluster);
  ask(cluster, { kind: "set-policy", policy: "manual" });
  poll(cluster, "db1", releasedPatch(1));
  expect(phaseOf(cluster)).toMatchObject({ kind: "vacant" });
  poll(cluster, "db3", { server: { sync: null, receiver: { state: "ended", upstream: "db1" } } });
  ask(cluster, { kind: "datasource-shun", member: "db3" });
  ask(cluster, { kind: "datasource-welcome", member: "db3" }, { force: true });
  ask(cluster, { kind: "set-policy", policy: "automatic" });
  endStreams(cluster, ["db2", "db4"]);
  poll(cluster, "db3");
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db3", opened: false });
  const { syncSets, syncTold } = cluster.state.durable;
  const told = syncTold["db3"]?.version;
  expect(syncSets.filter(({ epoch }) => epoch === 2)).toMatchObject([
    { version: 0, k: 0 },
    { version: told, k: 1 },
  ]);
});

// Spec: POLICY-6
test.each(["while it is waited for", "when it was given up"])(
  "if the primary loses its lease and goes silent in MANUAL, nobody replaces it until AUTOMATIC is set (set %s)",
  (when) => {
    const cluster = runningCluster();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    for (const host of ["db1", ...REPLICAS])
      poll(cluster, host, { policyVersion: cluster.state.durable.policyVersion });
    poll(cluster, "db1", { ...releasedPatch(1), releaseCause: "lease-lost" });
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", target: "db1", byOperator: false });
    const heard = { silent: ["db1"] };
    live(cluster, when === "when it was given up" ? MEDIUM_SETTINGS.failoverMs + 1_000 : 1_000, heard);
    expect(phaseOf(cluster).kind).toBe(when === "when it was given up" ? "vacant" : "collecting");
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    // Whoever is waited for no more is not waited for until the search is given up.
    live(cluster, MEDIUM_SETTINGS.failoverMs - 5_000, heard);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", opened: true });
  },
);

// Spec: POLICY-6
test("MAINTENANCE stops an election among all members, even if it began as an operator's request to restart only the old primary", () => {
  const cluster = runningCluster();
  poll(cluster, "db1", releasedPatch(1));
  const phase = phaseOf(cluster);
  if (phase.kind !== "collecting") throw new Error("nobody is looked for");
  // Begun in MAINTENANCE for db1 alone, opened to all since, and MAINTENANCE again.
  setDurable(cluster, { policy: "maintenance", phase: { ...phase, cause: "operator-restart", target: null } });
  for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
  expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "vacant", code: "not-automatic" } });
});

test("if the member that an operator forced to be the next primary is then marked as failed, an election among the others starts", () => {
  const cluster = phases.vacant();
  ask(cluster, { kind: "datasource-shun", member: "db3" });
  ask(cluster, { kind: "datasource-welcome", member: "db3" }, { force: true });
  ask(cluster, { kind: "datasource-fail", member: "db3" });
  pass(cluster, 1_000);
  poll(cluster, "db4", { server: { report: IN_RECOVERY, receiver: { state: "none" } } });
  expect(kindOf(cluster.state.durable.phase)).not.toBe("vacant");
});

describe.each([
  ["maintenance", "server-died"],
  ["manual", "lease-lost"],
] as const)("under the policy %s, after the primary stopped with the cause %s", (policy, releaseCause) => {
  test("a last primary that returns with much of its log missing is not made writable again without an operator", () => {
    const cluster = phases["reigning-opened"]();
    ask(cluster, { kind: "set-policy", policy });
    for (const host of ["db3", "db4"]) poll(cluster, host, { server: { report: STOPPED } });
    pass(cluster, 50);
    // Of how far its log once reached nothing is left but what was kept with its lease.
    restartCoordinator(cluster);
    for (const host of ["db3", "db4"]) poll(cluster, host);
    const server = {
      phase: "closed",
      report: IN_RECOVERY,
      receiver: { state: "none" },
      position: position("0/2000000"),
    } as const;
    const back = { ...releasedPatch(epochOf(cluster)), releaseCause, server };
    poll(cluster, "db2", back);
    for (let polls = 0; polls < 10; polls += 1) {
      pass(cluster, 500);
      poll(cluster, "db2");
    }
    expect(cluster.state.durable.phase).toMatchObject({ kind: "vacant", code: "loss-exceeds-limit" });
  });
});
