/**
 * A switch that fails, at each of its steps and in each of the ways in which it can: what is undone, who reigns then, and
 * what the operator is told.
 */
import { describe, expect, test } from "vitest";
import type { SwitchFailure } from "#shared/core/cluster/state/events.ts";
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import { type Command, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { parseLsn, type Position } from "#shared/domain/position.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  answeredPatch,
  ask,
  begunPatch,
  pass,
  poll,
  position,
  ROUTER,
  send,
  STOPPED,
  streamingPatch,
  WAIT_MS,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { phases } from "../tables/cluster-events.ts";
import { endOf, givenTo, listen, reasonsOf, refusalOf, routeOf, type Told } from "../listening.ts";
import {
  failing,
  further,
  killServer,
  live,
  liveUntil,
  restartCoordinator,
  say,
  serverOf,
  type Fault,
} from "../living.ts";
import { switchRows, type SwitchRow } from "../tables/plan-events.ts";

const { catchUpMs, drainMs, flushMs } = MEDIUM_SETTINGS;

/** The steps before the old primary is stopped: all of them are undone by lifting the session block. */
const BEFORE_THE_STOP = [
  "switch-preparing",
  "switch-holding",
  "switch-settling",
  "switch-draining",
  "switch-flushing",
] as const satisfies SwitchRow[];

const STEPS = [
  ...BEFORE_THE_STOP,
  "switch-stopping",
  "switch-stopping, handing over",
  "switch-stopping, promoting",
  "switch-returning",
] as const satisfies SwitchRow[];

/** Who reigns, and whether anything of an operation is left. */
function standing({ state: { durable } }: Cluster) {
  const { phase, plan, operation } = durable;
  const reigns = phase.kind === "reigning" && phase.opened ? phase.primary : phase.kind;
  return { reigns, isBusy: plan !== null || operation !== null };
}

function stateOf({ state: { durable } }: Cluster, name: string) {
  const record = durable.members[name];
  return record && `${record.role} ${record.state}`;
}

/** What is left of a switch that did not come to its end. */
function leftOf(cluster: Cluster, told: Told, before: DurableState) {
  const { epoch, policy, policyVersion } = cluster.state.durable;
  const { hold, target } = routeOf(cluster, "read-write");
  return {
    ...standing(cluster),
    ended: endOf(told, "switch"),
    told: reasonsOf(told, "switch-rolled-back").map(({ code }) => code),
    isSameReign: epoch === before.epoch,
    isSamePolicy: policy === before.policy && policyVersion === before.policyVersion,
    wasFenced: givenTo(told, "db2").includes("fence"),
    door: serverOf(cluster, "db2").door,
    route: { hold, target: target?.member },
    db2: stateOf(cluster, "db2"),
  };
}

/** db2 continues in its reign as though nothing had been; the operator is told why. */
function nothingBut(code: SwitchFailure): ReturnType<typeof leftOf> {
  return {
    reigns: "db2",
    isBusy: false,
    ended: code,
    told: [code],
    isSameReign: true,
    isSamePolicy: true,
    wasFenced: false,
    door: "open",
    route: { hold: false, target: "db2" },
    db2: "primary online",
  };
}

interface Failure {
  title: string;
  from: SwitchRow;
  code: SwitchFailure;
  /** What is brought about at once. */
  first?: (cluster: Cluster) => void;
  fault?: Fault;
  /** How long it takes until the switch is given up. */
  afterMs: number;
}

/** A host that takes a command up and never ends it. */
function never(kind: Command["kind"]): Fault {
  return { obey: (_, command) => (command.kind === kind ? accepted(command) : undefined) };
}

function accepted({ id, op }: Command): PollPatch {
  return { results: [{ id, op, outcome: "accepted", code: "", value: "", detail: "" }] };
}

function fails(kind: Command["kind"]): Fault {
  return { obey: (_, command) => (command.kind === kind ? failing(command) : undefined) };
}

/** The target receives nothing any more, though its stream seems to stand; yields what ends that. */
function stall(
  cluster: Cluster,
  frozen: object = { position: position("0/1000000", 1), applied: 0x1000000 },
): () => void {
  const { stepWith } = cluster;
  if (!stepWith) throw new Error("a stall is seen by whoever listens");
  cluster.stepWith = (state, event) => {
    const isTarget = event.kind === "poll" && event.poll.host === "db3" && event.poll.server !== null;
    if (!isTarget) return stepWith(state, event);
    const server = { ...event.poll.server, ...frozen, isWhole: false };
    return stepWith(state, { ...event, poll: { ...event.poll, server } } as never);
  };
  return () => {
    cluster.stepWith = stepWith;
  };
}

const failures: Failure[] = [
  {
    title: "prepare fails",
    from: "switch-preparing",
    code: "prepare-failed",
    fault: fails("prepare"),
    afterMs: 0,
  },
  {
    title: "prepare takes too long",
    from: "switch-preparing",
    code: "catch-up-timed-out",
    fault: never("prepare"),
    afterMs: catchUpMs,
  },
  {
    title: "the target does not catch up",
    from: "switch-preparing",
    code: "catch-up-timed-out",
    first: stall,
    afterMs: catchUpMs,
  },
  {
    title: "a connector does not hold its clients",
    from: "switch-holding",
    code: "hold-timed-out",
    fault: { neverHolds: true },
    afterMs: 4_500,
  },
  { title: "the drain fails", from: "switch-draining", code: "drain-failed", fault: fails("shut"), afterMs: 0 },
  {
    title: "the drain takes too long",
    from: "switch-draining",
    code: "drain-failed",
    fault: never("shut"),
    afterMs: drainMs + flushMs,
  },
  {
    title: "the target does not receive the rest of the log",
    from: "switch-flushing",
    code: "flush-timed-out",
    first: stall,
    afterMs: flushMs,
  },
];

describe("a switch is rolled back when", () => {
  // Spec: SWITCH-1
  test.each(failures)("$title ($code)", ({ from, code, first, fault = {}, afterMs }) => {
    const cluster = switchRows[from]();
    const before = cluster.state.durable;
    const told = listen(cluster);
    first?.(cluster);
    live(cluster, Math.max(0, afterMs - 500), fault);
    expect(cluster.state.durable.plan?.step.kind ?? "ended").toBe(from.replace("switch-", ""));
    live(cluster, 1_000, fault);
    expect(leftOf(cluster, told, before)).toEqual(nothingBut(code));
  });

  // Spec: SWITCH-1
  describe.each(BEFORE_THE_STOP)("in the step %s", (from) => {
    test.each([
      ["the target follows another server", (cluster) => say(cluster, "db3", streamingPatch("db4"))],
      ["the target's server dies", (cluster) => killServer(cluster, "db3")],
    ] as [string, (cluster: Cluster) => void][])("%s", (_, happens) => {
      const cluster = switchRows[from]();
      const before = cluster.state.durable;
      const told = listen(cluster);
      happens(cluster);
      poll(cluster, "db3");
      live(cluster, 500);
      expect(leftOf(cluster, told, before)).toEqual(nothingBut("target-lost"));
    });

    test.each([
      [1_000, { state: "ended", upstream: "db2" }, "succeeded"],
      [2_000, { state: "ended", upstream: "db2" }, "target-lost"],
      [1_000, { state: "none" }, "succeeded"],
      [2_000, { state: "none" }, "target-lost"],
    ] as const)(
      "the target's stream is down for too long (down for %i ms as %j, the switch must end with: %s)",
      (ms, receiver, end) => {
        const cluster = switchRows[from]();
        const told = listen(cluster);
        const endGap = stall(cluster, { receiver });
        poll(cluster, "db3");
        live(cluster, ms);
        endGap();
        liveUntil(cluster, () => !standing(cluster).isBusy);
        expect(endOf(told, "switch")).toBe(end);
      },
    );

    test("the target's agent is silent", () => {
      const cluster = switchRows[from]();
      const before = cluster.state.durable;
      const told = listen(cluster);
      // Nothing else may move the switch on to where the target is needed no more.
      const isSlow = ({ kind }: Command) => kind === "prepare" || kind === "shut";
      const slow: Fault = { obey: (_, command) => (isSlow(command) ? accepted(command) : undefined) };
      live(cluster, 4_000, { ...slow, neverHolds: true, silent: ["db3"] });
      expect(leftOf(cluster, told, before)).toEqual(nothingBut("target-lost"));
    });

    test("the whole switch times out", () => {
      const cluster = switchRows[from]();
      const { durable } = cluster.state;
      const settings = { ...durable.settings, switchMs: 1_000 };
      const before = { ...durable, settings };
      cluster.state = { ...cluster.state, durable: before };
      const told = listen(cluster);
      pass(cluster, 1_000);
      send(cluster, { kind: "tick" });
      live(cluster, 500);
      expect(leftOf(cluster, told, before)).toEqual(nothingBut("switch-timed-out"));
    });
  });
});

// Spec: SWITCH-9
describe("the rollback of a failed switch", () => {
  const servingOf = (told: Told) => reasonsOf(told, "switch-undone").map(({ serving }) => serving);
  const loseTarget = (cluster: Cluster) => poll(cluster, "db3", streamingPatch("db4"));

  test("holds clients until the primary has carried out a pending command to block sessions and has then lifted that block", () => {
    const cluster = switchRows["switch-draining"]();
    const told = listen(cluster);
    poll(cluster, "db2");
    const shut = cluster.state.durable.commands["db2"] as Command;
    expect(shut.kind).toBe("shut");
    loseTarget(cluster);
    expect(standing(cluster).isBusy).toBe(true);
    expect(routeOf(cluster, "read-write").hold).toBe(true);

    say(cluster, "db2", { ...accepted(shut), server: { door: "shut" } });
    live(cluster, 1_000, never("reopen"));
    expect(standing(cluster).isBusy).toBe(true);
    poll(cluster, "db2", { ...answeredPatch(cluster, "db2"), server: { door: "open" } });
    expect(givenTo(told, "db2").at(-1)).toBe("reopen");
    expect(standing(cluster).isBusy).toBe(false);
    expect(servingOf(told)).toEqual(["db2"]);
  });

  test("unblocks the primary's sessions even if no poll has reported that they are blocked", () => {
    const cluster = switchRows["switch-draining"]();
    poll(cluster, "db2");
    const told = listen(cluster);
    loseTarget(cluster);
    live(cluster, 500);
    expect(givenTo(told, "db2")).toEqual(["reopen"]);
    expect(servingOf(told)).toEqual(["db2"]);
  });

  test("holds no clients if no session was blocked", () => {
    const cluster = switchRows["switch-preparing"]();
    loseTarget(cluster);
    expect(standing(cluster).isBusy).toBe(true);
    expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db2" } });
  });

  test("does not claim that the primary still serves clients if the switch failed because the primary's host died", () => {
    const cluster = switchRows["switch-preparing"]();
    const told = listen(cluster);
    loseTarget(cluster);
    liveUntil(cluster, () => endOf(told, "switch") === "primary-lost", { silent: ["db2"] });
    expect(servingOf(told)).toEqual([null]);
  });

  test.each([
    ["does not answer", { report: { state: "unresponsive" } }],
    ["waits for the lost target alone", { sync: { version: 1, k: 1, members: ["db3"] } }],
    ["is being stopped", { health: { ...UNKNOWN_HEALTH, troubles: [{ code: "server-stopping", detail: "" }] } }],
  ] as [string, NonNullable<PollPatch["server"]>][])("does not report the primary as serving if it %s", (_, server) => {
    const cluster = switchRows["switch-preparing"]();
    const told = listen(cluster);
    loseTarget(cluster);
    say(cluster, "db2", { server });
    live(cluster, 500);
    expect(servingOf(told)).toEqual([null]);
  });

  test("does not report a serving primary if every promotion fails", () => {
    const cluster = switchRows["switch-flushing"]();
    const told = listen(cluster);
    const obey: Fault["obey"] = (_, command) => {
      if (command.kind !== "promote") return undefined;
      const { epoch } = command;
      return { ...failing(command), attempted: epoch, released: epoch, releaseCause: "promotion-failed" };
    };
    liveUntil(cluster, () => servingOf(told).length > 0, { obey });
    expect(servingOf(told)).toEqual([null]);
  });

  // Spec: SWITCH-2
  test("leaves no outdated connector report that the next switch could mistake for proof that clients are held", () => {
    const cluster = switchRows["switch-draining"]();
    ask(cluster, { kind: "cancel" });
    liveUntil(cluster, () => !standing(cluster).isBusy, { silent: [ROUTER] });
    const connector = { pid: 7, state: "on-hold" as const, created: 0, active: 0, targets: [] };
    // The reply to this poll ends the hold.
    poll(cluster, ROUTER, { connector });
    ask(cluster, { kind: "switch", to: "db3" });
    live(cluster, 500, { silent: [ROUTER] });
    expect(cluster.state.durable.plan?.step.kind).toBe("holding");
  });
});

// Spec: POLICY-6
describe("a policy that is set during a switch", () => {
  test.each(STEPS)("stays in effect after the switch has succeeded (set in the step %s)", (from) => {
    const cluster = switchRows[from]();
    const told = listen(cluster);
    expect(refusalOf(ask(cluster, { kind: "set-policy", policy: "manual" }))).toBe("accepted");
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(cluster.state.durable.policy).toBe("manual");
  });

  test("stays in effect after a rollback", () => {
    const cluster = switchRows["switch-draining"]();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    const before = cluster.state.durable;
    const told = listen(cluster);
    live(cluster, 500, fails("shut"));
    expect(leftOf(cluster, told, before)).toEqual(nothingBut("drain-failed"));
  });
});

// Spec: SWITCH-8
describe("a coordinator that restarts during a switch", () => {
  test.each(STEPS)("completes the switch from the step %s", (from) => {
    const cluster = switchRows[from]();
    const told = listen(cluster);
    restartCoordinator(cluster);
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(standing(cluster)).toEqual({ reigns: "db3", isBusy: false });
    expect([stateOf(cluster, "db2"), stateOf(cluster, "db3")]).toEqual(["replica online", "primary online"]);
    expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db3" } });
  });

  test.each(["switch-undoing", "switch-undoing, by a new epoch"] as const)(
    "completes the rollback from the step %s",
    (from) => {
      const cluster = switchRows[from]();
      const { plan } = cluster.state.durable;
      const told = listen(cluster);
      restartCoordinator(cluster);
      liveUntil(cluster, () => !standing(cluster).isBusy);
      expect(plan).toMatchObject({ step: { kind: "undoing", code: endOf(told, "switch") } });
      expect(standing(cluster).reigns).toBe("db2");
      expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db2" } });
    },
  );
});

describe("a primary whose server dies during its own switch", () => {
  // Spec: SWITCH-6
  test.each(BEFORE_THE_STOP)("is replaced by a normal failover (step %s)", (from) => {
    const cluster = switchRows[from]();
    const told = listen(cluster);
    killServer(cluster, "db2");
    liveUntil(cluster, () => standing(cluster).reigns !== "reigning" && !standing(cluster).isBusy);
    expect(endOf(told, "switch")).toBe("primary-lost");
    expect(endOf(told, "failover")).toBe("succeeded");
    expect(standing(cluster).reigns).toMatch(/db[34]/);
    expect(cluster.state.durable.members["db2"]).toMatchObject({
      state: "shunned",
      reason: { kind: "failed-over-to", to: standing(cluster).reigns },
    });
    expect(routeOf(cluster, "read-write").hold).toBe(false);
  });
});

// Spec: SWITCH-6
describe("a switch whose primary has been stopped", () => {
  /** Runs on from the stop under a fault until nothing of the operation is left. */
  function undone(from: SwitchRow, fault: Fault = {}, first: (cluster: Cluster) => void = () => {}) {
    const cluster = switchRows[from]();
    const told = listen(cluster);
    first(cluster);
    liveUntil(cluster, () => !standing(cluster).isBusy, fault);
    return { cluster, told };
  }

  /** Who reigns after it, and how everybody stands a little later. */
  function restored({ cluster, told }: ReturnType<typeof undone>) {
    const { reigns, isBusy } = standing(cluster);
    const { hold } = routeOf(cluster, "read-write");
    live(cluster, 12_000);
    return {
      reigns,
      isBusy,
      hold,
      ended: endOf(told, "switch"),
      isNewReign: cluster.state.durable.epoch > 2,
      rollBacks: reasonsOf(told, "switch-rolled-back").length,
      states: ["db2", "db3", "db4"].map((name) => stateOf(cluster, name)),
      sources: ["db3", "db4"].map((name) => serverOf(cluster, name).receiver),
    };
  }

  /** The prior primary reigns again, in an epoch of its own, and everybody follows it. */
  function withPriorPrimary(code: SwitchFailure): ReturnType<typeof restored> {
    const source = { state: "streaming", upstream: "db2" } as const;
    return {
      reigns: "db2",
      isBusy: false,
      hold: false,
      ended: code,
      isNewReign: true,
      rollBacks: 1,
      states: ["primary online", "replica online", "replica online"],
      sources: [source, source],
    };
  }

  test("reopens the old primary if its shutdown was not clean", () => {
    const unclean: Fault = {
      obey: (host, command) =>
        command.kind === "fence" && host === "db2"
          ? {
              released: 2,
              releaseCause: "commanded",
              leaseRemainingMs: null,
              server: { phase: "closed", report: STOPPED, door: "open" },
            }
          : undefined,
    };
    expect(restored(undone("switch-stopping", unclean))).toEqual(withPriorPrimary("stop-not-clean"));
  });

  /** The server was stopped in good order, and its agent still reads MariaDB's log to find that out. */
  const unread: Fault = {
    obey: (host, command) =>
      command.kind === "fence" && host === "db2"
        ? {
            released: 2,
            releaseCause: "commanded",
            leaseRemainingMs: null,
            server: { phase: "closed", engine: "mariadb", report: STOPPED, isWhole: false, door: "open" },
          }
        : undefined,
  };

  test.each([
    ["its agent", {}],
    ["an agent that has just started", { position: null }],
  ])("waits while %s is still reading the end of the log", (_, known) => {
    const cluster = switchRows["switch-stopping"]();
    const told = listen(cluster);
    const { position: end } = serverOf(cluster, "db2");
    liveUntil(cluster, () => cluster.state.durable.phase.kind === "collecting", unread);
    say(cluster, "db2", { server: known });
    say(cluster, "db3", { server: { position: end && { ...end, lsn: further(end.lsn, 0x80) } } });
    live(cluster, 2_000, unread);
    expect(cluster.state.durable.phase.kind).toBe("collecting");
    say(cluster, "db2", { server: { position: end, isWhole: true, shutdownLsn: end && end.lsn } });
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect([endOf(told, "switch"), standing(cluster).reigns]).toEqual(["succeeded", "db3"]);
  });

  test("has the target fetch the rest of the log if its stream ended too early", () => {
    const cluster = switchRows["switch-stopping"]();
    const told = listen(cluster);
    const { position: had } = serverOf(cluster, "db3");
    const endStall = stall(cluster, { engine: "mysql", position: had });
    liveUntil(cluster, () => cluster.state.durable.phase.kind === "collecting");
    const { position: end, shutdownLsn } = serverOf(cluster, "db2");
    const tail = end && { timeline: end.timeline, lsn: further(shutdownLsn ?? end.lsn, 0x80) };
    say(cluster, "db2", { peer: { host: "db2.example", port: 7_432 }, server: { tail } });
    liveUntil(cluster, () => cluster.state.durable.commands["db3"]?.kind === "fetch-tail");
    endStall();
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect([endOf(told, "switch"), standing(cluster).reigns]).toEqual(["succeeded", "db3"]);
  });

  test("reopens the old primary if its log cannot be read", () => {
    const unsure = undone("switch-stopping", unread);
    expect(restored(unsure)).toEqual(withPriorPrimary("stop-not-clean"));
    expect(inherited(unsure)).toBeUndefined();
  });

  // Spec: KEEP-4
  function inherited({ cluster }: ReturnType<typeof undone>) {
    return routeOf(cluster, "read-write").inherits;
  }

  test("waits for a slow target to report the end of the log", () => {
    const cluster = switchRows["switch-stopping"]();
    const told = listen(cluster);
    const endStall = stall(cluster);
    liveUntil(cluster, () => cluster.state.durable.phase.kind === "collecting");
    live(cluster, 2_000);
    endStall();
    const { position: end } = serverOf(cluster, "db2");
    say(cluster, "db3", { server: { position: end && { ...end, lsn: further(end.lsn, 0x80) } } });
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect([endOf(told, "switch"), standing(cluster).reigns]).toEqual(["succeeded", "db3"]);
  });

  test("reopens the old primary if the target lacks the shutdown checkpoint", () => {
    let endStall = () => {};
    const lacking = undone("switch-stopping", {}, (cluster) => {
      endStall = stall(cluster);
    });
    endStall();
    expect(restored(lacking)).toEqual(withPriorPrimary("target-incomplete"));
    expect(inherited(lacking)).toBe(2);
  });

  test("reopens the old primary if the target cannot be promoted", () => {
    const refusing: Fault = {
      obey: (host, command): PollPatch | undefined =>
        command.kind === "promote" && host === "db3"
          ? { ...failing(command), released: command.epoch, releaseCause: "promotion-failed" }
          : undefined,
    };
    const refused = undone("switch-stopping", refusing);
    expect(restored(refused)).toEqual(withPriorPrimary("target-lost"));
    expect(inherited(refused)).toBe(2);
  });

  // Spec: OPEN-11
  test("reopens the old primary if a host crash has cost the target received log", () => {
    const short = {
      ...begunPatch(2),
      server: { position: position("0/3000008", 2, [[1, "0/3000000"]]), isWhole: true },
    };
    const crashed = undone("switch-stopping, promoting", {}, (cluster) => void poll(cluster, "db3", short));
    expect(restored(crashed)).toMatchObject({ reigns: "db2", isBusy: false, ended: "target-lost" });
  });

  test("reopens the old primary if the target goes silent, once the target's lease has expired", () => {
    const cluster = switchRows["switch-stopping, promoting"]();
    const told = listen(cluster);
    live(cluster, WAIT_MS - 1_000, { silent: ["db3"] });
    expect(standing(cluster).isBusy).toBe(true);
    liveUntil(cluster, () => !standing(cluster).isBusy, { silent: ["db3"] });
    expect(endOf(told, "switch")).toBe("target-lost");
    expect(standing(cluster).reigns).toBe("db2");
    expect(reasonsOf(told, "reign-ended")).toMatchObject([{ member: "db3", proof: "expired" }]);
  });

  test("fails over to a remaining replica if the old primary's host is lost", () => {
    const cluster = switchRows["switch-stopping, handing over"]();
    const told = listen(cluster);
    say(cluster, "db3", { server: { receiver: { state: "ended", upstream: "db2" }, position: position("0/3000000") } });
    liveUntil(cluster, () => !standing(cluster).isBusy, { silent: ["db2"] });
    expect(endOf(told, "switch")).not.toBe("succeeded");
    expect(standing(cluster).reigns).toMatch(/db[34]/);
  });

  test("promotes the target within a second if nothing goes wrong, and does not count against the limit on failovers", () => {
    const cluster = switchRows["switch-preparing"]();
    const spent = cluster.state.durable.failoversWallMs;
    const told = listen(cluster);
    const begunMs = cluster.atMs;
    liveUntil(cluster, () => standing(cluster).reigns === "db3");
    expect(cluster.atMs - begunMs).toBeLessThan(1_000);
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(givenTo(told, "db2")).toEqual(["prepare", "shut", "fence", "start", "follow"]);
    expect(cluster.state.durable.failoversWallMs).toEqual(spent);
  });
});

describe("in a switch, a primary whose target has confirmed receiving all of its log", () => {
  const obey =
    (value: string) =>
    (_: string, { kind, id, op }: Command): PollPatch | undefined =>
      kind === "shut"
        ? { results: [{ id, op, outcome: "done", code: "", value, detail: "" }], server: { door: "shut" } }
        : undefined;

  test.each([
    ["is stopped at once if its agent passes that confirmation on to the coordinator", "2 heir-has-all", "stopping"],
    [
      "is not stopped before the target reports its position, if the primary's agent does not pass that confirmation on",
      "2",
      "flushing",
    ],
    [
      "is not stopped before the target reports its position, if the primary's agent passes on an unknown value instead",
      "2 heir-has-most",
      "flushing",
    ],
  ])("%s", (_, value, expected) => {
    const cluster = switchRows["switch-draining"]();
    const told = listen(cluster);
    const { lsn, timeline } = serverOf(cluster, "db2").position as Position;
    const last = Number(parseLsn(lsn)) - 8;
    const goOn = stall(cluster, {
      position: position(`0/${last.toString(16).toUpperCase()}`, timeline),
      applied: last,
    });
    const fault = { obey: obey(value) };
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind !== "draining", fault);
    expect(cluster.state.durable.plan?.step.kind).toBe(expected);
    expect(givenTo(told, "db2").includes("fence")).toBe(expected === "stopping");
    expect(reasonsOf(told, "sessions-purged")).toMatchObject([{ count: 2 }]);
    goOn();
    liveUntil(cluster, () => !standing(cluster).isBusy, fault);
    expect(endOf(told, "switch")).toBe("succeeded");
  });

  test("is not stopped while the target is still far behind in applying that log", () => {
    const cluster = switchRows["switch-draining"]();
    listen(cluster);
    stall(cluster);
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind !== "draining", { obey: obey("2 heir-has-all") });
    expect(cluster.state.durable.plan?.step.kind).toBe("flushing");
  });
});

describe("an old primary that does not return after a switch", () => {
  test("does not fail the switch, is reported, and is recovered later", () => {
    const cluster = switchRows["switch-returning"]();
    const told = listen(cluster);
    live(cluster, 29_000, { silent: ["db2"] });
    expect(standing(cluster).isBusy).toBe(true);
    live(cluster, 2_000, { silent: ["db2"] });
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(reasonsOf(told, "prior-primary-not-back")).toMatchObject([{ member: "db2" }]);
    live(cluster, 15_000);
    expect(stateOf(cluster, "db2")).toBe("replica online");
  });
});

describe("a forced failover", () => {
  test("aborts a switch that is stopping a silent primary, and a replica takes over", () => {
    const cluster = switchRows["switch-stopping"]();
    const told = listen(cluster);
    const silent = { silent: ["db2"] };
    live(cluster, 1_000, silent);
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }, { force: true }))).toBe("primary-is-live");
    live(cluster, 5_000, silent);
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }, { force: true }))).toBe("accepted");
    expect(cluster.state.durable.plan).toBeNull();
    expect(endOf(told, "switch")).toBe("primary-lost");
    liveUntil(cluster, () => !standing(cluster).isBusy, silent);
    expect(endOf(told, "failover")).toBe("succeeded");
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ proof: "asserted" });
  });
});

describe("a switch in MAINTENANCE", () => {
  /** db2's reign is endless, and the dataservice knows it. */
  function inMaintenance(from: SwitchRow): Cluster {
    const cluster = switchRows[from]();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    return cluster;
  }

  test("fails and stops holding clients if the primary's agent goes silent, once the primary's block on sessions has expired", () => {
    const cluster = inMaintenance("switch-flushing");
    const told = listen(cluster);
    const lost = { silent: ["db2"] };
    say(cluster, "db3", { server: { applied: 0, receiver: { state: "streaming", upstream: "db2" } } });
    stall(cluster);
    live(cluster, flushMs + drainMs + 2 * flushMs - 500, lost);
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "undoing" } });
    live(cluster, 1_000, lost);
    expect(endOf(told, "switch")).toBe("flush-timed-out");
    expect(routeOf(cluster, "read-write").hold).toBe(false);
  });

  test("succeeds as under any other policy", () => {
    const cluster = inMaintenance("switch-preparing");
    const told = listen(cluster);
    liveUntil(cluster, () => !standing(cluster).isBusy);
    expect(endOf(told, "switch")).toBe("succeeded");
    expect(standing(cluster).reigns).toBe("db3");
  });
});

describe("while a switch is under way", () => {
  test.each(STEPS)(
    "connectors hold new connections in every step but the first (preparing) and the last (returning): %s",
    (from) => {
      const cluster = switchRows[from]();
      const mustWait = !["switch-preparing", "switch-returning"].includes(from);
      expect(routeOf(cluster, "read-write").hold).toBe(mustWait);
    },
  );

  test("other operations are refused", () => {
    const cluster = switchRows["switch-draining"]();
    const before = cluster.state;
    for (const command of [
      { kind: "switch", to: null },
      { kind: "failover", to: null },
      { kind: "recover" },
      { kind: "datasource-shun", member: "db4" },
      { kind: "datasource-recover", member: "db1" },
    ] as const) {
      expect(refusalOf(ask(cluster, command))).toBe("operation-under-way");
      expect(cluster.state).toBe(before);
    }
  });

  test("a silent connector-only host does not delay the switch", () => {
    const cluster = switchRows["switch-holding"]();
    liveUntil(cluster, () => standing(cluster).reigns === "db3", { silent: [ROUTER] });
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "returning" } });
  });
});

describe("a switch without a named target", () => {
  test("goes to the replica that has applied the most", () => {
    const cluster = phases["reigning-opened"]();
    poll(cluster, "db3", { server: { applied: 0x2000000 } });
    poll(cluster, "db4", { server: { applied: 0x3000000 } });
    expect(refusalOf(ask(cluster, { kind: "switch", to: null }))).toBe("accepted");
    expect(cluster.state.durable.plan).toMatchObject({ target: "db4" });
  });
});

test("a switch completes if the coordinator restarts after the old primary was stopped, and is not rolled back as primary-lost", () => {
  const cluster = switchRows["switch-stopping, handing over"]();
  const told = listen(cluster);
  restartCoordinator(cluster);
  send(cluster, { kind: "tick" });
  // Shortest form: nobody has been heard yet, and it says primary-lost already.
  expect(reasonsOf(told, "switch-rolled-back")).toEqual([]);
  liveUntil(cluster, () => cluster.state.durable.plan === null);
  expect(endOf(told, "switch")).toBe("succeeded");
});

const refusing: Fault = {
  obey: (host, command) =>
    command.kind === "promote" && host === "db3"
      ? { ...failing(command), released: command.epoch, releaseCause: "promotion-failed" }
      : undefined,
};
const unclean: Fault = {
  obey: (host, command) =>
    command.kind === "fence" && host === "db2"
      ? {
          released: 2,
          releaseCause: "commanded",
          leaseRemainingMs: null,
          server: { phase: "closed", report: STOPPED, door: "open" },
        }
      : undefined,
};

describe.each([
  ["the target's promotion fails", refusing, "target-lost"],
  ["the stop was not clean", unclean, "stop-not-clean"],
] as const)("a switch that is undone because %s", (_, fault, code) => {
  test.each(["automatic", "manual", "maintenance"] as const)(
    "reopens the old primary under the policy %s",
    (policy) => {
      const cluster = switchRows["switch-stopping"]();
      ask(cluster, { kind: "set-policy", policy });
      const told = listen(cluster);
      liveUntil(cluster, () => cluster.state.durable.plan === null, fault);
      live(cluster, 1_000);
      expect(endOf(told, "switch")).toBe(code);
      expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true, primary: "db2" });
    },
  );
});
