/** A member that cannot be promoted is not forecast and not tried in a loop, and its log counts. Spec: DEFECT-6 */
import { expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { type Command, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import {
  ask,
  type Cluster,
  epochOf,
  IN_RECOVERY,
  passWithout,
  phaseOf,
  type PollPatch,
  position,
  releasedPatch,
  runningCluster,
  setDurable,
} from "../builders.ts";
import { failing, type Fault, killServer, live, liveUntil, say } from "../living.ts";
import { endStreams, round, synchronous, talk } from "../synchronous.ts";

const AHEAD = position("0/3000700");
/** The old primary's server does not start. */
const DB1_STAYS_DOWN: Fault = { obey: (host) => (host === "db1" ? {} : undefined) };

function stopped(detail = "1032 Can't find record"): NonNullable<PollPatch["server"]> {
  return { health: { ...UNKNOWN_HEALTH, troubles: [{ code: "replay-failed", detail }] } };
}

/** db2 is the only replica that can be elected. */
function pair(db2: NonNullable<PollPatch["server"]> = {}): Cluster {
  const cluster = runningCluster();
  passWithout(cluster, 2_000, []);
  for (const member of ["db3", "db4"]) ask(cluster, { kind: "datasource-shun", member });
  say(cluster, "db2", { server: db2 });
  live(cluster, 200);
  return cluster;
}

function failingPromotions(code: string): Fault {
  const fail = (command: Command): PollPatch => ({
    ...failing(command, code),
    attempted: command.epoch,
    released: command.epoch,
    releaseCause: "promotion-failed",
    server: { health: UNKNOWN_HEALTH },
  });
  return { obey: (host, command) => (host === "db1" ? {} : command.kind === "promote" ? fail(command) : undefined) };
}

function untilVacant(cluster: Cluster, fault: Fault = DB1_STAYS_DOWN): void {
  liveUntil(cluster, () => phaseOf(cluster).kind === "vacant", fault);
}

function expectQuickReturn(cluster: Cluster): void {
  say(cluster, "db1", { server: { report: IN_RECOVERY } });
  live(cluster, 500);
  expect(activePrimary(cluster.state)).toBe("db1");
}

test("a replica whose replay has stopped at an error is DIMINISHED, and is not forecast as the successor", () => {
  const { state } = pair(stopped());
  expect(buildStatus(state, "coordinator").datasources[1]).toMatchObject({ status: "diminished" });
  expect(evaluateReadiness(state)).toMatchObject({
    successor: null,
    detail: "If db1 fails now, no member takes over: db2 has the most log, but cannot be promoted.",
    members: [{}, { verdict: "excluded", code: "cannot-be-promoted" }, {}, {}],
  });
});

test("a failover skips a replica whose replay has failed, and the old primary takes over again as soon as it is back", () => {
  const cluster = pair(stopped());
  killServer(cluster, "db1");
  untilVacant(cluster);
  live(cluster, 1_000, DB1_STAYS_DOWN);
  expect(epochOf(cluster)).toBe(1);
  expect(cluster.state.durable.commands["db1"]?.kind).toBe("start");
  expect(listProblems(cluster.state).flatMap(({ commands }) => commands)).not.toContain("datasource db2 recover");
  expectQuickReturn(cluster);
});

test("a failover skips a replica whose files were deleted, and the old primary takes over again as soon as it is back", () => {
  const cluster = pair({ health: { ...UNKNOWN_HEALTH, troubles: [{ code: "data-deleted", detail: "" }] } });
  expect(evaluateReadiness(cluster.state).successor).toBeNull();
  killServer(cluster, "db1");
  untilVacant(cluster);
  expect(epochOf(cluster)).toBe(1);
  expectQuickReturn(cluster);
});

test.each([
  ["a lock", "1205 Lock wait timeout exceeded"],
  ["a stop within a transaction", "1756 The replica coordinator and worker threads are stopped"],
])("a promotion is still attempted after a replay error caused by %s", (_, error) => {
  const cluster = pair(stopped(error));
  expect(evaluateReadiness(cluster.state).successor).toBe("db2");
  killServer(cluster, "db1");
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2", DB1_STAYS_DOWN);
});

test("a manual failover tries once to promote a replica whose replay had failed, even if its restarted server reports no error", () => {
  const [cluster, fault] = [pair(stopped()), failingPromotions("not-applied")];
  killServer(cluster, "db1");
  untilVacant(cluster);
  expect(ask(cluster, { kind: "failover", to: null }).answer.kind).toBe("accepted");
  live(cluster, 3_000, fault);
  expect([epochOf(cluster), phaseOf(cluster)]).toMatchObject([2, { code: "promotion-failed" }]);
  expectQuickReturn(cluster);
});

test("promotions that keep failing get growing pauses, and count as one failover", () => {
  const [cluster, fault] = [pair(), failingPromotions("fork-not-reached")];
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, budget: 1 } });
  killServer(cluster, "db1");
  live(cluster, 9_000, fault);
  expect([epochOf(cluster), cluster.state.durable.failoversWallMs.length]).toEqual([4, 1]);
  expect(listProblems(cluster.state)[0]?.detail).toMatch(
    /failed 3 times \(fork-not-reached\)\. Waiting for the next attempt with db2, for up to 1\d s more\.$/,
  );
  expectQuickReturn(cluster);
});

test("the promotion of a member with a full disk is attempted once, and again as soon as it has space", () => {
  const full = { health: { ...UNKNOWN_HEALTH, troubles: [{ code: "disk-full" as const, detail: "/data" }] } };
  const cluster = pair(full);
  const { obey } = failingPromotions("fenced");
  killServer(cluster, "db1");
  live(cluster, 60_000, {
    obey: (host, command) => ({ ...obey?.(host, command), ...(host === "db2" && { server: full }) }),
  });
  expect(epochOf(cluster)).toBe(2);
  expect(listProblems(cluster.state)[0]?.detail).toContain(
    "db2 has the most log, but cannot be promoted: its disk is full",
  );
  say(cluster, "db2", { server: { health: UNKNOWN_HEALTH } });
  live(cluster, 1_000, DB1_STAYS_DOWN);
  expect(activePrimary(cluster.state)).toBe("db2");
});

test("if one replica's replay has failed, a healthy replica with as much log is forecast as the successor, and takes over", () => {
  const cluster = runningCluster();
  say(cluster, "db2", { server: stopped() });
  live(cluster, 200);
  expect(evaluateReadiness(cluster.state).successor).toBe("db3");
  killServer(cluster, "db1");
  live(cluster, 1_000, DB1_STAYS_DOWN);
  expect([activePrimary(cluster.state), epochOf(cluster)]).toEqual(["db3", 2]);
});

test("if only a replica whose replay has failed has the newest log, the failover waits until an operator shuns it, and reports the loss", () => {
  const cluster = runningCluster();
  const ended = { state: "ended", upstream: "db1" } as const;
  for (const host of ["db3", "db4"]) say(cluster, host, { server: { receiver: ended } });
  say(cluster, "db1", { server: { position: AHEAD } });
  say(cluster, "db2", { server: stopped() });
  killServer(cluster, "db1");
  untilVacant(cluster);
  expect(listProblems(cluster.state)[0]?.commands).toEqual(["failover", "datasource db2 shun"]);
  // While the old primary's agent reports, its longer log would be awaited too.
  passWithout(cluster, 11_000, ["db1"]);
  ask(cluster, { kind: "datasource-shun", member: "db2" });
  liveUntil(cluster, () => activePrimary(cluster.state) === "db3", { silent: ["db1"] });
  expect(listProblems(cluster.state).map(({ code }) => code)).toContain("writes-lost");
});

test("the election stops if an acknowledged commit may exist only on a replica whose replay has failed", () => {
  const cluster = synchronous();
  for (let turn = 0; turn < 3; turn += 1) round(cluster);
  talk(cluster, "db2", { server: { ...stopped(), position: AHEAD } });
  talk(cluster, "db1", releasedPatch(1));
  endStreams(cluster);
  expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "promotion-failed" });
});

// Spec: REBUILD-1
test.each([
  ["clone", true],
  ["refuse", false],
] as const)(
  "auto_rebuild recovers a replica whose replay has failed only if its agent allows a rebuild (rebuild = %s, recovered: %s)",
  (method, isRecovered) => {
    const cluster = pair(stopped());
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRebuild: true } });
    say(cluster, "db2", { rebuild: { method, hasData: true } });
    passWithout(cluster, 1_000, []);
    expect(cluster.state.durable.plan?.kind === "recover").toBe(isRecovered);
  },
);
