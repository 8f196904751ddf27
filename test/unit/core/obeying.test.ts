/** What a member does not do, though it was told to or could: each of these was once looked for by a planted fault. */
import { describe, expect, test } from "vitest";
import { buildMemberPoll, getReceiver } from "#shared/core/member/poll.ts";
import { findReplaceBlocker } from "#shared/core/member/rebuild.ts";
import { begin } from "#shared/core/member/step.ts";
import type { MemberStep } from "#shared/core/member/state.ts";
import { usesNewestSyncSet } from "#shared/core/member/sync.ts";
import type { ServerReport, SyncSet } from "#shared/domain/messages.ts";
import { clocksAt, IN_RECOVERY, STOPPED, WRITABLE } from "./builders.ts";
import {
  commandOf,
  finished,
  give,
  leaseOf,
  liveOf,
  memberPhases,
  observed,
  ordered,
  replyWith,
  TTL_MS,
  underPolicy,
  type Member,
} from "./member-events.ts";
import { MAX_RESULT_TEXT } from "#shared/domain/wire/limits.ts";
import { zPoll } from "#shared/domain/wire/poll.ts";

/** The tasks that a step hands to the engine. */
function tasksIn({ effects }: MemberStep) {
  return effects.flatMap((effect) => (effect.kind === "run" ? [effect.task] : []));
}

function lastResult({ state }: Member) {
  return state.live.results.at(-1);
}

// Spec: CHOOSE-10
test("an agent cancels fetching the rest of the old primary's log when a promote command is waiting", () => {
  const member = memberPhases["closed-idle"]();
  give(member, ordered(member, commandOf(member, "fetch-tail")));
  expect(give(member, ordered(member, commandOf(member, "promote"))).effects).toEqual([{ kind: "cancel-copy" }]);
});

describe("a promote command", () => {
  // Spec: OPEN-1
  test("is refused if the server is already writable", () => {
    const member = memberPhases.observing();
    give(member, observed(member, WRITABLE));
    const told = give(member, ordered(member, commandOf(member, "promote")));
    expect(lastResult(member)).toMatchObject({ outcome: "refused", code: "server-writable" });
    expect(tasksIn(told)).toEqual([]);
    expect(member.state.phase.kind).toBe("observing");
  });
});

describe("a server that was promoted by hand", () => {
  // Spec: FENCE-7
  test("is fenced, and is reported as having unauthorised writes even after its restart", () => {
    const member = memberPhases["closed-idle"]();
    const told = () =>
      buildMemberPoll(member.state, { seq: 1, clocks: clocksAt(0), connector: null, peer: null }).server;
    expect(told()).toMatchObject({ wroteOutsideReign: false });
    give(member, observed(member, WRITABLE));
    expect(member.state.phase).toMatchObject({ kind: "fencing", cause: "unexpectedly-writable" });
    expect(told()).toMatchObject({ wroteOutsideReign: true });
    give(member, observed(member, STOPPED));
    const started = tasksIn(give(member, finished(member, true)));
    // By a timeline's number alone it would continue streaming onto a log that is not its own.
    expect(started).toMatchObject([{ kind: "start", isAlone: true }]);
    give(member, observed(member, IN_RECOVERY));
    expect(told()).toMatchObject({ phase: "closed", wroteOutsideReign: true });
  });
});

describe("the coordinator's notice that a lease has ended", () => {
  // Spec: POLL-5
  test("makes the primary fence itself only if it names the primary's current epoch, not an earlier one", () => {
    const member = memberPhases.open();
    const epoch = member.state.durable.attempted;
    give(member, replyWith(member, { leaseEnded: { epoch: epoch - 1, mac: "" } }));
    expect(member.state.phase).toMatchObject({ kind: "open", epoch });
    give(member, replyWith(member, { leaseEnded: { epoch, mac: "" } }));
    expect(member.state.phase).toMatchObject({ kind: "fencing", releases: epoch });
  });
});

describe("a clean shutdown of the primary's server during a fence", () => {
  // Spec: SWITCH-5
  test.each([
    ["its own timeout, if the lease is longer", 4_000, 3_000],
    ["the rest of the lease, if that is shorter", 700, 700],
  ])("may take no longer than %s", (_, leftMs, patienceMs) => {
    const member = memberPhases.open();
    give(member, replyWith(member, { lease: leaseOf(member.state.durable.attempted) }));
    member.atMs += TTL_MS - leftMs;
    const told = give(member, ordered(member, commandOf(member, "fence")));
    expect(tasksIn(told)).toMatchObject([{ kind: "fence", patienceMs }]);
  });
});

describe("a freeze, which stops a replica from receiving log,", () => {
  // Spec: FREEZE-2
  test("is reported when it has been carried out, not when it is accepted", () => {
    const member = memberPhases["closed-idle"]();
    const command = commandOf(member, "freeze");
    give(member, ordered(member, command));
    expect(member.state.durable.frozenOp).toBe(command.op);
    expect(getReceiver(member.state)).toEqual({ state: "none" });
    give(member, finished(member, true));
    expect(getReceiver(member.state)).toEqual({ state: "frozen", op: command.op });
  });

  test("is not reported if it has failed", () => {
    const member = memberPhases["closed-idle"]();
    give(member, ordered(member, commandOf(member, "freeze")));
    give(member, finished(member, false));
    expect(getReceiver(member.state)).toEqual({ state: "none" });
  });
});

// Spec: RECOVER-3
test("a rebuild gives the member's data directory a new id, and erases the record that the member was once the primary", () => {
  const member = memberPhases["closed-rebuilding"]();
  expect(member.state.durable).toMatchObject({ ownEpoch: 1, incarnation: "incarnation-db1" });
  give(member, finished(member, true, { value: "another" }));
  expect(member.state.durable).toMatchObject({ ownEpoch: 0, incarnation: "another", isDamaged: false });
});

// Spec: RECOVER-2
describe("a rebuild under way", () => {
  const isReportedDamaged = ({ state }: Pick<Member, "state">) =>
    buildMemberPoll(state, { seq: 1, clocks: clocksAt(0), connector: null, peer: null }).server?.isDamaged;
  const startedAgain = ({ state }: Member) => begin(state.durable, liveOf(IN_RECOVERY), clocksAt(900));

  test("leaves the old data usable, not marked as damaged, if the agent restarts before the new copy replaces that data", () => {
    const member = memberPhases["closed-rebuilding"]();
    expect(isReportedDamaged(member)).toBe(true);
    expect(isReportedDamaged(startedAgain(member))).toBe(false);
  });

  test("stores the damaged flag on disk before it replaces the data, and clears it on success", () => {
    const member = memberPhases["closed-rebuilding"]();
    const { phase } = member.state;
    const taskId = phase.kind === "closed" ? (phase.running?.id ?? 0) : 0;
    expect(findReplaceBlocker(member.state, taskId)).toContain("store");
    expect(give(member, { kind: "replacing", clocks: clocksAt(0), taskId })).toMatchObject({ fsync: true });
    expect(findReplaceBlocker(member.state, taskId)).toBeNull();
    expect(isReportedDamaged(startedAgain(member))).toBe(true);
    give(member, finished(member, true));
    expect(isReportedDamaged(member)).toBe(false);
  });

  test("is not allowed to replace the member's data directory once a fence has aborted the rebuild", () => {
    const member = memberPhases.fencing();
    give(member, { kind: "replacing", clocks: clocksAt(0), taskId: 1 });
    expect(findReplaceBlocker(member.state, 1)).toContain("fenced");
    expect(member.state.durable.isDamaged).toBe(false);
  });
});

// Spec: RECOVER-6
test.each([
  ["before", false],
  ["after", true],
])(
  "if a clone over a member's old data fails %s that data was deleted, the member is marked as damaged: %s",
  (_, hasDeleted) => {
    const member = memberPhases["closed-idle"]();
    const command = commandOf(member, "provision");
    const [task] = tasksIn(give(member, ordered(member, { ...command, inPlace: "always" } as typeof command)));
    if (hasDeleted) give(member, { kind: "replacing", clocks: clocksAt(0), taskId: task?.id ?? 0 });
    give(member, finished(member, false, { code: "clone-failed" }));
    expect([task?.kind, member.state.durable.isDamaged]).toEqual(["provision", hasDeleted]);
  },
);

// Spec: SYNC-3
describe("the list of replicas that must acknowledge commits, when it is sent to an agent,", () => {
  const setOf = (version: number): SyncSet => ({ version, k: 1, members: ["db2", "db3"] });

  /** The set was told, and the engine was given the task to use it. */
  function told(version: number): { member: Member; taskId: number } {
    const member = memberPhases["closed-idle"]();
    const [task] = tasksIn(give(member, replyWith(member, { sync: setOf(version) })));
    if (task?.kind !== "sync") throw new Error("no sync task");
    return { member, taskId: task.id };
  }

  function endOf(member: Member, taskId: number) {
    const clocks = { monoMs: member.atMs, bootMs: 100_000, wallMs: 1_800_000_000_000 };
    return give(member, { kind: "finished", clocks, taskId, outcome: { ok: true } });
  }

  test("is reported as active when the server uses it, not when it is received", () => {
    const { member, taskId } = told(2);
    expect(member.state.durable.syncSet.version).toBe(2);
    expect(usesNewestSyncSet(member.state)).toBe(false);
    endOf(member, taskId);
    expect(usesNewestSyncSet(member.state)).toBe(true);
  });

  // Spec: SYNC-2
  test("is never replaced by an older version", () => {
    const { member, taskId } = told(2);
    endOf(member, taskId);
    expect(tasksIn(give(member, replyWith(member, { sync: setOf(1) })))).toEqual([]);
    expect(member.state.durable.syncSet).toEqual(setOf(2));
    expect(usesNewestSyncSet(member.state)).toBe(true);
  });

  test("is applied once the agent's server has started, if that server was down when the list arrived", () => {
    const member = memberPhases.observing();
    give(member, observed(member, STOPPED));
    expect(tasksIn(give(member, replyWith(member, { sync: setOf(1) })))).toEqual([]);
    expect(member.state.phase.kind).toBe("observing");
    expect(tasksIn(give(member, observed(member, IN_RECOVERY)))).toMatchObject([{ kind: "sync", set: setOf(1) }]);
    expect(member.state.phase.kind).toBe("closed");
  });

  test("does not make a newly started agent take control of a writable server that it has only observed so far", () => {
    const member = memberPhases.observing();
    give(member, observed(member, WRITABLE));
    give(member, replyWith(member, { sync: setOf(1) }));
    expect(member.state.phase.kind).toBe("observing");
  });
});

// Spec: POLICY-5
describe("an agent that restarts in MAINTENANCE after it began to promote its server", () => {
  /** The agent in this phase is told of MAINTENANCE, dies, and its successor finds the server so. */
  function startedAgain(phase: "opening" | "open", report: ServerReport): MemberStep {
    const member = memberPhases[phase]();
    give(member, underPolicy(member, "maintenance"));
    return begin(member.state.durable, liveOf(report), clocksAt(member.atMs + 500));
  }

  test.each([IN_RECOVERY, STOPPED])(
    "fences a server in the state %j if the promotion was never seen to finish, because the server may still become writable",
    (report) => {
      const begun = startedAgain("opening", report);
      expect(tasksIn(begun)).toMatchObject([{ kind: "fence" }]);
      expect(begun.state.durable).toMatchObject({ attempted: 4, opened: 0, released: 1 });
    },
  );

  test("does not fence a server that is read-only again after the promotion had finished, since an operator must have restarted it", () => {
    expect(tasksIn(startedAgain("open", IN_RECOVERY))).toMatchObject([{ kind: "settle" }]);
  });

  test("records the promotion as finished if it finished while the agent was down", () => {
    const { durable } = startedAgain("opening", WRITABLE).state;
    expect(durable).toMatchObject({ attempted: 4, opened: 4 });
    expect(tasksIn(begin(durable, liveOf(IN_RECOVERY), clocksAt(900)))).toMatchObject([{ kind: "settle" }]);
  });
});

// Spec: POLL-6
test("long command output is shortened to fit into a poll, keeping its beginning and end", () => {
  const member = memberPhases["closed-idle"]();
  give(member, ordered(member, commandOf(member, "rebuild")));
  give(
    member,
    finished(member, false, { code: "clone-failed", detail: `clone_command: ${"97% ".repeat(2_000)}the end` }),
  );
  const { detail = "" } = lastResult(member) ?? {};
  expect(detail).toHaveLength(MAX_RESULT_TEXT.detail);
  expect(detail).toMatch(/^clone_command: .* \.\.\. .*the end$/);
  const poll = buildMemberPoll(member.state, { seq: 1, clocks: clocksAt(0), connector: null, peer: null });
  expect(zPoll.safeParse(structuredClone(poll)).error?.issues ?? []).toEqual([]);
});
