/** A coordinator and its standby. The same agents poll either of the two. */
import { describe, expect, test } from "vitest";
import { toStandbyCopy, mayCopy, describeStanding } from "#shared/core/cluster/coordinators/standby.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { listRisks } from "#shared/core/cluster/problems/risks.ts";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import {
  ask,
  type Cluster,
  MEMBERS,
  pass,
  passWithout,
  poll,
  position,
  ROUTER,
  runningCluster,
  send,
} from "../builders.ts";

const { takeoverMs, silentMs } = MEDIUM_SETTINGS;
const PAIR: StandbyPair = {
  id: 7,
  own: { url: "https://mon1", ca: null },
  other: { url: "https://mon2", ca: "CA" },
  isEnded: false,
};
const SETTING = { kind: "settings", change: { autoRebuild: true }, by: "admin" } as const;
const ELECTORS = ["db1", "db2", "db3"];

function paired(): Cluster {
  const first = runningCluster();
  send(first, { kind: "paired", pair: PAIR, other: null });
  for (const host of [...MEMBERS, ROUTER, ...MEMBERS, ROUTER]) poll(first, host);
  return first;
}

function standbyOf({ state, atMs, polls }: Cluster): Cluster {
  const live = newLiveState(1, atMs, 0.5);
  return { state: { ...state, durable: toStandbyCopy(state.durable, "there"), live }, atMs: atMs + takeoverMs, polls };
}

/** Enough polls to begin a takeover, to confirm it, and to report after it. */
function turnTo(standby: Cluster, hosts: readonly string[], unansweredMs = takeoverMs): void {
  for (let round = 0; round < 5; round += 1) for (const host of hosts) poll(standby, host, { unansweredMs });
}

const tell = (cluster: Cluster, other: Cluster, pair = PAIR) =>
  send(cluster, { kind: "paired", pair, other: describeStanding(other.state) });
const shown = ({ state }: Cluster) => {
  const { coordinator, policy } = buildStatus(state, "c");
  return `${policy}:${coordinator.standing ?? coordinator.state}`;
};
const codes = ({ state }: Cluster) => listProblems(state).map(({ code }) => code);

// Spec: STANDBY-2
describe("the standby coordinator", () => {
  test("takes over in AUTOMATIC when the primary and all electable members get no answer from the first coordinator", () => {
    const standby = standbyOf(paired());
    turnTo(standby, MEMBERS, takeoverMs - 1);
    expect(poll(standby, "db1").answer).toMatchObject({ refusal: { code: "coordinator-standby" } });
    turnTo(standby, MEMBERS);
    expect(shown(standby)).toBe("automatic:online");
    expect(codes(standby)).toEqual(["standby-missing"]);
  });

  test.each(["db1", "db4"])(
    "does not take over while %s has not polled it, unless an operator forces the takeover",
    (missing) => {
      const standby = standbyOf(paired());
      turnTo(
        standby,
        MEMBERS.filter((name) => name !== missing),
      );
      expect(listProblems(standby.state)).toMatchObject([{ code: "standby-waits", facts: { hosts: [missing] } }]);
      ask(standby, { kind: "coordinator-takeover", random: 0 }, { force: true });
      expect(shown(standby)).toBe("automatic:online");
    },
  );

  test("does not count polls from an earlier outage, or polls that it would refuse, towards a takeover", () => {
    const standby = standbyOf(paired());
    turnTo(standby, ["db4"]);
    pass(standby, 60_000);
    turnTo(standby, ELECTORS);
    poll(standby, "db4", { incarnation: "another" });
    expect(shown(standby)).toBe("automatic:standby");
  });

  // Spec: STANDBY-5
  test.each([
    ["an agent's restart", "automatic:online", () => {}],
    ["a shun", "manual:restored", (first: Cluster) => ask(first, { kind: "datasource-shun", member: "db3" })],
    ["a setting", "manual:restored", (first: Cluster) => send(first, SETTING)],
    [
      "MAINTENANCE",
      "maintenance:restored",
      (first: Cluster) => ask(first, { kind: "set-policy", policy: "maintenance" }),
    ],
  ])(
    "that last copied the state before %s takes over and then shows the policy and status %s",
    (_, expected, change) => {
      const first = paired();
      ask(first, { kind: "datasource-shun", member: "db4" });
      const standby = standbyOf(first);
      change(first);
      poll(first, "db2", { startCount: 2 });
      send(standby, { kind: "placed", place: "elsewhere", random: 0 });
      expect(shown(standby)).toBe("automatic:standby");
      turnTo(standby, MEMBERS);
      expect(shown(standby)).toBe(expected);
      expect(standby.state.durable.policyVersion).toBe(first.state.durable.policyVersion + 1);
      expect(standby.state.durable.members["db4"]?.reason.kind).toBe("manually-shunned");
    },
  );

  test("whose copy of the state lacks a change continues in MANUAL, even if an operator forced its takeover", () => {
    const first = paired();
    const standby = standbyOf(first);
    send(first, SETTING);
    poll(first, "db2");
    ask(standby, { kind: "coordinator-takeover", random: 0 }, { force: true });
    turnTo(standby, MEMBERS);
    expect(shown(standby)).toBe("manual:restored");
  });

  test("that took over without the latest change of a setting reports that its state was outdated, and what to check", () => {
    const first = paired();
    const standby = standbyOf(first);
    send(first, SETTING);
    poll(first, "db2");
    turnTo(standby, MEMBERS);
    expect(listProblems(standby.state).find(({ code }) => code === "coordinator-restored")).toMatchObject({
      detail: expect.stringContaining("copy of the state was outdated"),
      remedy: expect.stringContaining("`settings` and `token ls`"),
      commands: ["set policy automatic"],
    });
  });

  test("advises checking the network if members still give promises 30 s after its takeover, but not right after it", () => {
    const standby = standbyOf(paired());
    turnTo(standby, MEMBERS);
    const risk = () => {
      poll(standby, "db2", { promises: [{ holder: "db1", epoch: 1, remainingMs: 6_000 }] });
      return listRisks(standby.state).find(({ code }) => code === "promises-in-use");
    };
    expect(risk()).toMatchObject({ detail: expect.stringContaining("took over a moment ago"), remedy: "" });
    passWithout(standby, 30_000, []);
    expect(risk()?.remedy).toContain("check the network");
  });

  test("continues in MANUAL if an operator declares it restored", () => {
    const standby = standbyOf(paired());
    turnTo(standby, MEMBERS);
    ask(standby, { kind: "coordinator-restored" });
    turnTo(standby, MEMBERS);
    expect(shown(standby)).toBe("manual:restored");
  });

  // Spec: ONE-3
  test("takes over with the lease duration and log position that the primary reports, not those in its own copy of the state", () => {
    const standby = standbyOf(paired());
    const far = position("9/0");
    poll(standby, "db1", { leaseRemainingMs: 50_000, fenceMs: 9_000, server: { position: far } });
    for (const host of [...MEMBERS, ...MEMBERS, ...MEMBERS]) poll(standby, host, { unansweredMs: takeoverMs });
    expect(standby.state.lease).toMatchObject({ ttlMs: 50_000, fenceMs: 9_000, hasLeaseDoor: false, position: far });
  });
});

// Spec: STANDBY-3
describe("the originally active coordinator of a pair", () => {
  test("becomes the standby after a takeover, and is active again only after agents have long had no answer from the other one", () => {
    const first = paired();
    const second = standbyOf(first);
    turnTo(second, MEMBERS);
    pass(first, 60_000);
    tell(first, second);
    turnTo(first, MEMBERS);
    expect(shown(first)).toBe("automatic:standby");
    pass(first, takeoverMs);
    turnTo(first, MEMBERS);
    expect(describeStanding(first.state).number).toBeGreaterThan(describeStanding(second.state).number);
  });

  // Spec: ONE-1
  test("is inactive after a start on another machine, and takes over only when agents get no answer from the other coordinator", () => {
    const first = paired();
    for (const place of ["here", "another network card"]) send(first, { kind: "placed", place, random: 0 });
    expect(describeStanding(first.state)).toMatchObject({ role: "superseded", number: 0 });
    pass(first, takeoverMs);
    turnTo(first, MEMBERS);
    expect(shown(first)).toBe("automatic:online");
  });

  test("refuses polls from a connector-only host while no member polls, so that the standby can still take over in AUTOMATIC", () => {
    const first = paired();
    const second = standbyOf(first);
    expect(poll(first, ROUTER, { startCount: 2 }).answer.kind).toBe("reply");
    pass(first, MEDIUM_SETTINGS.ttlMs);
    expect(poll(first, ROUTER).answer.kind).toBe("refused");
    turnTo(second, [ROUTER, ...MEMBERS]);
    expect(shown(second)).toBe("automatic:online");
  });

  test("briefly refuses all polls if it comes back from an outage just when the standby is due to take over", () => {
    const first = paired();
    pass(first, takeoverMs);
    const answer = () => poll(first, "db2", { unansweredMs: takeoverMs }).answer.kind;
    expect([answer(), poll(first, ROUTER).answer.kind]).toEqual(["refused", "refused"]);
    pass(first, 5_000);
    expect([answer(), answer()]).toEqual(["reply", "reply"]);
  });

  // Spec: STANDBY-1
  test("cannot overwrite the standby's state after a takeover, and accepts a copy of that state only once it has stepped down", () => {
    const first = paired();
    const [second, old] = [standbyOf(first), first.state.durable];
    expect(mayCopy(second.state.durable, old)).toBe(true);
    turnTo(second, MEMBERS);
    expect([mayCopy(second.state.durable, old), mayCopy(old, second.state.durable)]).toEqual([false, false]);
    tell(first, second);
    expect([mayCopy(first.state.durable, old), mayCopy(first.state.durable, second.state.durable)]).toEqual([
      false,
      true,
    ]);
  });

  // Spec: ONE-5
  test.each([
    ["nothing", "automatic:online"],
    ["a shun", "manual:restored"],
  ])(
    "puts the standby that replaced it in MANUAL only if it still sends a member a new decision (decision: %s, standby shows: %s)",
    (what, expected) => {
      const first = paired();
      passWithout(first, silentMs + 3_000, ["db4"]);
      const second = standbyOf(first);
      turnTo(second, ELECTORS);
      if (what === "a shun") ask(first, { kind: "datasource-shun", member: "db3" });
      for (let startCount = 2; startCount < 20; startCount += 1) poll(first, "db4", { startCount });
      turnTo(second, MEMBERS);
      expect(shown(second)).toBe(expected);
      expect(second.polls["db4"]?.mac).toContain(String(describeStanding(second.state).number));
    },
  );

  test("lists the problem `standby-missing` while the standby lacks the current state, and logs once that it went missing", () => {
    const first = paired();
    const standby = standbyOf(first);
    expect(codes(first)).toEqual(["standby-missing"]);
    expect(tell(first, standby).events).toMatchObject([{ kind: "standby-changed", to: "current" }]);
    expect(codes(first)).toEqual([]);
    poll(first, "db2", { startCount: 2 });
    const steps = [1, 2, 3, 4].flatMap(() => passWithout(first, 4_000, []).concat(tell(first, standby)));
    const news = steps.flatMap(({ events }) => events.filter(({ kind }) => kind === "standby-changed"));
    expect([news, codes(first)]).toMatchObject([[{ to: "missing" }], ["standby-missing"]]);
  });

  test("is not replaced by a removed standby, even if a delayed message tells that standby that it is still part of the pair", () => {
    const first = paired();
    const standby = standbyOf(first);
    tell(standby, first, mirrorPair({ ...PAIR, id: 8, isEnded: true }));
    tell(standby, first, mirrorPair(PAIR));
    turnTo(standby, MEMBERS);
    expect(shown(standby)).toBe("automatic:superseded");
  });
});

// Spec: STANDBY-4
test("an agent is sent the addresses of both coordinators until it confirms them, and one that has not is listed as a problem", () => {
  const first = paired();
  const told = (patch: Parameters<typeof poll>[2]) => {
    const { answer } = poll(first, "db2", patch);
    return answer.kind === "reply" ? answer.reply.coordinators : answer;
  };
  expect(told({ coordinatorsId: 6 })).toEqual({ id: 7, addresses: [PAIR.own, PAIR.other] });
  expect(told({})).toBeUndefined();
  expect(told({ coordinatorsId: undefined })).toMatchObject({ id: 7 });
  tell(first, standbyOf(first));
  expect(listProblems(first.state)).toMatchObject([{ code: "standby-unknown", facts: { hosts: ["db2"] } }]);
});
