/** Members that are brought back, and those that cannot be: in which order, by which commands, and what they are called then. */
import { describe, expect, test } from "vitest";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import type { RecoverFailure } from "#shared/core/cluster/state/events.ts";
import type { OperationRecord } from "#shared/core/cluster/state/state.ts";
import type { Command } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  IN_RECOVERY,
  openPatch,
  poll,
  position,
  STOPPED,
  type Cluster,
  type PollPatch,
  answeredPatch,
  passWithout,
  pass,
  secondReign,
  type PlanKind,
  endedPatch,
  streamingPatch,
} from "../builders.ts";
import { phases } from "../tables/cluster-events.ts";
import { endOf, givenTo, listen, reasonsOf, refusalOf, routeOf } from "../listening.ts";
import { failing, killServer, live, liveUntil, restartCoordinator, say, serverOf, type Fault } from "../living.ts";
import { recoverRows, type RecoverRow } from "../tables/plan-events.ts";
import { at, begins, stuckAt, Writing } from "../writing.ts";

/** db2 reigns in epoch 2; db1, which it succeeded, is stopped and SHUNNED; db3 and db4 follow db2. */
function afterFailover(): Cluster {
  const cluster = phases["reigning-opened"]();
  say(cluster, "db1", {
    released: 1,
    releaseCause: "server-died",
    leaseRemainingMs: null,
    server: { phase: "closed", report: STOPPED },
  });
  live(cluster, 2_000);
  return cluster;
}

/** db1 wrote what nobody else received: its log goes beyond the place where db2 took over. */
function withDivergence(): Cluster {
  const cluster = afterFailover();
  say(cluster, "db1", { server: { position: position("0/3000800") } });
  live(cluster, 500);
  return cluster;
}

function stateOf({ state: { durable } }: Cluster, name: string): string {
  const record = durable.members[name];
  const reason = record?.reason.kind === "none" ? "" : `(${record?.reason.kind})`;
  return `${record?.role} ${record?.state}${reason}`;
}

function isBusy({ state: { durable } }: Cluster): boolean {
  return durable.plan !== null || durable.operation !== null;
}

/** Asks for a recovery and lets it come to its end. */
function recover(cluster: Cluster, name: string | null, fault: Fault = {}) {
  const told = listen(cluster);
  const command =
    name === null ? ({ kind: "recover" } as const) : ({ kind: "datasource-recover", member: name } as const);
  const answer = refusalOf(ask(cluster, command));
  liveUntil(cluster, () => !isBusy(cluster), fault);
  return { answer, told, ended: endOf(told, name === null ? "recover" : "datasource-recover") };
}

function when(kind: Command["kind"], happens: (command: Command) => PollPatch): Fault {
  return { obey: (_, command) => (command.kind === kind ? happens(command) : undefined) };
}

describe("datasource M recover", () => {
  test("starts a former primary's server and repoints it as a replica", () => {
    const cluster = afterFailover();
    const { told, ended } = recover(cluster, "db1");
    expect(ended).toBe("succeeded");
    expect(givenTo(told, "db1")).toEqual(["start", "follow"]);
    expect(stateOf(cluster, "db1")).toBe("replica online");
    expect(reasonsOf(told, "role-changed")).toMatchObject([{ member: "db1", from: "primary", to: "replica" }]);
  });

  // Spec: RECOVER-4
  test.each(["starting", "unresponsive"] as const)(
    "waits for a crash recovery while it makes progress: %s",
    (state) => {
      const cluster = afterFailover();
      const told = listen(cluster);
      ask(cluster, { kind: "datasource-recover", member: "db1" });
      const slow = when("start", () => ({}));
      const { health } = serverOf(cluster, "db1");
      for (let forMs = 0; forMs < 35_000; forMs += 1_000) {
        say(cluster, "db1", { server: { report: { state }, health: { ...health, start: { forMs, bytes: forMs } } } });
        live(cluster, 1_000, slow);
      }
      // It listens a moment before it answers.
      say(cluster, "db1", { server: { report: { state: "unresponsive" }, health } });
      live(cluster, 1_000, slow);
      say(cluster, "db1", { server: { report: IN_RECOVERY } });
      liveUntil(cluster, () => !isBusy(cluster));
      expect(endOf(told, "datasource-recover")).toBe("succeeded");
      expect(reasonsOf(told, "server-still-starting").map(({ forMs }) => forMs)).toEqual([10_000, 20_000, 30_000]);
    },
  );

  // Spec: RECOVER-4, CANCEL-1
  test.each(["succeeded", "cancelled"])(
    "does not time out during the crash recovery of the failed primary's server, and can still end as %s",
    (end) => {
      const cluster = phases["reigning-opened"]();
      ask(cluster, { kind: "set-policy", policy: "manual" });
      live(cluster, 2_000);
      killServer(cluster, "db2");
      live(cluster, 2_000);
      const told = listen(cluster);
      ask(cluster, { kind: "datasource-recover", member: "db2" });
      const { health } = serverOf(cluster, "db2");
      for (let forMs = 0; forMs < 35_000; forMs += 1_000) {
        const start = { forMs, bytes: forMs };
        say(cluster, "db2", { server: { report: { state: "starting" }, health: { ...health, start } } });
        live(
          cluster,
          1_000,
          when("start", () => ({})),
        );
      }
      expect(reasonsOf(told, "server-still-starting").map(({ forMs }) => forMs)).toEqual([10_000, 20_000, 30_000]);
      if (end === "cancelled") ask(cluster, { kind: "cancel" });
      else say(cluster, "db2", { server: { report: IN_RECOVERY, health } });
      liveUntil(cluster, () => !isBusy(cluster));
      expect(endOf(told, "datasource-recover")).toContain(end);
      if (end === "cancelled") ask(cluster, { kind: "failover", to: null });
      liveUntil(cluster, () => !isBusy(cluster));
      expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
      expect(stateOf(cluster, "db2") === "primary online").toBe(end === "succeeded");
    },
  );

  // Spec: CANCEL-1
  test("that is cancelled also ends a clone that an earlier operation has left running", () => {
    const cluster = afterFailover();
    const slow = when("start", () => ({}));
    ask(cluster, { kind: "datasource-recover", member: "db1" });
    live(cluster, 1_000, slow);
    const clone = { id: "1.db1.provision", op: 1, outcome: "accepted", code: "", value: "", detail: "" } as const;
    say(cluster, "db1", { results: [clone], protocol: PROTOCOL_VERSION });
    live(cluster, 1_000, slow);
    const told = listen(cluster);
    ask(cluster, { kind: "cancel" });
    liveUntil(cluster, () => !isBusy(cluster));
    expect(givenTo(told, "db1")).toContain("cancel");
  });

  test("rebuilds a diverged member from the last position that both logs share", () => {
    const cluster = withDivergence();
    const { told, ended } = recover(cluster, "db1");
    expect(ended).toBe("succeeded");
    expect(givenTo(told, "db1")).toEqual(["start", "rebuild", "start", "follow"]);
    const rebuild = told.commands.find(({ command }) => command.kind === "rebuild")?.command;
    expect(rebuild).toMatchObject({ fork: { timeline: 1, lsn: "0/3000000" }, upstream: { member: "db2" } });
    expect(reasonsOf(told, "recovery-rebuilding")).toMatchObject([{ end: "0/3000800", bytes: 0x800 }]);
    expect(stateOf(cluster, "db1")).toBe("replica online");
    expect(cluster.polls["db1"]?.incarnation).toBe("incarnation-db1-rebuilt");
  });

  test("brings a shunned replica that still streams back ONLINE without sending its agent any command", () => {
    const cluster = afterFailover();
    ask(cluster, { kind: "datasource-shun", member: "db4" });
    const { told, ended } = recover(cluster, "db4");
    expect(ended).toBe("succeeded");
    expect(told.commands).toEqual([]);
    live(cluster, 2_000);
    expect(stateOf(cluster, "db4")).toBe("replica online");
  });

  test("is refused for an ONLINE member, and nothing changes", () => {
    const cluster = afterFailover();
    const before = cluster.state;
    expect(refusalOf(ask(cluster, { kind: "datasource-recover", member: "db4" }))).toBe("wrong-state");
    expect(cluster.state).toBe(before);
  });

  test("fails with no-active-primary if the dataservice has no primary", () => {
    const cluster = phases.vacant();
    const told = listen(cluster);
    expect(refusalOf(ask(cluster, { kind: "datasource-recover", member: "db4" }))).toBe("accepted");
    expect(endOf(told, "datasource-recover")).toBe("no-active-primary");
    expect(cluster.state.durable.plan).toBeNull();
  });
});

describe("a failed recovery", () => {
  const failures: {
    code: RecoverFailure;
    title: string;
    from: () => Cluster;
    fault: Fault;
    state: string;
  }[] = [
    {
      code: "server-does-not-start",
      title: "its server cannot be started",
      from: afterFailover,
      fault: when("start", (command) => failing(command, "start-failed")),
      state: "primary shunned(failed-over-to)",
    },
    {
      code: "manager-stopped",
      title: "its agent is silent",
      from: afterFailover,
      fault: { silent: ["db1"] },
      state: "primary shunned(failed-over-to)",
    },
    {
      code: "rebuild-refused",
      title: "its host allows no rebuild",
      from: withDivergence,
      fault: when("rebuild", (command) => failing(command, "rebuild-not-allowed")),
      state: "primary shunned(failed-over-to)",
    },
    {
      code: "rebuild-failed",
      title: "its rebuild leaves a damaged data directory",
      from: withDivergence,
      fault: when("rebuild", (command) => ({ ...failing(command), server: { report: STOPPED, isDamaged: true } })),
      state: "primary failed(needs-provision)",
    },
    {
      code: "rebuild-failed",
      title: "it is still diverged after its rebuild",
      from: withDivergence,
      fault: when("rebuild", ({ id, op }) => ({
        results: [{ id, op, outcome: "done", code: "", value: "", detail: "" }],
        server: { report: STOPPED },
      })),
      state: "primary shunned(failed-over-to)",
    },
    {
      code: "does-not-stream",
      title: "it is told to follow and does not stream",
      from: afterFailover,
      fault: when("follow", ({ id, op }) => ({
        results: [{ id, op, outcome: "done", code: "", value: "", detail: "" }],
      })),
      state: "replica failed(not-replicating)",
    },
  ];

  test.each(failures)(
    "ends with the code $code if this happens to the member: $title",
    ({ code, from, fault, state }) => {
      const cluster = from();
      const { told, ended } = recover(cluster, "db1", fault);
      expect(ended).toBe(code);
      expect(reasonsOf(told, "recovery-failed")).toMatchObject([{ member: "db1", code }]);
      expect(stateOf(cluster, "db1")).toBe(state);
    },
  );

  test("ends with rebuild-refused, and orders no rebuild, if the member's server has another system identifier", () => {
    const cluster = withDivergence();
    const foreign = { ...position("0/3000800"), systemId: "7300000000000000002" };
    say(cluster, "db1", { server: { position: foreign } });
    const { told, ended } = recover(cluster, "db1");
    expect(ended).toBe("rebuild-refused");
    expect(givenTo(told, "db1")).not.toContain("rebuild");
  });

  test("ends with the code not-in-time if the rebuild takes longer than the recovery timeout (recoverMs)", () => {
    const cluster = withDivergence();
    const told = listen(cluster);
    const recoverMs = 40_000;
    const { durable } = cluster.state;
    cluster.state = {
      ...cluster.state,
      durable: { ...durable, settings: { ...MEDIUM_SETTINGS, recoverMs } },
    };
    const { ended } = recover(
      cluster,
      "db1",
      when("rebuild", ({ id, op }) => ({
        results: [{ id, op, outcome: "accepted", code: "", value: "", detail: "" }],
      })),
    );
    expect(ended).toBe("not-in-time");
    expect(reasonsOf(told, "recovery-failed")).toHaveLength(1);
  });
});

describe("a member whose data is damaged by an unfinished rebuild", () => {
  function damaged(): Cluster {
    const cluster = withDivergence();
    recover(
      cluster,
      "db1",
      when("rebuild", (command) => ({ ...failing(command), server: { report: STOPPED, isDamaged: true } })),
    );
    return cluster;
  }

  test("is neither started nor repointed, and stays FAILED(needs-provision)", () => {
    const cluster = damaged();
    const told = listen(cluster);
    live(cluster, 30_000);
    expect(givenTo(told, "db1")).toEqual([]);
    expect(stateOf(cluster, "db1")).toBe("primary failed(needs-provision)");
  });

  test("is not promoted, even if it is the last member left and an operator puts it back in service with `welcome --force`", () => {
    const cluster = damaged();
    for (const name of ["db3", "db4"]) killServer(cluster, name);
    killServer(cluster, "db2");
    const away = { silent: ["db2", "db3", "db4"] };
    for (const name of away.silent) poll(cluster, name);
    say(cluster, "db1", { server: { report: IN_RECOVERY } });
    live(cluster, 40_000, away);
    ask(cluster, { kind: "datasource-shun", member: "db1" });
    expect(refusalOf(ask(cluster, { kind: "datasource-welcome", member: "db1" }, { force: true }))).toBe("accepted");
    const told = listen(cluster);
    live(cluster, 40_000, away);
    expect(givenTo(told, "db1")).not.toContain("promote");
    expect(cluster.state.durable.phase.kind).toBe("vacant");
  });

  test("becomes an online replica without an operator if its agent later reports a complete copy", () => {
    const cluster = withDivergence();
    const { ended } = recover(
      cluster,
      "db1",
      when("rebuild", (command) => ({ ...failing(command), server: { report: STOPPED, isDamaged: true } })),
    );
    expect(ended).toBe("rebuild-failed");
    const copied = serverOf(cluster, "db2").position;
    say(cluster, "db1", { ownEpoch: 0, server: { report: STOPPED, isDamaged: false, position: copied } });
    live(cluster, 30_000);
    expect(stateOf(cluster, "db1")).toBe("replica online");
  });

  test("is recovered by a second, successful rebuild", () => {
    const cluster = damaged();
    const { told, ended } = recover(cluster, "db1");
    expect(ended).toBe("succeeded");
    expect(givenTo(told, "db1")).toEqual(["rebuild", "start", "follow"]);
    expect(stateOf(cluster, "db1")).toBe("replica online");
  });
});

describe("recover", () => {
  /** db1 is SHUNNED, db3 FAILED and stopped, db4 SHUNNED by an operator though it streams. */
  function severalOut(): Cluster {
    const cluster = afterFailover();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    killServer(cluster, "db3");
    live(cluster, 2_000);
    ask(cluster, { kind: "datasource-shun", member: "db4" });
    return cluster;
  }

  test("recovers all members one at a time, and reports the count", () => {
    const cluster = severalOut();
    const { told, ended } = recover(cluster, null);
    expect(ended).toBe("succeeded");
    expect(reasonsOf(told, "recovery-found").map((reason) => reason.member)).toEqual(["db1", "db3"]);
    expect(reasonsOf(told, "recovery-completed").map((reason) => reason.member)).toEqual(["db1", "db3"]);
    expect(reasonsOf(told, "service-recovered")).toMatchObject([{ count: 3 }]);
    expect(["db1", "db3", "db4"].map((name) => stateOf(cluster, name))).toEqual([
      "replica online",
      "replica online",
      "replica offline",
    ]);
  });

  test("continues with the others if one member cannot be recovered", () => {
    const cluster = severalOut();
    const { told, ended } = recover(cluster, null, {
      obey: (host, command) => (host === "db1" && command.kind === "start" ? failing(command) : undefined),
    });
    expect(ended).toBe("some-not-recovered");
    expect(reasonsOf(told, "recovery-failed")).toMatchObject([{ member: "db1", code: "server-does-not-start" }]);
    expect(reasonsOf(told, "service-recovered")).toMatchObject([{ count: 2 }]);
    expect(stateOf(cluster, "db3")).toBe("replica online");
  });

  test("succeeds at once if no member needs recovery", () => {
    const cluster = afterFailover();
    recover(cluster, "db1");
    const { told, ended } = recover(cluster, null);
    expect(ended).toBe("succeeded");
    expect(reasonsOf(told, "service-recovered")).toMatchObject([{ count: 0 }]);
    expect(told.commands).toEqual([]);
  });

  test("fails with no-active-primary if there is no primary", () => {
    const cluster = phases.vacant();
    const told = listen(cluster);
    ask(cluster, { kind: "recover" });
    expect(endOf(told, "recover")).toBe("no-active-primary");
    expect(reasonsOf(told, "no-active-primary")).toHaveLength(1);
  });
});

/** The operation that has come to a row. */
function operationAt({ state }: Cluster): OperationRecord["kind"] {
  return state.durable.operation?.kind ?? "datasource-recover";
}

describe("a primary that is lost during a recovery", () => {
  test.each(Object.keys(recoverRows) as RecoverRow[])("ends the recovery and starts a failover (step %s)", (from) => {
    const cluster = recoverRows[from]();
    const operation = operationAt(cluster);
    const told = listen(cluster);
    killServer(cluster, "db2");
    liveUntil(cluster, () => !isBusy(cluster));
    expect(endOf(told, operation)).toBe("no-active-primary");
    expect(endOf(told, "failover")).toBe("succeeded");
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true, epoch: 3 });
  });
});

describe("a coordinator that restarts during a recovery", () => {
  test.each(Object.keys(recoverRows) as RecoverRow[])("finishes the recovery from the step %s", (from) => {
    const cluster = recoverRows[from]();
    const operation = operationAt(cluster);
    const told = listen(cluster);
    restartCoordinator(cluster);
    liveUntil(cluster, () => !isBusy(cluster));
    const isCancelled = from === "recover-cancelling";
    expect(endOf(told, operation)).toBe(isCancelled ? "cancelled" : "succeeded");
    expect(stateOf(cluster, "db1")).toBe(isCancelled ? "primary shunned(failed-over-to)" : "replica online");
  });
});

describe("while a member is being recovered", () => {
  test.each(Object.keys(recoverRows) as RecoverRow[])("clients still reach the primary (step %s)", (from) => {
    const cluster = recoverRows[from]();
    poll(cluster, "db2", openPatch(2));
    expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db2" } });
    expect(serverOf(cluster, "db2").door).toBe("open");
  });
});

test("`recover` does not hang if the member's server stops again: the server is restarted, or the recovery ends", () => {
  const cluster = recoverRows["recover-verifying"]();
  poll(cluster, "db1");
  poll(cluster, "db1", { ...answeredPatch(cluster, "db1"), server: { report: STOPPED } });
  const steps = passWithout(cluster, 120_000, []);
  const isStartedAgain = steps.some(
    ({ answer }) => answer.kind === "reply" && answer.reply.commands.some(({ kind }) => kind === "start"),
  );
  expect(isStartedAgain || cluster.state.durable.plan === null).toBe(true);
});

/** db3's server was down for a while, and MANUAL leaves it to its operator, who has it recovered now. */
function recovering(writing = new Writing()) {
  ask(writing.cluster, { kind: "set-policy", policy: "manual" });
  const place = writing.ago(0);
  writing.seconds(10, () => ({ db3: stuckAt(place, { server: { report: STOPPED } }) }));
  const told = listen(writing.cluster);
  ask(writing.cluster, { kind: "datasource-recover", member: "db3" });
  return { writing, told, place };
}

function stepOf({ state }: Writing): PlanKind | "over" {
  const { plan } = state.durable;
  return plan?.kind === "recover" ? `recover-${plan.step.kind}` : "over";
}

/** What db3 says that has done as it was told, and runs. */
function obeying({ cluster }: Writing, { server }: PollPatch): PollPatch {
  return { ...answeredPatch(cluster, "db3"), server: { report: IN_RECOVERY, ...server } };
}

describe("the recovery of a replica", () => {
  // Spec: RECOVER-1
  test("completes once the replica has applied the primary's log, however long that takes, as long as it makes progress", () => {
    const { writing, told, place } = recovering();
    writing.second({ db3: obeying(writing, stuckAt(place, endedPatch("db1"))) });
    expect(stepOf(writing)).toBe("recover-following");
    const until = writing.ago(0);
    for (let applied = place; applied < until; applied += 0x100) {
      expect(stepOf(writing)).toBe("recover-following");
      writing.second({ db3: at(writing.ago(-1), applied, obeying(writing, streamingPatch("db1"))) });
    }
    expect(writing.stateOf("db3")).toBe("offline(none)");
    writing.second({ db3: at(writing.ago(-1), until, obeying(writing, streamingPatch("db1"))) });
    expect(reasonsOf(told, "recovery-completed")).toHaveLength(1);
    expect(writing.stateOf("db3")).toBe("online(none)");
  });

  test("fails, instead of completing, if the replica streams only for moments between replication errors", () => {
    const { writing, told, place } = recovering();
    for (let turn = 0; turn < 40; turn += 1) {
      const patch = turn % 5 === 2 ? streamingPatch("db1") : endedPatch("db1");
      writing.second({ db3: obeying(writing, stuckAt(place, patch)) });
    }
    expect(reasonsOf(told, "recovery-completed")).toEqual([]);
    expect(reasonsOf(told, "recovery-failed")).toMatchObject([{ code: "does-not-stream" }]);
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });

  // Spec: RECOVER-4
  test("times out if replay is paused, names the pause as the reason, and leaves the replica ONLINE", () => {
    const { writing, told, place } = recovering();
    const troubles = [{ code: "replay-paused" as const, detail: "pg_wal_replay_pause() was called" }];
    const health = { troubles, commitWaitMs: null, logStart: null, paddingBytes: 0 };
    writing.seconds(33, () => ({
      db3: at(writing.ago(-1), place, obeying(writing, { server: { ...streamingPatch("db1").server, health } })),
    }));
    expect(endOf(told, "datasource-recover")).toBe("not-in-time");
    expect(reasonsOf(told, "recovery-failed")[0]?.detail).toContain("pg_wal_replay_pause() was called");
    expect(writing.stateOf("db3")).toBe("online(none)");
  });
});

// Spec: RECOVER-1
describe("a member that needs log which the primary has removed", () => {
  function withoutLog() {
    const { writing, told, place } = recovering();
    const gone = () => ({ db1: begins(writing.ago(2)), db3: obeying(writing, stuckAt(place, endedPatch("db1"))) });
    for (let second = 0; second < 13 && stepOf(writing) !== "recover-rebuilding"; second += 1) writing.second(gone());
    expect(stepOf(writing)).toBe("recover-rebuilding");
    expect(writing.state.durable.commands["db3"]).toMatchObject({ kind: "rebuild", upstream: { member: "db1" } });
    expect(reasonsOf(told, "recovery-rebuilding")).toMatchObject([{ bytes: 0 }]);
    return { writing, told, place };
  }

  test("is rebuilt, and then follows", () => {
    const { writing, told } = withoutLog();
    const rebuilt = { ...answeredPatch(writing.cluster, "db3"), incarnation: "rebuilt", ownEpoch: 0 };
    writing.second({ db3: at(writing.ago(0), writing.ago(0), { ...rebuilt, server: { report: STOPPED } }) });
    writing.seconds(3, () => ({ db3: obeying(writing, streamingPatch("db1")) }));
    expect(endOf(told, "datasource-recover")).toBe("succeeded");
    expect(writing.stateOf("db3")).toBe("online(none)");
  });

  test.each(["rebuild-not-allowed", "rewind-not-possible"])(
    "stays FAILED, with the advice to allow clones, if its agent refuses the rebuild with %s",
    (code) => {
      const { writing, told, place } = withoutLog();
      writing.second({ db3: stuckAt(place, answeredPatch(writing.cluster, "db3", { outcome: "failed", code })) });
      expect(endOf(told, "datasource-recover")).toBe("rebuild-refused");
      const [failed] = reasonsOf(told, "recovery-failed");
      expect(failed?.detail).toMatch(/the primary has removed the log that it needs next: .*set rebuild = "clone"/);
      expect(writing.stateOf("db3")).toBe("failed(log-removed)");
    },
  );

  test("is rebuilt at most once per recovery", () => {
    const { writing, told, place } = withoutLog();
    const rebuilt = { ...answeredPatch(writing.cluster, "db3"), incarnation: "rebuilt", ownEpoch: 0 };
    writing.second({ db3: stuckAt(place + 0x100, { ...rebuilt, server: { report: STOPPED } }) });
    writing.seconds(20, () => ({
      db1: begins(writing.ago(2)),
      db3: obeying(writing, stuckAt(place + 0x100, endedPatch("db1"))),
    }));
    expect(endOf(told, "datasource-recover")).toBe("does-not-stream");
    expect(reasonsOf(told, "recovery-rebuilding")).toHaveLength(1);
    expect(writing.stateOf("db3")).toBe("failed(log-removed)");
  });
});

test("if a member's WAL ends exactly at a segment boundary, its rebuild starts one byte earlier, so that the last segment is kept", () => {
  const writing = new Writing();
  ask(writing.cluster, { kind: "set-policy", policy: "manual" });
  const stuck = stuckAt(0x4000000, endedPatch("db1"));
  writing.second({ db3: stuck }, 0x2000000);
  writing.seconds(15, () => ({ db1: begins(writing.ago(0)), db3: stuck }));
  ask(writing.cluster, { kind: "datasource-recover", member: "db3" });
  writing.second({ db1: begins(writing.ago(0)), db3: stuck });
  expect(writing.state.durable.commands["db3"]).toMatchObject({
    kind: "rebuild",
    fork: { timeline: 1, lsn: "0/3FFFFFF" },
  });
});

test("a hand-promoted member with the same timeline number as the primary is rebuilt from the position of its own promotion", () => {
  const cluster = secondReign();
  const past: [number, string][] = [[1, "0/3000000"]];
  const health = { troubles: [], commitWaitMs: null, logStart: "0/2000000", paddingBytes: 0 };
  const own = { position: position("0/3000800", 2, past), applied: 0x3000800, wroteOutsideReign: true, health };
  pass(cluster, 1_000);
  poll(cluster, "db2");
  poll(cluster, "db3", { server: own });
  expect(cluster.state.durable.members["db3"]).toMatchObject({ state: "failed", reason: { kind: "diverged" } });
  ask(cluster, { kind: "datasource-recover", member: "db3" });
  poll(cluster, "db3");
  expect(cluster.state.durable.commands["db3"]).toMatchObject({
    kind: "rebuild",
    fork: { timeline: 1, lsn: "0/3000000" },
  });
});

test("a member that was promoted by hand and wrote is rebuilt from where it left the primary's log", () => {
  const { writing, told } = recovering();
  const own = position("0/3002800", 2, [[1, "0/3002000"]]);
  writing.second({ db3: obeying(writing, { server: { ...streamingPatch("db1").server, position: own } }) });
  expect(reasonsOf(told, "recovery-rebuilding")).toMatchObject([
    { fork: { timeline: 1, lsn: "0/3002000" }, bytes: 0x800 },
  ]);
  expect(writing.state.durable.commands["db3"]).toMatchObject({ kind: "rebuild" });
});
