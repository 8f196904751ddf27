/** An operator's order to continue without a member and without the coordinator. Spec: ALONE-9 */
import { describe, expect, test } from "vitest";
import { isElectable } from "#shared/core/cluster/lease/electorate.ts";
import { buildVoucher } from "#shared/core/cluster/state/voucher.ts";
import type { MemberDurable, MemberEvent, MemberStep } from "#shared/core/member/state.ts";
import { serializeVoucher } from "#shared/domain/voucher.ts";
import {
  ask,
  clocksAt,
  type Cluster,
  IN_RECOVERY,
  openPatch,
  phaseOf,
  poll,
  position,
  runningCluster,
  secondReign,
  silencedCluster,
  STOPPED,
  WRITABLE,
} from "../builders.ts";
import {
  commandOf,
  finished,
  give,
  leaseOf,
  type Member,
  memberPhases,
  observed,
  openForMs,
  ordered,
  promised,
  replyWith,
  TTL_MS,
} from "../member-events.ts";

function answerIn(steps: MemberStep[]) {
  return steps.flatMap(({ effects }) => effects).find((effect) => effect.kind === "answer-continue")?.answer;
}

/** Gives the order, and lets the members' time pass. */
function order(member: Member, without: string[], ...meanwhile: MemberEvent[]) {
  const steps = [{ kind: "told-to-continue", clocks: clocksAt(member.atMs), without } as const, ...meanwhile].map(
    (event) => give(member, event),
  );
  member.atMs += 2_500;
  return answerIn([...steps, give(member, { kind: "tick", clocks: clocksAt(member.atMs) })]);
}

function refusal(member: Member, epoch: number): MemberEvent {
  return { kind: "not-promised", clocks: clocksAt(member.atMs), by: "db2", epoch, refusal: "epoch-superseded" };
}

/** The primary of epoch 4 has lost its lease, and its server runs read-only. */
function stopped(): Member {
  const member = memberPhases.open();
  openForMs(member);
  for (const seen of [STOPPED, IN_RECOVERY]) {
    give(member, observed(member, seen));
    give(member, finished(member, true));
  }
  return member;
}

describe("`rex agent continue` on a writable primary", () => {
  test("keeps it writing without a promise from the named member", () => {
    const member = memberPhases.open();
    expect(order(member, ["db2"])).toEqual({
      ok: true,
      epoch: 4,
      without: ["db2"],
      isReopened: false,
      commitsWait: false,
    });
    expect(openForMs(member, 60_000)).toBe(60_000);
  });

  test.each([
    [[], "promise-missing"],
    [["db9"], "unknown-member"],
  ])("is refused for --without %j, and names the missing member", (without, code) => {
    const member = memberPhases.open();
    expect(order(member, without)).toEqual({ ok: false, code, members: ["db2"] });
    expect(openForMs(member)).toBeLessThan(TTL_MS);
  });

  test("is refused while the coordinator responds", () => {
    const member = memberPhases.open();
    expect(order(member, ["db2"], replyWith(member, {}))).toMatchObject({ code: "coordinator-answers" });
    expect(member.state.durable.waived).toBeUndefined();
  });

  test("warns if commits will still wait for the missing replica", () => {
    const member = memberPhases.open();
    give(member, replyWith(member, { sync: { version: 1, k: 1, members: ["db2--0a1b2c"] } }));
    expect(order(member, ["db2"])).toMatchObject({ ok: true, commitsWait: true });
  });

  test.each<[string, (member: Member) => MemberEvent]>([
    ["that member has promised", promised],
    ["that member knows of a successor", (member) => refusal(member, 4)],
    ["the coordinator has granted a lease", (member) => replyWith(member, { lease: leaseOf(4) })],
  ])(
    "stops letting the primary write without the promise of the member named in --without as soon as %s",
    (_, eventOf) => {
      const member = memberPhases.open();
      order(member, ["db2"]);
      give(member, eventOf(member));
      expect(openForMs(member)).toBeLessThanOrEqual(TTL_MS);
    },
  );
});

describe("`rex agent continue` on a fenced primary", () => {
  test("makes it writable in a new epoch and on a new timeline, without the coordinator", () => {
    const member = stopped();
    expect(order(member, ["db2"])).toBeUndefined();
    expect(member.state.durable).toMatchObject({ attempted: 5, released: 4, localReigns: [{ epoch: 5, timeline: 6 }] });
    give(member, observed(member, WRITABLE));
    expect(answerIn([give(member, finished(member, true))])).toMatchObject({ ok: true, epoch: 5, isReopened: true });
    expect(openForMs(member, 60_000)).toBe(60_000);
    give(member, replyWith(member, { lease: leaseOf(5) }));
    expect(member.state.durable).toMatchObject({ localReigns: undefined, waived: undefined });
  });

  test("is refused if a member knows of a successor", () => {
    const member = stopped();
    expect(order(member, ["db2"], refusal(member, 5))).toMatchObject({ code: "reign-superseded" });
    expect(member.state.phase.kind).toBe("closed");
  });

  const later = serializeVoucher({ ...buildVoucher(runningCluster().state.durable), epoch: 5 });
  test.each<Partial<MemberDurable>>([
    { epochSeen: 5 },
    { mac: `0a1b${later}` },
    { frozenOp: 40 },
    { releaseCause: "commanded" },
    { wroteOutsideReign: true },
    { furthest: position("0/9000000") },
  ])(
    "is refused with `not-the-primary` if the agent's stored state casts doubt on its being the last primary: %j",
    (patch) => {
      const member = stopped();
      member.state.durable = { ...member.state.durable, ...patch };
      expect(order(member, ["db2"])).toMatchObject({ code: "not-the-primary" });
    },
  );
});

test.each([
  ["start", 3, null],
  ["follow", 4, "epoch-superseded"],
  ["freeze", 3, "frozen-for-a-successor"],
] as const)(
  "a member promises to a primary under `rex agent continue` only if it saw no failover (last command: %s, epoch %i, refusal: %s)",
  (kind, epoch, code) => {
    const member = memberPhases["closed-idle"]();
    give(member, ordered(member, commandOf(member, kind, { epoch })));
    const request = { holder: "db3", epoch: 4, continues: 3, bindsMs: 14_000 };
    expect(give(member, { kind: "asked-to-promise", clocks: clocksAt(0), request }).effects).toMatchObject([
      { refusal: code },
    ]);
  },
);

/** db1 reports that it has opened `count` epochs by itself, without db2. */
function report(cluster: Cluster, count = 1) {
  const history = Array.from({ length: count }, (_, index): [number, string] => [1 + 5 * index, "0/3000000"]);
  const localReigns = history.map(([past, lsn], index) => ({
    epoch: 2 + index,
    timeline: past + 5,
    fork: position(lsn, past, history.slice(0, index)),
  }));
  const open = openPatch(1 + count);
  const server = { ...open.server, position: position("0/3000100", 1 + 5 * count, history) };
  return poll(cluster, "db1", { ...open, released: count, localReigns, waived: ["db2"], server }).answer;
}

describe("when a primary reports epochs that it began on its own after `rex agent continue`, the coordinator", () => {
  test.each([
    ["has noticed nothing", runningCluster, 1],
    ["has missed three epochs", runningCluster, 3],
    ["has begun a failover", silencedCluster, 1],
  ])(
    "renews the lease, and no longer counts the member named in --without as electable (case: the coordinator %s)",
    (_, clusterOf, count) => {
      const cluster = clusterOf();
      expect(report(cluster, count)).toMatchObject({ reply: { lease: { epoch: 1 + count }, leaseEndedEpoch: null } });
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1", opened: true });
      expect(cluster.state.durable).toMatchObject({ operation: null, members: { db1: { state: "online" } } });
      expect(isElectable(cluster.state, "db2")).toBe(false);
    },
  );

  test.each([1, 2])(
    "grants no lease, and marks that primary as diverged, if another member was elected meanwhile (epochs: %i)",
    (count) => {
      const cluster = secondReign();
      cluster.state.durable.reigns = cluster.state.durable.reigns.map((reign) => ({
        ...reign,
        opened: reign.epoch === 1,
      }));
      expect(report(cluster, count)).toMatchObject({ reply: { lease: null, leaseEndedEpoch: 1 + count } });
      expect(phaseOf(cluster)).toMatchObject({ primary: "db2" });
      expect(cluster.state.durable.identities["db1"]?.isStray).toBe(true);
    },
  );

  test("grants no lease if an operator has marked that primary as failed", () => {
    const cluster = runningCluster();
    ask(cluster, { kind: "datasource-fail", member: "db1" }, { force: true });
    expect(report(cluster)).toMatchObject({ reply: { lease: null, leaseEndedEpoch: 2 } });
  });
});
