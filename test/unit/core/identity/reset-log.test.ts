/** A server of MariaDB or MySQL whose binary log was reset, or which was opened by hand. Spec: ID-14, FENCE-7 */
import { describe, expect, test } from "vitest";
import { hasDiverged, activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { ServerView } from "#shared/core/member/state.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { ask, clocksAt, type Cluster, IN_RECOVERY, MEMBERS, position, runningCluster, WRITABLE } from "../builders.ts";
import { killServer, live, liveUntil, say, serverOf } from "../living.ts";
import { finished, give, type Member, memberPhases, viewOf } from "../member-events.ts";

const RESET = { ...UNKNOWN_HEALTH, troubles: [{ code: "log-reset" as const, detail: "it had 0-1-9, and has none" }] };

function settle(cluster: Cluster): void {
  liveUntil(cluster, () => cluster.state.durable.operation === null);
  live(cluster, 1_000);
}

/** db3 is the primary. */
function afterSwitches(): Cluster {
  const cluster = runningCluster();
  live(cluster, 1_000);
  for (const host of MEMBERS) say(cluster, host, { rebuild: { method: "clone", hasData: true } });
  for (const to of ["db2", "db3"]) {
    ask(cluster, { kind: "switch", to });
    settle(cluster);
  }
  expect(activePrimary(cluster.state)).toBe("db3");
  return cluster;
}

/** The log holds three transactions under the reign's number, and nothing before them. */
function reset(cluster: Cluster, name: string): void {
  const had = serverOf(cluster, name).position as Position;
  const now = { ...had, lsn: "0/3", history: [{ timeline: 1, endLsn: "0/0" }] };
  for (const host of MEMBERS) say(cluster, host, { server: { receiver: { state: "none" } } });
  say(cluster, name, { server: { position: now, applied: 3, health: RESET } });
}

/** Returns the member's commands. */
function recover(cluster: Cluster, name: string): string[] {
  const commands: string[] = [];
  ask(cluster, { kind: "datasource-recover", member: name });
  liveUntil(cluster, () => cluster.state.durable.operation === null, {
    obey: (host, { kind }) => {
      if (host === name) commands.push(kind);
      if (kind === "provision") say(cluster, name, { server: { health: UNKNOWN_HEALTH } });
      return undefined;
    },
  });
  return commands;
}

describe("when a member's binary log is reset", () => {
  test("on the primary, a replica takes over, a possible loss is reported, and `recover` rebuilds the old primary by cloning", () => {
    const cluster = afterSwitches();
    reset(cluster, "db3");
    say(cluster, "db3", { server: { phase: "fencing" } });
    liveUntil(cluster, () => (activePrimary(cluster.state) ?? "db3") !== "db3");
    settle(cluster);
    expect(MEMBERS.filter((name) => hasDiverged(cluster.state, name))).toEqual(["db3"]);
    expect(cluster.state.durable.members["db3"]?.lostWrites).toMatchObject([{ amount: null }]);
    expect(recover(cluster, "db3").filter((kind) => kind !== "start")).toEqual(["provision", "follow"]);
    expect(cluster.state.durable.members["db3"]?.state).toBe("online");
  });

  test("on a replica, the reset is listed as a problem, no write counts as lost, and `recover` clones the replica", () => {
    const cluster = afterSwitches();
    reset(cluster, "db2");
    live(cluster, 2_000);
    const problems = listProblems(cluster.state).filter(({ member }) => member === "db2");
    expect(problems.map(({ code, commands }) => [code, commands])).toEqual([
      ["log-reset", []],
      ["log-lost", ["datasource db2 recover"]],
    ]);
    expect(recover(cluster, "db2")).toEqual(["provision", "start", "follow"]);
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "online" });
    expect(cluster.state.durable.members["db2"]?.lostWrites).toBeUndefined();
  });
});

test.each(["automatic", "manual"] as const)(
  "if a primary's agent finds its server read-only, the list of problems says so, under the policy %s",
  (policy) => {
    const cluster = runningCluster();
    ask(cluster, { kind: "set-policy", policy });
    settle(cluster);
    killServer(cluster, "db1");
    say(cluster, "db1", { releaseCause: "found-in-recovery" });
    live(cluster, 3_000);
    const details = listProblems(cluster.state).map(({ detail }) => detail);
    expect(details.join(" ")).toContain("The agent of db1 found its server read-only");
  },
);

describe("a replica that was made writable by hand", () => {
  const see = (member: Member, view: ServerView) =>
    give(member, { kind: "observed", clocks: clocksAt(member.atMs), view, after: null });

  test.each([
    ["no write of its own", { hasNoOwnWrite: true }, false],
    ["nothing for certain", {}, true],
    ["no write, but less than before", { hasNoOwnWrite: true, position: position("0/3000010") }, true],
  ] as const)(
    "needs a rebuild unless its log is intact and has no write of its own (the log shows %s)",
    (_, shown, mustBeRebuilt) => {
      const member = memberPhases["closed-idle"]();
      const restarted = { ...viewOf(IN_RECOVERY), position: position("0/3000A28") };
      see(member, restarted);
      see(member, { ...restarted, report: WRITABLE });
      see(member, restarted);
      give(member, finished(member, true));
      expect([member.state.phase.kind, member.state.durable.wroteOutsideReign]).toEqual(["closed", true]);
      see(member, { ...restarted, ...shown });
      expect(member.state.durable.wroteOutsideReign).toBe(mustBeRebuilt);
    },
  );
});
