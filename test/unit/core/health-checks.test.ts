/** Health checks: writers only under a lease, readers only where connectors would lead them. */
import { describe, expect, test } from "vitest";
import {
  checkAcknowledging,
  checkPrimary,
  checkReplica,
  checkReplicating,
  checkServer,
  type CoordinatorView,
  computeLogLag,
} from "#shared/core/member/health-checks.ts";
import type { ServerView } from "#shared/core/member/state.ts";
import type { OwnDatasource } from "#shared/domain/messages.ts";
import { clocksAt, IN_RECOVERY, STOPPED, WRITABLE } from "./builders.ts";
import {
  finished,
  give,
  type Member,
  memberPhases,
  type MemberPhaseKind,
  observed,
  TTL_MS,
  underPolicy,
  viewOf,
} from "./member-events.ts";

function primaryCode({ state, atMs }: Member, afterMs = 0): string {
  return checkPrimary(state, clocksAt(atMs + afterMs)).code;
}

// Spec: CHECK-1
describe("the primary health check", () => {
  const expected: Record<MemberPhaseKind, string> = {
    observing: "not-founded",
    "closed-idle": "not-the-primary",
    "closed-busy": "not-the-primary",
    "closed-rebuilding": "not-the-primary",
    damaged: "not-the-primary",
    opening: "opening",
    open: "ok",
    "open-busy": "ok",
    // A switch lets transactions end: a load balancer that saw the host go down might cut them.
    "open-shut": "ok",
    fencing: "closing",
    "fencing-gently": "closing",
  };

  test.each(Object.entries(expected))("in the phase %s returns %s", (phase, code) => {
    const member = memberPhases[phase as MemberPhaseKind]();
    expect(primaryCode(member)).toBe(code);
    expect(checkPrimary(member.state, clocksAt(member.atMs)).isOk).toBe(code === "ok");
  });

  test("fails once the lease has expired, even if the server is writable", () => {
    const member = memberPhases.open();
    give(member, observed(member, WRITABLE));
    expect(primaryCode(member, TTL_MS - 200)).toBe("ok");
    expect(primaryCode(member, TTL_MS)).toBe("lease-over");
  });

  test("keeps passing during MAINTENANCE", () => {
    const member = memberPhases.open();
    give(member, underPolicy(member, "maintenance"));
    expect(primaryCode(member, 10 * TTL_MS)).toBe("ok");
  });

  test("fails before the bootstrap, even if the server is writable", () => {
    const member = memberPhases.observing();
    give(member, observed(member, WRITABLE));
    expect(primaryCode(member)).toBe("not-founded");
  });
});

/** A replica that streams from db2 and has applied all that it has. */
function replica(patch: Partial<ServerView> = {}): Member {
  const member = memberPhases["closed-busy"]();
  give(member, finished(member, true));
  const receiver = { streaming: true, configured: { host: "db2.example", port: 5432 } };
  const view = { ...viewOf(IN_RECOVERY), receiver, ...patch };
  give(member, { kind: "observed", clocks: clocksAt(member.atMs), view, after: null });
  return member;
}

const CUT = { streaming: false, configured: { host: "db2.example", port: 5432 } };

function heard(patch: Partial<OwnDatasource> = {}, answeredMsAgo: number | null = 500): CoordinatorView {
  return {
    datasource: { state: "online", isReadable: true, isSync: false, primaryEnd: "0/3000000", ...patch },
    answeredMsAgo,
  };
}

// Spec: CHECK-2
describe("the replica health check", () => {
  const codeOf = ({ state }: Member, known = heard(), most: number | null = null) =>
    checkReplica(state, known, most).code;

  test("passes only for an ONLINE replica whose data is recent enough", () => {
    expect(codeOf(replica())).toBe("ok");
    expect(codeOf(replica(), heard({ state: "shunned", isReadable: false }))).toBe("shunned");
    expect(codeOf(replica(), heard({ state: "offline", isReadable: false }))).toBe("offline");
    expect(codeOf(replica(), heard({ isReadable: false }))).toBe("too-old");
  });

  test("fails for a server that is stopped, writable, damaged or not bootstrapped", () => {
    expect(codeOf(replica({ report: STOPPED }))).toBe("server-stopped");
    expect(codeOf(replica({ report: WRITABLE }))).toBe("not-a-replica");
    expect(codeOf(memberPhases.open())).toBe("not-a-replica");
    expect(codeOf(memberPhases.opening())).toBe("not-a-replica");
    expect(codeOf(memberPhases.observing())).toBe("not-founded");
    const damaged = memberPhases.damaged();
    give(damaged, observed(damaged, IN_RECOVERY));
    expect(codeOf(damaged)).toBe("needs-provision");
  });

  test("still passes for a replica that has lost its stream, but fails if its agent cannot reach the coordinator either", () => {
    expect(codeOf(replica({ receiver: CUT }))).toBe("ok");
    expect(codeOf(replica({ receiver: CUT }), heard({}, 10_000))).toBe("cut-off");
    expect(codeOf(replica({ receiver: CUT }), { datasource: null, answeredMsAgo: null })).toBe("cut-off");
    expect(codeOf(replica(), { datasource: null, answeredMsAgo: null })).toBe("ok");
    // What an operator has said stands while the coordinator is away.
    expect(codeOf(replica(), heard({ state: "shunned" }, 60_000))).toBe("shunned");
  });

  test("fails beyond the allowed lag in bytes", () => {
    const ahead = heard({ primaryEnd: "0/3000400" });
    expect(computeLogLag(replica().state, ahead.datasource)).toBe(1_024);
    expect(codeOf(replica(), ahead, 1_024)).toBe("ok");
    expect(codeOf(replica(), ahead, 1_023)).toBe("lagging");
    // What it has received itself and not applied counts without the coordinator, too.
    expect(codeOf(replica({ applied: 50_331_647 }), { datasource: null, answeredMsAgo: null }, 0)).toBe("lagging");
    expect(codeOf(replica({ applied: null }), ahead, 1_024)).toBe("lag-unknown");
  });
});

test("the health check that asks whether a replica is synchronous uses the coordinator's last reply, even an old one", () => {
  const codeOf = (known: CoordinatorView, isWanted: boolean) =>
    checkAcknowledging(replica().state, known, isWanted).code;
  expect(codeOf(heard({ isSync: true }, 60_000), true)).toBe("ok");
  expect(codeOf(heard({ isSync: true }), false)).toBe("synchronous");
  expect(codeOf(heard(), true)).toBe("asynchronous");
  expect(codeOf(heard(), false)).toBe("ok");
  expect(codeOf({ datasource: null, answeredMsAgo: null }, true)).toBe("asynchronous");
});

test("the replication health check passes for any streaming replica, even a shunned one", () => {
  const shunned = heard({ state: "shunned", isReadable: false });
  expect(checkReplicating(replica().state, shunned, null).code).toBe("ok");
  expect(checkReplicating(replica({ receiver: CUT }).state, shunned, null).code).toBe("not-streaming");
  expect(checkReplicating(replica({ report: { state: "starting" } }).state, shunned, null).code).toBe(
    "server-starting",
  );
});

test("the server health check passes if the server responds, whatever its role", () => {
  expect(checkServer(memberPhases.open().state).isOk).toBe(true);
  expect(checkServer(replica().state).isOk).toBe(true);
  expect(checkServer(replica({ report: { state: "unresponsive" } }).state).code).toBe("server-unresponsive");
});
