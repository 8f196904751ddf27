/** Servers restart, and the last primary resumes, while the coordinator is silent. */
import { describe, expect, test } from "vitest";
import { isProtected } from "#shared/core/cluster/durability/sync-sets.ts";
import { isElectable } from "#shared/core/cluster/lease/electorate.ts";
import { buildProblemList, NO_PROBLEM_CONTEXT } from "#shared/core/cluster/problems/problem-list.ts";
import { buildVoucher } from "#shared/core/cluster/state/voucher.ts";
import { buildMemberPoll } from "#shared/core/member/poll.ts";
import type { MemberDurable, MemberEffect } from "#shared/core/member/state.ts";
import { buildAgentStatus } from "#shared/core/member/status.ts";
import type { HostOrder, LocalReign, PeerLog, PromiseRequest, ServerReport } from "#shared/domain/messages.ts";
import { serializeVoucher, type Voucher } from "#shared/domain/voucher.ts";
import {
  clocksAt,
  expiredCluster,
  IN_RECOVERY,
  openPatch,
  pass,
  phaseOf,
  poll,
  position,
  releasedPatch,
  runningCluster,
  setDurable,
  STOPPED,
  WRITABLE,
} from "../builders.ts";
import {
  commandOf,
  finished,
  give,
  type Member,
  memberPhases,
  observed,
  ordered,
  replyWith,
  viewOf,
} from "../member-events.ts";

const SAME_LOG: PeerLog = { ends: [position("0/3000000")], applied: 0x3000000, isWhole: true, isStreaming: true };
const LOCAL: LocalReign = { epoch: 2, timeline: 6, fork: position("0/3000000"), isCompared: true };

function macOf(changes: Partial<Voucher>): string {
  return `0a1b${serializeVoucher({ ...buildVoucher(runningCluster().state.durable), ...changes })}`;
}

function patch(member: Member, changes: Partial<MemberDurable>): Member {
  member.state.durable = { ...member.state.durable, ...changes };
  return member;
}

function see(member: Member, report: ServerReport, hostOrder?: HostOrder): void {
  give(member, {
    kind: "observed",
    clocks: clocksAt(member.atMs),
    view: { ...viewOf(report), hostOrder },
    after: null,
  });
}

type Respond = (by: string, request: PromiseRequest) => PeerLog | undefined;

/** Lets time pass without a reply. The members for which `respond` returns a log promise. Returns all effects. */
function wait(member: Member, ms: number, respond: Respond = () => undefined): MemberEffect[] {
  const effects: MemberEffect[] = [];
  const endMs = member.atMs + ms;
  for (let done = 0; member.atMs < endMs;) {
    member.atMs += 500;
    const clocks = clocksAt(member.atMs);
    effects.push(...give(member, { kind: "tick", clocks }).effects);
    for (; done < effects.length; done += 1) {
      const effect = effects[done]!;
      if (effect.kind !== "ask-promises") continue;
      const { epoch, bindsMs, purpose } = effect.request;
      for (const by of effect.of) {
        const log = respond(by, effect.request);
        if (log)
          effects.push(
            ...give(member, { kind: "promised", clocks, sent: clocks, by, epoch, bindsMs, purpose, log }).effects,
          );
      }
    }
  }
  return effects;
}

const listTasks = (effects: MemberEffect[]) =>
  effects.flatMap((effect) => (effect.kind === "run" ? effect.task.kind : []));

/** The server of db1, the primary of epoch 4, has died and is fenced. db3 is a member that could not be elected. */
function crashed(): Member {
  const member = patch(memberPhases.open(), { members: ["db1", "db2", "db3"] });
  give(member, observed(member, STOPPED));
  give(member, finished(member, true));
  return member;
}

function restarted(): Member {
  const member = crashed();
  see(member, IN_RECOVERY);
  return member;
}

// Spec: ALONE-10
describe("while the coordinator is down, a stopped server", () => {
  test("is started by its agent after 10 s without a reply, and failed starts are retried after growing pauses", () => {
    const member = crashed();
    expect(listTasks(wait(member, 10_500))).toEqual([]);
    expect(listTasks(wait(member, 1_000))).toEqual(["start"]);
    const starts = Array.from({ length: 120 }, () => {
      if (member.state.phase.kind === "closed" && member.state.phase.running) give(member, finished(member, false));
      return listTasks(wait(member, 1_000));
    });
    expect(starts.flat()).toHaveLength(5);
  });

  test.each<[string, Partial<MemberDurable>, HostOrder?]>([
    ["its service was stopped", {}, "stop"],
    ["the coordinator has stopped it", { releaseCause: "commanded" }],
    ["an operator has shunned it", { mac: macOf({ aside: [{ member: "db1", as: "manually-shunned" }] }) }],
    ["the policy is MANUAL", { policy: "manual" }],
    ["the policy is MAINTENANCE", { policy: "maintenance" }],
  ])("stays stopped if %s, until its service is started", (_, changes, order) => {
    const member = patch(crashed(), changes);
    see(member, STOPPED, order);
    expect(listTasks(wait(member, 60_000))).toEqual([]);
    see(member, STOPPED, "start");
    expect(member.state.phase).toMatchObject({ running: { kind: "start" } });
  });
});

// Spec: ALONE-11, ALONE-12
describe("while the coordinator is down, a last primary whose server has restarted read-only", () => {
  test("becomes writable when all members have promised, and is fenced again if one of them stops promising", () => {
    const member = restarted();
    const purposes = new Set<unknown>();
    const effects = wait(member, 11_500, (_, { purpose }) => (purposes.add(purpose), SAME_LOG));
    expect([listTasks(effects), [...purposes]]).toEqual([["promote"], ["trial", "resume", undefined]]);
    expect(member.state.durable.localReigns).toMatchObject([{ epoch: 5, isCompared: true }]);
    give(member, observed(member, WRITABLE));
    give(member, finished(member, true));
    expect(listTasks(wait(member, 60_000, () => SAME_LOG))).toEqual([]);
    expect(listTasks(wait(member, 15_000, (by) => (by === "db2" ? SAME_LOG : undefined)))).toEqual(["fence"]);
  });

  test.each<[string, PeerLog | undefined]>([
    ["does not answer", undefined],
    ["has a stopped server", { ...SAME_LOG, isWhole: false }],
    ["has more log", { ...SAME_LOG, ends: [position("0/3000100")] }],
    ["had more log before", { ...SAME_LOG, ends: [position("0/3000000"), position("0/3000100")] }],
  ])("stays read-only, and only asks the other members for their log positions, while one of them %s", (_, log) => {
    const purposes = new Set<unknown>();
    const effects = wait(
      restarted(),
      60_000,
      (by, { purpose }) => (purposes.add(purpose), by === "db3" ? log : SAME_LOG),
    );
    expect([listTasks(effects), [...purposes]]).toEqual([[], ["trial"]]);
  });

  test("accepts writes again, although a replica has received part of a WAL record that the primary no longer has", () => {
    const log = { ...SAME_LOG, ends: [position("0/3002000")] };
    expect(listTasks(wait(restarted(), 12_000, () => log))).toEqual(["promote"]);
  });

  test("records another member's log position as its own furthest if that member has log that its server has lost", () => {
    const member = restarted();
    wait(member, 12_000, () => ({ ...SAME_LOG, ends: [position("0/3000100")] }));
    expect(member.state.durable.furthest).toEqual(position("0/3000100"));
  });

  test("stays read-only while the coordinator refuses it as a duplicate agent", () => {
    const member = restarted();
    for (let turn = 0; turn < 10; turn += 1) {
      give(member, { kind: "turned-away", clocks: clocksAt(member.atMs) });
      expect(listTasks(wait(member, 5_000, () => SAME_LOG))).toEqual([]);
    }
  });

  test("stays read-only if another member has more log, but does not count that log as lost if its own promotion never completed", () => {
    const member = patch(restarted(), { mac: macOf({ timeline: 2 }) });
    const { furthest } = member.state.durable;
    expect(listTasks(wait(member, 12_000, () => ({ ...SAME_LOG, ends: [position("0/3000100")] })))).toEqual([]);
    expect(member.state.durable.furthest).toEqual(furthest);
  });

  test.each<Partial<MemberDurable>>([
    { policy: "manual" },
    { members: ["db1"], electorate: { version: 1, members: ["db1"] } },
    { localReigns: Array.from({ length: 7 }, () => LOCAL) },
  ])("does not become writable again by itself if its agent's stored state has %j", (changes) => {
    expect(listTasks(wait(patch(restarted(), changes), 60_000, () => SAME_LOG))).toEqual([]);
  });
});

// Spec: ALONE-11, ALONE-15
describe("a member that the last primary asks for a promise, in order to resume without the coordinator,", () => {
  function askFor(member: Member, purpose: PromiseRequest["purpose"]) {
    const request = {
      holder: "db2",
      epoch: 4,
      continues: 3,
      bindsMs: 14_000,
      purpose,
      localReigns: [{ ...LOCAL, epoch: 4 }],
    };
    return give(member, { kind: "asked-to-promise", clocks: clocksAt(member.atMs), request }).effects[0];
  }

  function unanswered(): Member {
    const member = memberPhases["closed-idle"]();
    wait(member, 11_000);
    return member;
  }

  test("refuses while it can reach the coordinator", () => {
    expect(askFor(memberPhases["closed-idle"](), "resume")).toMatchObject({ refusal: "hears-coordinator" });
  });

  test.each<[Partial<MemberDurable>, string]>([
    [{ policy: "maintenance" }, "operator-decides"],
    [{ mac: macOf({ aside: [{ member: "db2", as: "manually-failed" }] }) }, "operator-decides"],
    [{ mac: macOf({ epoch: 4 }) }, "epoch-superseded"],
  ])("refuses if its stored state shows an operator's intervention or a later epoch: %j", (changes, refusal) => {
    expect(askFor(patch(unanswered(), changes), "resume")).toMatchObject({ refusal });
  });

  test("reports its log position but promises nothing if the request is marked as a trial run", () => {
    const member = unanswered();
    expect(askFor(member, "trial")).toMatchObject({ refusal: null, log: { isWhole: true } });
    expect(member.state.durable.promise).toBeNull();
  });

  test.each([
    [undefined, "closed"],
    [4, "opening"],
  ])(
    "promises, and then accepts its own promotion only if the coordinator knows the resumed epoch (known: %s, member's phase: %s)",
    (knownLocalEpoch, phase) => {
      const member = unanswered();
      askFor(member, "resume");
      member.atMs += 100;
      give(member, replyWith(member, { knownLocalEpoch }));
      give(member, ordered(member, commandOf(member, "promote", { epoch: 5 })));
      expect(member.state.phase.kind).toBe(phase);
    },
  );

  test("refuses its own promotion in an epoch that it has promised to another member", () => {
    const member = unanswered();
    const late = ordered(member, commandOf(member, "promote", { epoch: 4 }));
    askFor(member, "resume");
    patch(member, { promise: null });
    give(member, late);
    expect(member.state.live.results).toMatchObject([{ code: "promised" }]);
  });
});

// Spec: ALONE-13
describe("after an operator lets a synchronous primary write without its replica (`rex agent continue --without`),", () => {
  function continued(onLoss: "block" | "degrade"): Member {
    const member = patch(memberPhases.open(), { mac: macOf({ sync: { k: 1, onLoss } }) });
    give(member, replyWith(member, { sync: { version: 1, k: 1, members: ["db2"] } }));
    give(member, { kind: "told-to-continue", clocks: clocksAt(member.atMs), without: ["db2"] });
    return member;
  }
  const listSets = (effects: MemberEffect[]) =>
    effects.flatMap((effect) => (effect.kind === "run" && effect.task.kind === "sync" ? effect.task.set.k : []));
  const listProblems = ({ state, atMs }: Member) =>
    buildMemberPoll(state, { seq: 1, clocks: clocksAt(atMs), connector: null, peer: null }).server?.health.troubles;

  test("with `degrade`, commits stop waiting for the replica after two minutes, and wait for it again once it streams", () => {
    const member = continued("degrade");
    expect(listSets(wait(member, 119_000))).toEqual([]);
    expect(listSets(wait(member, 2_000))).toEqual([0]);
    expect(listSets(wait(member, 10_000, () => ({ ...SAME_LOG, isStreaming: false })))).toEqual([]);
    expect(listSets(wait(member, 10_000, () => SAME_LOG))).toEqual([1]);
    expect(listProblems(member)).toMatchObject([{ code: "commits-released", breaks: ["G2"] }]);
    give(member, replyWith(member, {}));
    expect(listProblems(member)).toEqual([]);
  });

  test("the agent's status shows how long commits will still wait, and does not list that replica's promise as missing", () => {
    const member = continued("degrade");
    const { epoch } = member.state.durable.lease!;
    wait(member, 30_000);
    member.state.live = { ...member.state.live, missing: { ...member.state.live.missing!, epoch, of: ["db2"] } };
    const status = buildAgentStatus(member.state, clocksAt(member.atMs), { hasServer: true, routedPrimary: null });
    expect(status).toMatchObject({ role: "primary", excused: ["db2"], missingPromises: [] });
    expect(status.commits?.releaseInMs).toBeCloseTo(90_000, -4);
  });

  test("the advice to force a failover from that primary, once it is long silent, warns that it may have commits that nobody else has", () => {
    const cluster = runningCluster();
    setDurable(cluster, { durability: "sync", syncPolicy: { k: 1, onLoss: "degrade" } });
    cluster.state.durable.identities["db1"]!.protocol = 7;
    for (let second = 0; second < 200; second += 1) {
      pass(cluster, 1_000);
      poll(cluster, "db2", { promises: [{ holder: "db1", epoch: 1, remainingMs: 60_000 }] });
    }
    expect(buildProblemList(cluster.state, [], NO_PROBLEM_CONTEXT).listed).toContainEqual(
      expect.objectContaining({ remedy: expect.stringContaining("db1 may have commits that no other member has") }),
    );
  });

  test("with `block`, commits keep waiting for the missing replica", () => {
    expect(listSets(wait(continued("block"), 300_000))).toEqual([]);
  });

  test.each([
    ["degrade", 0, true],
    ["degrade", 100_000, false],
    ["block", 100_000, true],
  ] as const)(
    "the coordinator stops counting commits as protected only under `degrade` after a long silence (%s, %i ms, protected: %s)",
    (onLoss, ms, expected) => {
      const cluster = expiredCluster();
      setDurable(cluster, { durability: "sync", syncPolicy: { k: 1, onLoss } });
      cluster.state.durable.identities["db1"]!.protocol = 7;
      const { live } = cluster.state;
      const later = { ...live, at: live.at + ms, wallMs: live.wallMs + ms };
      expect(isProtected({ ...cluster.state, live: later })).toBe(expected);
    },
  );
});

describe("the coordinator", () => {
  const followed = position("0/3000100", 6, [[1, "0/3000000"]]);
  const resumed = (reign: LocalReign) => ({
    ...openPatch(2),
    protocol: 7,
    released: 1,
    localReigns: [reign],
    server: { ...openPatch(2).server, position: followed },
  });

  // Spec: ALONE-12
  test.each([true, undefined] as const)(
    "records an epoch that the primary began on its own as lossless only if all members' logs were compared (compared: %s)",
    (isCompared) => {
      const cluster = runningCluster();
      poll(cluster, "db1", resumed({ ...LOCAL, isCompared }));
      expect(cluster.state.durable.reigns[1]?.isLossless).toBe(isCompared);
    },
  );

  // Spec: ALONE-15
  test("accepts a replica's report that the primary began a new epoch on its own, and then grants the primary a lease in that epoch", () => {
    const cluster = runningCluster();
    poll(cluster, "db2", {
      protocol: 7,
      witnessed: { holder: "db1", reigns: [LOCAL] },
      server: { position: followed },
    });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1", opened: true });
    expect(cluster.state.durable.members["db2"]?.reason.kind).toBe("none");
    pass(cluster, 2_000);
    expect(poll(cluster, "db1", resumed(LOCAL)).answer).toMatchObject({ reply: { lease: { epoch: 2 } } });
  });

  // Spec: ALONE-14
  test("logs once, with the original time, each action that an agent took while the coordinator was down", () => {
    const cluster = runningCluster();
    const wallMs = clocksAt(cluster.atMs).wallMs - 30_000;
    const journal = [{ id: 7, wallMs, event: { kind: "server-started" } } as const];
    const events = [1, 2].flatMap(() => poll(cluster, "db2", { protocol: 7, journal }).events);
    const [atWallMs, member] = [cluster.state.live.wallMs - 30_000, "db2"];
    expect(events.filter(({ kind }) => kind === "acted-alone")).toMatchObject([{ member, atWallMs }]);
  });

  // Spec: ALONE-11
  test.each([
    [0, true],
    [1, false],
  ])(
    "treats an unlisted member as electable only if it joined before the primary's last update (joined %i changes later, electable: %s)",
    (ahead, expected) => {
      const cluster = runningCluster();
      const { electorate, identities, version } = cluster.state.durable;
      setDurable(cluster, {
        policy: "manual",
        electorate: { ...electorate, members: electorate.members.filter((name) => name !== "db4") },
        identities: { ...identities, db4: { ...identities["db4"]!, joinedVersion: version + ahead } },
      });
      poll(cluster, "db1", { ...releasedPatch(1), protocol: 7, version });
      expect(isElectable(cluster.state, "db4")).toBe(expected);
    },
  );
});
