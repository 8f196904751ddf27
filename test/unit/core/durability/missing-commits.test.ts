/** A member that may lack acknowledged commits is promoted only by an operator who accepts their loss. Spec: SYNC-15 */
import { describe, expect, test } from "vitest";
import { computeOutlook } from "#shared/core/cluster/problems/outlook.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { type ProblemReport, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import {
  ask,
  type Cluster,
  epochOf,
  IN_RECOVERY,
  MEMBERS,
  pass,
  phaseOf,
  position,
  setDurable,
  STOPPED,
} from "../builders.ts";
import { listen, reasonsOf } from "../listening.ts";
import { failing, type Fault, killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { round, synchronous, talk } from "../synchronous.ts";

const AHEAD = position("0/3000100");
const TAIL = { timeline: 1, lsn: AHEAD.lsn };
const HOST_LOST: Fault = {
  silent: ["db1"],
  usesSyncSets: true,
  // Nobody can stream from that host.
  obey: (_, command) => (command.kind === "follow" && command.upstream.member === "db1" ? {} : undefined),
};
const FAILOVER = { kind: "failover", to: null } as const;

function pair(onLoss: "block" | "degrade" = "degrade"): Cluster {
  const cluster = synchronous({ onLoss });
  for (const name of MEMBERS) say(cluster, name, { protocol: PROTOCOL_VERSION });
  for (const member of ["db3", "db4"]) ask(cluster, { kind: "datasource-shun", member });
  round(cluster);
  round(cluster);
  return cluster;
}

function stopReplica(cluster: Cluster): void {
  pass(cluster, 100);
  talk(cluster, "db2", { server: { report: STOPPED, receiver: { state: "none" } } });
}

/** The server of db2 has crashed, db1 has committed alone, and db2 is back without those commits. */
function degraded(): Cluster {
  const cluster = pair();
  stopReplica(cluster);
  talk(cluster, "db1");
  talk(cluster, "db1", { server: { position: AHEAD } });
  talk(cluster, "db2", { server: { report: IN_RECOVERY } });
  return cluster;
}

function loseHost(cluster: Cluster): Cluster {
  const isOver = (phase = phaseOf(cluster)) => phase.kind === "vacant" || epochOf(cluster) > 1;
  liveUntil(cluster, isOver, HOST_LOST);
  return cluster;
}

function report(cluster: Cluster, trouble: Omit<ProblemReport, "detail">): Cluster {
  const health = { ...UNKNOWN_HEALTH, troubles: [{ detail: "", breaks: ["G2" as const], ...trouble }] };
  // This is far beyond the limit of asynchronous replication.
  talk(cluster, "db1", { server: { health, position: position("0/9000000") } });
  talk(cluster, "db2", { server: { receiver: { state: "none" } } });
  return cluster;
}

function refusalFor(cluster: Cluster, request: OperatorRequest) {
  const { answer } = ask(cluster, request);
  return answer.kind === "refused" ? answer.refusal : null;
}

const BLOCKED = { kind: "vacant", code: "commits-missing" };

describe("after the host of a primary that has committed alone is lost,", () => {
  test("nobody is promoted, however long that lasts, and also by a restarted coordinator", () => {
    const cluster = loseHost(degraded());
    live(cluster, 200_000, HOST_LOST);
    restartCoordinator(cluster);
    live(cluster, 60_000, HOST_LOST);
    expect([phaseOf(cluster), epochOf(cluster)]).toMatchObject([BLOCKED, 1]);
  });

  test("`ls` and `why` say what is awaited, and what accepting would lose", () => {
    const { state } = loseHost(degraded());
    const [problem] = listProblems(state);
    expect(problem).toMatchObject({ code: "commits-missing", commands: ["failover --accept-loss"] });
    expect(problem?.detail).toMatch(
      /db1 has let commits succeed without a replica since .*db2 lacks 256 bytes .* Waiting for db1 to return/,
    );
    expect(computeOutlook(state, [])).toMatchObject({ successor: null, detail: problem?.detail });
  });

  test.each([null, "db2"])("a plain `failover` to %s is refused, and names the commands that accept the loss", (to) => {
    const refusal = refusalFor(loseHost(degraded()), { ...FAILOVER, to });
    expect(refusal?.code).toBe("loss-not-accepted");
    expect(refusal?.detail).toMatch(/`failover --accept-loss`.*`failover --force`.*welcome --force`/);
  });

  test("a plain `failover` is also refused while the budget delays the election", () => {
    const cluster = degraded();
    setDurable(cluster, { failoversWallMs: Array.from({ length: 20 }, () => cluster.state.live.wallMs) });
    liveUntil(cluster, () => phaseOf(cluster).kind === "collecting", HOST_LOST);
    expect(refusalFor(cluster, FAILOVER)?.code).toBe("loss-not-accepted");
    expect(refusalFor(cluster, { ...FAILOVER, acceptLoss: true })).toBeNull();
  });

  test.each<[string, OperatorRequest[], boolean]>([
    ["failover --accept-loss", [{ ...FAILOVER, acceptLoss: true }], false],
    ["failover --force", [FAILOVER], true],
    [
      "welcome --force",
      (["datasource-shun", "datasource-welcome"] as const).map((kind) => ({ kind, member: "db2" })),
      true,
    ],
  ])("`%s` promotes the replica, and the loss is recorded", (_, requests, force) => {
    const cluster = loseHost(degraded());
    for (const request of requests) ask(cluster, request, { force });
    live(cluster, 5_000, HOST_LOST);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2", opened: true });
    expect(cluster.state.durable.members["db1"]?.lostWrites).toHaveLength(1);
  });

  test("`failover --force` is enough while its reign has not ended", () => {
    const cluster = degraded();
    setDurable(cluster, { electorate: { ...cluster.state.durable.electorate, members: ["db1"] } });
    live(cluster, 20_000, HOST_LOST);
    expect(refusalFor(cluster, { ...FAILOVER, acceptLoss: true })?.code).toBe("needs-force");
    ask(cluster, FAILOVER, { force: true });
    live(cluster, 5_000, HOST_LOST);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });

  test("in MANUAL, `ls` advises the command that works", () => {
    const cluster = degraded();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    expect(listProblems(loseHost(cluster).state)[0]).toMatchObject({
      code: "not-automatic",
      commands: ["failover --accept-loss", "datasource db1 recover"],
    });
  });

  test("the old primary resumes when it returns", () => {
    const cluster = loseHost(degraded());
    killServer(cluster, "db1");
    liveUntil(cluster, () => epochOf(cluster) > 1, { usesSyncSets: true });
    expect(phaseOf(cluster)).toMatchObject({ primary: "db1" });
  });

  test("its log is fetched if it returns and its server does not start", () => {
    const cluster = loseHost(degraded());
    const told = listen(cluster);
    killServer(cluster, "db1");
    say(cluster, "db1", { peer: { host: "db1.example", port: 1 }, server: { tail: TAIL } });
    liveUntil(cluster, () => epochOf(cluster) > 1, {
      usesSyncSets: true,
      obey: (host, command) => {
        if (command.kind === "fetch-tail") say(cluster, host, { server: { position: AHEAD } });
        return command.kind === "start" ? failing(command) : undefined;
      },
    });
    expect(phaseOf(cluster)).toMatchObject({ primary: "db2" });
    expect(reasonsOf(told, "tail-salvaged")).toHaveLength(1);
  });
});

describe("the replica takes over by itself", () => {
  test("if it has the end of the dead server's log", () => {
    const cluster = degraded();
    say(cluster, "db2", { server: { position: AHEAD } });
    killServer(cluster, "db1");
    liveUntil(cluster, () => epochOf(cluster) > 1, { usesSyncSets: true });
    expect(phaseOf(cluster)).toMatchObject({ primary: "db2" });
  });

  test("if it has the position from which commits have waited again", () => {
    const cluster = degraded();
    const { syncSets } = cluster.state.durable;
    setDurable(cluster, { syncSets: [...syncSets, { ...syncSets[0]!, version: 99, from: AHEAD }] });
    say(cluster, "db2", { server: { position: AHEAD } });
    expect(phaseOf(loseHost(cluster))).toMatchObject({ primary: "db2" });
  });

  test("if its server has crashed only after the primary's last poll", () => {
    const cluster = pair();
    stopReplica(cluster);
    talk(cluster, "db2", { server: { report: IN_RECOVERY } });
    expect(phaseOf(loseHost(cluster))).toMatchObject({ primary: "db2" });
  });

  test("if commits have waited for the primary's own disk", () => {
    const cluster = pair();
    talk(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, ackWaitMs: 13_000, commitWaitMs: 5_000 } } });
    expect(phaseOf(loseHost(cluster))).toMatchObject({ primary: "db2" });
  });

  test.each(["commits-do-not-wait", "sessions-do-not-wait", "fsync-off"] as const)("despite %s", (code) => {
    const cluster = loseHost(report(pair(), { code }));
    expect(phaseOf(cluster)).toMatchObject({ primary: "db2" });
    expect(cluster.state.durable.members["db1"]?.lostWrites).toHaveLength(1);
  });

  test("although a read quorum is missing, if it has the whole log", () => {
    const cluster = synchronous();
    round(cluster);
    killServer(cluster, "db1");
    const obey: Fault["obey"] = (host) => (host === "db1" ? {} : undefined);
    liveUntil(cluster, () => epochOf(cluster) > 1, { silent: ["db4"], usesSyncSets: true, obey });
    expect(phaseOf(cluster)).toMatchObject({ primary: "db2" });
  });
});

describe("nobody is promoted after the primary's host is lost", () => {
  test.each<[string, Omit<ProblemReport, "detail">]>([
    ["somebody has turned the wait off", { code: "standby-names-changed" }],
    ["no commit waits by default", { code: "commits-do-not-wait", names: ["server"] }],
  ])("with `block` either, if %s", (_, trouble) => {
    expect(phaseOf(loseHost(report(pair("block"), trouble)))).toMatchObject(BLOCKED);
  });

  test("if the replica has a replication filter", () => {
    const cluster = pair();
    const troubles = [{ code: "replication-filters" as const, detail: "" }];
    talk(cluster, "db2", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
    expect(phaseOf(loseHost(cluster))).toMatchObject(BLOCKED);
  });

  test("if nobody was heard for so long that an operator may have released its commits", () => {
    const [brief, long] = [pair(), pair()];
    pass(brief, 80_000);
    pass(long, 110_000);
    expect([brief, long].map(loseHost).map(phaseOf)).toMatchObject([{ primary: "db2" }, BLOCKED]);
  });

  test("if the coordinator has taken over by force, and has never heard the primary", () => {
    const cluster = pair();
    restartCoordinator(cluster);
    setDurable(cluster, { installation: { ...cluster.state.durable.installation, standing: "forced" } });
    expect(phaseOf(loseHost(cluster))).toMatchObject(BLOCKED);
  });
});

test("nobody is promoted if the dead server's log is longer, and can neither be fetched nor served", () => {
  const cluster = degraded();
  killServer(cluster, "db1");
  live(cluster, 150_000, { usesSyncSets: true, obey: (_, command) => failing(command) });
  expect(phaseOf(cluster)).toMatchObject(BLOCKED);
});

test("if the old primary returns with an older copy of its data, only the command that `ls` prints ends the outage", () => {
  const cluster = loseHost(degraded());
  killServer(cluster, "db1");
  say(cluster, "db1", { server: { position: position("0/3000080") } });
  live(cluster, 20_000, { usesSyncSets: true, obey: HOST_LOST.obey! });
  expect([phaseOf(cluster), listProblems(cluster.state)[0]?.remedy]).toMatchObject([
    BLOCKED,
    expect.stringMatching(/^If newer data/),
  ]);
  ask(cluster, { ...FAILOVER, acceptLoss: true });
  live(cluster, 10_000, { usesSyncSets: true });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", opened: true });
});

test("a primary that has committed alone is not deposed while its disk hangs", () => {
  const cluster = degraded();
  talk(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, commitWaitMs: 60_000 } } });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1" });
});

test("`why` says beforehand that the loss of the primary's host would stop the failover", () => {
  expect(computeOutlook(degraded().state, [])).toMatchObject({ successor: null, code: "commits-missing" });
});

test("a lost primary is not called writable if its lease ends before it counts as silent", () => {
  const cluster = degraded();
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, silentMs: 60_000 } });
  const { events } = listen(cluster);
  loseHost(cluster);
  const passedOver = events.filter((event) => event.kind === "candidate-passed-over" && event.member === "db1");
  expect(passedOver).toMatchObject([{ why: "silent" }]);
});
