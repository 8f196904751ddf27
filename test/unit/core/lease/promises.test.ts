/** Writing without the coordinator: who promises what, what it binds against, and who counts how. Spec: ALONE-4 */
import { describe, expect, test } from "vitest";
import { effectiveProof } from "#shared/core/cluster/lease/promises.ts";
import { buildMemberPoll } from "#shared/core/member/poll.ts";
import { isCoordinatorOverdue, promiseLeftMs, buildPrimaryRoute } from "#shared/core/member/promises.ts";
import type { MemberStep } from "#shared/core/member/state.ts";
import { begin, nextDeadlineMs } from "#shared/core/member/step.ts";
import { UNKNOWN_HEALTH, type Lease, type PromiseRequest } from "#shared/domain/messages.ts";
import type { ProofKind } from "#shared/domain/reign.ts";
import {
  clocksAt,
  endedPatch,
  IN_RECOVERY,
  pass,
  passWithout,
  poll,
  releasedPatch,
  REPLICAS,
  runningCluster,
  secondReign,
  silencedCluster,
  WAIT_MS,
  WRITABLE,
  type Cluster,
} from "../builders.ts";
import { listen, reasonsOf } from "../listening.ts";
import {
  askedToPromise,
  commandOf,
  finished,
  give,
  leaseOf,
  liveOf,
  memberPhases,
  observed,
  promised,
  replyWith,
  TTL_MS,
  type Member,
} from "../member-events.ts";

const BINDS_MS = 7_000;

/** An open holder whose lease came with this electorate, counted from this moment. */
function holder(electorate: string[]): Member {
  const member = memberPhases.open();
  const lease: Lease = { ...(leaseOf(member.state.durable.attempted) as Lease), electorateVersion: 2, electorate };
  give(member, replyWith(member, { lease }));
  return member;
}

function passFor(member: Member, ms: number) {
  member.atMs += ms;
  return give(member, { kind: "tick", clocks: clocksAt(member.atMs) });
}

/** Whom the member asks when it has heard nothing for `ms`. */
function askedAfter(member: Member, ms: number): string[] {
  return passFor(member, ms).effects.flatMap((effect) => (effect.kind === "ask-promises" ? effect.of : []));
}

function leftMs({ state, atMs }: Member): number | null {
  return nextDeadlineMs({ ...state, live: { ...state.live, lastAnsweredAt: null } }, clocksAt(atMs));
}

describe("a primary that gets no reply from the coordinator", () => {
  test("asks all electable members for promises, early enough for several tries", () => {
    const member = holder(["db1", "db2", "db3"]);
    expect(askedAfter(member, 1_400)).toEqual([]);
    expect(isCoordinatorOverdue(member.state, clocksAt(member.atMs))).toBe(false);
    expect(askedAfter(member, 300)).toEqual(["db2", "db3"]);
    expect(isCoordinatorOverdue(member.state, clocksAt(member.atMs))).toBe(true);
    expect(askedAfter(member, 100)).toEqual([]);
    expect(askedAfter(member, 400)).toEqual(["db2", "db3"]);
  });

  // Spec: NET-3
  test("after an agent restart asks for promises as soon as its first poll is overdue", () => {
    const { state, atMs } = holder(["db1", "db2"]);
    const begunMs = atMs + 2_000;
    const begun = begin(state.durable, liveOf(WRITABLE), clocksAt(begunMs));
    const member: Member = { state: begun.state, atMs: begunMs };
    expect(member.state.phase.kind).toBe("open");
    expect(askedAfter(member, 99)).toEqual([]);
    expect(askedAfter(member, 1)).toEqual(["db2"]);
  });

  test("stops asking for promises once the coordinator replies", () => {
    const member = holder(["db1", "db2"]);
    expect(askedAfter(member, 2_000)).toEqual(["db2"]);
    give(member, replyWith(member, {}));
    expect(askedAfter(member, 600)).toEqual([]);
  });

  test("keeps writing once all members have promised, until one lease after it sent the earliest of the answered requests", () => {
    const member = holder(["db1", "db2", "db3"]);
    passFor(member, 3_000);
    expect(give(member, promised(member, { ago: 800 })).events).toEqual([]);
    expect(leftMs(member)).toBe(TTL_MS - 3_000);
    const { events, fsync } = give(member, promised(member, { ago: 200, by: "db3" }));
    expect(events).toEqual([{ kind: "promises-held", epoch: 4, by: ["db2", "db3"] }]);
    expect(fsync).toBe(false);
    expect(leftMs(member)).toBe(TTL_MS - 800);
    passFor(member, TTL_MS - 801);
    expect(member.state.phase.kind).toBe("open");
    passFor(member, 1);
    expect(member.state.phase.kind).toBe("fencing");
  });

  // Spec: ALONE-1
  test("fences itself when its lease ends if one member has not promised", () => {
    const member = holder(["db1", "db2", "db3"]);
    passFor(member, 2_000);
    give(member, promised(member));
    give(member, promised(member, { by: "db9" }));
    expect(passFor(member, 2_999).state.phase.kind).toBe("open");
    expect(passFor(member, 1).state.phase.kind).toBe("fencing");
  });

  test("keeps writing without promises if no other member is electable", () => {
    const member = holder(["db1"]);
    for (let round = 0; round < 20; round += 1) passFor(member, 1_000);
    expect(member.state.phase.kind).toBe("open");
  });

  test("ignores a promise that arrives after its lease has ended, or that is for another epoch", () => {
    const member = holder(["db1", "db2"]);
    passFor(member, 1_000);
    const event = promised(member);
    if (event.kind !== "promised") throw new Error("not a promise");
    expect(give(member, { ...event, epoch: event.epoch - 1 }).events).toEqual([]);
    member.atMs += TTL_MS;
    expect(give(member, { ...event, clocks: clocksAt(member.atMs) }).state.phase.kind).toBe("fencing");
  });

  test("keeps the lease time that it gained from promises when an old reply with an earlier lease end finally arrives", () => {
    const member = holder(["db1", "db2"]);
    const late = replyWith(member, { lease: leaseOf(4) });
    passFor(member, 3_000);
    give(member, promised(member));
    if (late.kind === "replied") give(member, { ...late, clocks: clocksAt(member.atMs) });
    expect(leftMs(member)).toBe(TTL_MS);
  });

  test("ignores a shorter duration for promises in an old reply that finally arrives, but accepts it from a fresh reply", () => {
    const member = holder(["db1", "db2"]);
    const lease: Lease = { ...(leaseOf(4) as Lease), electorateVersion: 2, electorate: ["db1", "db2"] };
    const late = replyWith(member, { lease: { ...lease, promiseBindsMs: BINDS_MS - 1_500 } });
    passFor(member, 3_000);
    give(member, promised(member));
    if (late.kind !== "replied") throw new Error("not a reply");
    give(member, { ...late, clocks: clocksAt(member.atMs) });
    expect(member.state.durable.lease?.base).toEqual(clocksAt(member.atMs));
    expect(member.state.durable.promiseBindsMs).toBe(BINDS_MS);
    // What it takes up itself says for how long.
    passFor(member, 100);
    give(member, replyWith(member, { lease: { ...lease, promiseBindsMs: BINDS_MS - 1_500 } }));
    expect(member.state.durable.promiseBindsMs).toBe(BINDS_MS - 1_500);
  });

  // Spec: DOOR-6
  test("gives connectors a route only for as long as it may write", () => {
    const member = holder(["db1", "db2"]);
    member.atMs += 3_000;
    const route = buildPrimaryRoute(member.state, clocksAt(member.atMs));
    expect(route).toMatchObject({ service: "read-write", epoch: 4, hold: false, validMs: TTL_MS - 3_000 });
    expect(buildPrimaryRoute(member.state, clocksAt(member.atMs + 2_000))).toBe(null);
    expect(buildPrimaryRoute(memberPhases["open-shut"]().state, clocksAt(100))).toMatchObject({ hold: true });
    expect(buildPrimaryRoute(memberPhases.fencing().state, clocksAt(100))).toBe(null);
  });
});

/** The missing promises that these steps tell of. */
function missingIn(steps: MemberStep[]) {
  return steps.flatMap(({ events }) => events.filter(({ kind }) => kind === "promise-missing"));
}

function troublesOf({ state, atMs }: Member) {
  const sending = { seq: 1, clocks: clocksAt(atMs), connector: null, peer: null };
  return buildMemberPoll(state, sending).server?.health.troubles;
}

describe("a promise that the primary has requested and not received", () => {
  const trouble = {
    code: "promise-missing" as const,
    detail: "its right to write ended while the coordinator did not answer: no promise of db3",
  };

  /** A holder whose right to write has ended without the promise of db3. */
  function closed(): Member {
    const member = holder(["db1", "db2", "db3"]);
    for (let round = 0; round < 4; round += 1) {
      passFor(member, 1_000);
      give(member, promised(member));
    }
    passFor(member, 1_000);
    return member;
  }

  // Spec: ALONE-7
  test("is logged once as `promise-missing`, when the first round of requests has gone unanswered", () => {
    const member = holder(["db1", "db2", "db3"]);
    const first = passFor(member, 2_000);
    expect(first.effects).toMatchObject([{ kind: "ask-promises" }]);
    const answered = give(member, promised(member));
    expect(missingIn([first, answered])).toEqual([]);
    expect(missingIn([passFor(member, 500)])).toEqual([
      { kind: "promise-missing", epoch: 4, of: ["db3"], leftMs: TTL_MS - 2_500 },
    ]);
    expect(missingIn([passFor(member, 500), passFor(member, 500), passFor(member, 500)])).toEqual([]);
  });

  test("is logged again, with both members, when a second promise is missing", () => {
    const member = holder(["db1", "db2", "db3"]);
    passFor(member, 1_700);
    give(member, promised(member, { by: "db3" }));
    expect(missingIn([passFor(member, 500)])).toMatchObject([{ of: ["db2"] }]);
    for (const by of ["db2", "db3"]) give(member, promised(member, { by }));
    // All have promised, and are asked again when a third of that is used up.
    passFor(member, 1_700);
    expect(missingIn([passFor(member, 500)])).toMatchObject([{ of: ["db2", "db3"] }]);
  });

  test("is never logged while all members answer", () => {
    const member = holder(["db1", "db2", "db3"]);
    const steps: MemberStep[] = [];
    for (let round = 0; round < 100; round += 1) {
      const step = passFor(member, 300);
      steps.push(step);
      if (step.effects.some(({ kind }) => kind === "ask-promises")) {
        steps.push(give(member, promised(member)), give(member, promised(member, { by: "db3" })));
      }
    }
    expect(member.state.phase.kind).toBe("open");
    expect(missingIn(steps)).toEqual([]);
  });

  // Spec: ALONE-7
  test("is reported as a problem for as long as the server stays fenced because of it", () => {
    const member = closed();
    expect(member.state.phase.kind).toBe("fencing");
    expect(troublesOf(member)).toEqual([trouble]);
    give(member, observed(member, IN_RECOVERY));
    give(member, finished(member, true));
    give(member, replyWith(member, {}));
    expect(member.state.phase.kind).toBe("closed");
    expect(troublesOf(member)).toEqual([trouble]);
    give(member, finished(member, true));
    give(member, replyWith(member, { commands: [commandOf(member, "follow")] }));
    expect(troublesOf(member)).toEqual([]);
  });

  test("is not listed as a problem after the server's next promotion, or if it was the coordinator that ended the lease", () => {
    const member = closed();
    give(member, observed(member, IN_RECOVERY));
    give(member, finished(member, true));
    give(member, finished(member, true));
    give(member, replyWith(member, { commands: [commandOf(member, "promote")], lease: leaseOf(5) }));
    expect(member.state.phase.kind).toBe("opening");
    expect(troublesOf(member)).toEqual([]);

    const answered = holder(["db1", "db2"]);
    for (let round = 0; round < 3; round += 1) passFor(answered, 1_000);
    give(answered, replyWith(answered, { leaseEnded: { epoch: 4, mac: "" } }));
    expect(answered.state.phase).toMatchObject({ kind: "fencing", cause: "lease-lost" });
    expect(troublesOf(answered)).toEqual([]);
  });
});

/** What a member answers to a request of the holder of `epoch`. */
function refusalOf(member: Member, epoch: number) {
  const { effects } = give(member, askedToPromise(member, epoch));
  return effects.find((effect) => effect.kind === "answer-promise")?.refusal;
}

describe("a member's promise not to take over from the primary", () => {
  test("is written with fsync before it is answered, and reported with each poll", () => {
    const member = memberPhases["closed-idle"]();
    const { fsync, effects } = give(member, askedToPromise(member, 3));
    expect(fsync).toBe(true);
    expect(effects).toEqual([{ kind: "answer-promise", refusal: null }]);
    const sending = { seq: 1, clocks: clocksAt(1_000), connector: null, peer: null };
    expect(buildMemberPoll(member.state, sending).promises).toEqual([{ holder: "db2", epoch: 3, remainingMs: 6_000 }]);
  });

  // Spec: TOKEN-5
  test("is refused to a primary whose token is revoked according to the coordinator's latest reply", () => {
    const member = memberPhases["closed-idle"]();
    give(member, replyWith(member, { barred: ["db2"] }));
    expect(refusalOf(member, 3)).toBe("token-revoked");
    give(member, replyWith(member, {}));
    expect(refusalOf(member, 3)).toBeNull();
  });

  test("is refused by a member that has seen a later epoch, is being promoted, is writable, or only observes", () => {
    expect(refusalOf(memberPhases["closed-idle"](), 2)).toBe("epoch-superseded");
    expect(refusalOf(memberPhases.opening(), 5)).toBe("promotion-under-way");
    expect(refusalOf(memberPhases.open(), 5)).toBe("promotion-under-way");
    expect(refusalOf(memberPhases.open(), 4)).toBe("epoch-superseded");
    expect(refusalOf(memberPhases.observing(), 5)).toBe("not-founded");
    const member = memberPhases["closed-idle"]();
    const request: PromiseRequest = { holder: "db1", epoch: 3, bindsMs: BINDS_MS };
    const { effects } = give(member, { kind: "asked-to-promise", clocks: clocksAt(0), request });
    expect(effects).toEqual([{ kind: "answer-promise", refusal: "own-request" }]);
  });

  // Spec: G7
  test("is given by a former primary to its successor, even if the command that fenced it carried the successor's epoch", () => {
    const member = memberPhases["closed-idle"]();
    give(member, replyWith(member, { commands: [{ ...commandOf(member, "fence"), epoch: 4 }] }));
    expect(member.state.durable.released).toBe(4);
    expect(refusalOf(member, 3)).toBe("epoch-superseded");
    expect(refusalOf(member, 4)).toBeNull();
  });

  // Spec: ID-13
  test("is refused after a reboot until the coordinator has replied, because the host may be a copy", () => {
    const member = memberPhases["closed-idle"]();
    const at = (place: string) => {
      member.state = { ...member.state, live: { ...member.state.live, place } };
    };
    at("boot-1");
    give(member, replyWith(member, {}));
    expect(refusalOf(member, 3)).toBeNull();
    at("boot-2");
    expect(refusalOf(member, 3)).toBe("maybe-a-copy");
    give(member, replyWith(member, {}));
    expect(refusalOf(member, 3)).toBeNull();
  });

  test("is refused to the old primary by a member that was frozen for an election, but given to the winner", () => {
    const member = memberPhases["closed-idle"]();
    give(member, replyWith(member, { commands: [commandOf(member, "freeze")] }));
    expect(refusalOf(member, 3)).toBe("frozen-for-a-successor");
    expect(refusalOf(member, 4)).toBe(null);
    // And from then on the earlier reign's holder gets none.
    expect(refusalOf(member, 3)).toBe("epoch-superseded");
  });

  const bound: Record<ProofKind, boolean> = {
    expired: true,
    revoked: true,
    released: false,
    asserted: false,
    founded: false,
  };
  test.each(Object.entries(bound) as [ProofKind, boolean][])(
    "blocks the member's own promotion unless the old primary is known or declared stopped (old epoch ended as `%s`, blocked: %s)",
    (proof, isRefused) => {
      const member = memberPhases["closed-idle"]();
      give(member, askedToPromise(member, 3));
      const command = { ...commandOf(member, "promote"), proof } as ReturnType<typeof commandOf>;
      const { state } = give(member, replyWith(member, { commands: [command], lease: leaseOf(4) }));
      expect(state.phase.kind).toBe(isRefused ? "closed" : "opening");
      expect(state.durable.released).toBe(isRefused ? 4 : 1);
      const answer = isRefused ? { outcome: "refused", code: "promised" } : { outcome: "accepted", code: "" };
      expect(state.live.results.at(-1)).toMatchObject(answer);
    },
  );

  test.each(["released", "asserted"] as const)(
    "blocks the member's own promotion in the epoch that it promised to another, even if the previous epoch ended as `%s`",
    (proof) => {
      const member = memberPhases["closed-idle"]();
      give(member, askedToPromise(member, 4));
      const command = { ...commandOf(member, "promote"), proof } as ReturnType<typeof commandOf>;
      expect(command.epoch).toBe(4);
      const { state } = give(member, replyWith(member, { commands: [command], lease: leaseOf(4) }));
      expect(state.phase.kind).toBe("closed");
      expect(state.live.results.at(-1)).toMatchObject({ outcome: "refused", code: "promised" });
    },
  );

  test("expires only when the slowest clock says so", () => {
    const member = memberPhases["closed-idle"]();
    give(member, askedToPromise(member, 3));
    const now = clocksAt(BINDS_MS + 1_000);
    const { state } = give(member, { kind: "tick", clocks: { ...now, monoMs: BINDS_MS - 1 } });
    expect(state.durable.promise).not.toBe(null);
    const { state: after, fsync } = give(member, { kind: "tick", clocks: now });
    expect(after.durable.promise).toBe(null);
    // Whoever finds it on the disk again keeps it once more: nothing waits for a disk that takes no more.
    expect(fsync).toBe(false);
  });

  test("binds for its full duration again after an agent restart or a reboot", () => {
    const member = memberPhases["closed-idle"]();
    give(member, askedToPromise(member, 3));
    const restarted = begin(member.state.durable, liveOf(IN_RECOVERY, "boot-2"), clocksAt(6_000));
    expect(restarted.fsync).toBe(true);
    expect(restarted.state.durable.promise).toMatchObject({
      base: clocksAt(6_000),
      bootId: "boot-2",
      bindsMs: BINDS_MS,
    });
  });

  test("for a shorter time does not shorten an earlier promise", () => {
    const member = memberPhases["closed-idle"]();
    give(member, askedToPromise(member, 3));
    const request: PromiseRequest = { holder: "db2", epoch: 3, bindsMs: 100 };
    give(member, { kind: "asked-to-promise", clocks: clocksAt(1_000), request });
    expect(member.state.durable.promise).toMatchObject({ bindsMs: 6_000, base: clocksAt(1_000) });
  });
});

function promisedFor(remainingMs: number) {
  return { promises: [{ holder: "db1", epoch: 1, remainingMs }] };
}

describe("the coordinator", () => {
  test("delays the expiry of a silent primary's lease until a replica's promise to it has run out, and logs the delay once", () => {
    const cluster: Cluster = runningCluster();
    passWithout(cluster, WAIT_MS - 2_000, ["db1"]);
    poll(cluster, "db2", promisedFor(4_000));
    cluster.polls["db2"] = { ...cluster.polls["db2"], promises: [] } as (typeof cluster.polls)[string];
    const waiting = passWithout(cluster, 3_000, ["db1", "db2"]);
    const told = waiting.flatMap(({ events }) => events.filter(({ kind }) => kind === "promises-outstanding"));
    expect(told).toEqual([{ kind: "promises-outstanding", epoch: 1, members: ["db2"] }]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
    passWithout(cluster, 3_000, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "expired" });
  });

  // Spec: ID-13
  test("still waits for a member's promise to run out if its agent restarts on another machine and no longer reports that promise", () => {
    const cluster = runningCluster();
    passWithout(cluster, WAIT_MS - 2_000, ["db1"]);
    poll(cluster, "db2", promisedFor(6_000));
    passWithout(cluster, 4_000, ["db1", "db2"]);
    const { startCount } = cluster.polls["db2"] ?? { startCount: 0 };
    const elsewhere = { startCount: startCount + 1, seq: 1, place: "elsewhere", promises: [] };
    expect(poll(cluster, "db2", elsewhere).answer.kind).toBe("reply");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
    passWithout(cluster, 1_000, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
    passWithout(cluster, 2_000, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "expired" });
  });

  test("renews the lease, in the same epoch, of a primary that kept writing on the replicas' promises during an outage", () => {
    const cluster = runningCluster();
    passWithout(cluster, WAIT_MS + 1_000, ["db1", "db2", "db3", "db4", "app1"]);
    for (const host of ["db2", "db3", "db4"]) poll(cluster, host, promisedFor(5_000));
    const { answer } = poll(cluster, "db1", { leaseRemainingMs: 2_500 });
    expect(answer).toMatchObject({ kind: "reply", reply: { lease: { epoch: 1, promiseBindsMs: WAIT_MS } } });
    expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "reigning", opened: true } });
  });

  test("does not conclude from an elected member's refusal to be promoted that the previous primary has stopped writing", () => {
    const cluster = silencedCluster();
    const { durable } = cluster.state;
    const reigns = [
      { ...durable.reigns[0], opened: true },
      { ...durable.reigns[0], epoch: 2, member: "db2", parent: 1, proof: "expired", opened: false },
    ] as typeof durable.reigns;
    const refused = { durable: { ...durable, reigns } };
    expect(effectiveProof(refused, 2, "released")).toBe("expired");
    expect(effectiveProof(refused, 2, "asserted")).toBe("asserted");
    const identities = {
      ...durable.identities,
      db1: { ...durable.identities["db1"], released: 1 },
    } as typeof durable.identities;
    expect(effectiveProof({ durable: { ...durable, reigns, identities } }, 2, "released")).toBe("released");
  });

  test("starts the next election at once when a primary that it has seen writable reports its epoch as released", () => {
    const cluster = secondReign();
    poll(cluster, "db2", releasedPatch(2));
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "released" });
  });
});

test("a wall clock that is set back prolongs a promise by at most its own duration", () => {
  const given = { holder: "db1", epoch: 3, bindsMs: BINDS_MS, base: clocksAt(0), bootId: "boot" };
  const setBack = (ms: number) => ({ ...clocksAt(ms), wallMs: clocksAt(ms).wallMs - 3_600_000 });
  expect(promiseLeftMs(given, "boot", clocksAt(BINDS_MS))).toBe(0);
  expect(promiseLeftMs(given, "boot", setBack(BINDS_MS))).toBe(BINDS_MS);
  expect(promiseLeftMs(given, "boot", setBack(2 * BINDS_MS))).toBe(0);
  // A machine that slept has promised for the whole of its waking time.
  const slept = { ...clocksAt(10 * BINDS_MS), monoMs: clocksAt(1).monoMs };
  expect(promiseLeftMs(given, "boot", slept)).toBe(BINDS_MS - 1);
});

test("an election waits until a replica's promise has expired, even if it was given to a member that is not known as a primary", () => {
  const cluster = runningCluster();
  const told = listen(cluster);
  const promises = [{ holder: "db4", epoch: 2, remainingMs: 4_000 }];
  poll(cluster, "db1", releasedPatch(1));
  for (const host of REPLICAS) poll(cluster, host, { ...endedPatch("db1"), ...(host === "db3" ? { promises } : {}) });
  expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "collecting", proof: "released" } });
  expect(reasonsOf(told, "promises-outstanding")).toMatchObject([{ members: ["db3"] }]);
  for (let turn = 0; turn < 5; turn += 1) {
    pass(cluster, 1_000);
    for (const host of REPLICAS) poll(cluster, host, { ...endedPatch("db1"), promises: [] });
  }
  expect(cluster.state.durable).toMatchObject({ epoch: 2, phase: { kind: "reigning" } });
});

test("if the primary releases its epoch and reports that a member did not promise, the coordinator logs `promise-missing`", () => {
  const cluster = runningCluster();
  const told = listen(cluster);
  const health = {
    ...UNKNOWN_HEALTH,
    troubles: [{ code: "promise-missing" as const, detail: "db3 has not promised" }],
  };
  const released = releasedPatch(1);
  poll(cluster, "db1", { ...released, server: { ...released.server, health } });
  expect(reasonsOf(told, "promise-missing")).toMatchObject([
    { member: "db1", epoch: 1, detail: "db3 has not promised" },
  ]);
});
