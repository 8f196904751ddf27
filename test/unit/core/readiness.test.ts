/** What operators are told of a failover that has not happened. Spec: STATE-7 */
import { describe, expect, test } from "vitest";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { changeHosts } from "#shared/core/cluster/requests/hosts.ts";
import { newContext } from "#shared/core/cluster/state/context.ts";
import { computeOutlook } from "#shared/core/cluster/problems/outlook.ts";
import { evaluateReadiness, type ReadinessView } from "#shared/core/cluster/views/readiness.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import {
  ask,
  clocksAt,
  createdCluster,
  nextPoll,
  pass,
  position,
  runningCluster,
  send,
  setDurable,
  type Cluster,
} from "./builders.ts";
import { killServer, live, liveUntil, say } from "./living.ts";
import { synchronous } from "./synchronous.ts";

function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

/** The coordinator's wall clock shows what the agents' show. */
function readiness({ state, atMs }: Cluster, aheadMs = 0): ReadinessView {
  const seen = structuredClone(state.live);
  const shiftMs = clocksAt(atMs).wallMs + aheadMs - seen.wallMs;
  for (const dated of [seen, ...Object.values(seen.hosts).flatMap(({ issued }) => issued)]) dated.wallMs += shiftMs;
  return evaluateReadiness({ ...state, live: seen });
}

function configure(cluster: Cluster, name: string, to: { priority?: number; neverPrimary?: boolean }): void {
  const work = newContext(cluster.state);
  expect(changeHosts(work, { change: { kind: "set-member", name, ...to }, by: "operator" })).toEqual({ kind: "none" });
  cluster.state = { durable: work.durable, lease: work.lease, live: work.live };
}

function verdicts(cluster: Cluster): Record<string, string> {
  return Object.fromEntries(readiness(cluster).members.map(({ member, verdict }) => [member, verdict]));
}

function aboutMember(cluster: Cluster, name: string): ReadinessView["members"][number] | undefined {
  return readiness(cluster).members.find(({ member }) => member === name);
}

describe("in a healthy dataservice", () => {
  test("the readiness report has no findings, and predicts the successor that a real failover elects", () => {
    const cluster = healthy();
    configure(cluster, "db3", { priority: 200 });
    live(cluster, 100);
    expect(readiness(cluster)).toMatchObject({
      ready: true,
      findings: [],
      successor: "db3",
      detail: "If db1 fails now, db3 takes over. With async, the newest commits can be lost with db1's host.",
    });
    expect(verdicts(cluster)).toEqual({ db1: "primary", db2: "candidate", db3: "successor", db4: "candidate" });
    expect(aboutMember(cluster, "db2")?.detail).toContain("its priority is 200, that of db2 100");
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.epoch === 2);
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db3" });
  });

  test("replicas that report at different moments under write load count as equally advanced", () => {
    const cluster = healthy();
    const ahead = { position: position("0/5000000"), applied: 83_886_080 };
    pass(cluster, 10);
    // db4 polls after the primary has written more, db2 and db3 have polled before.
    for (const host of ["db1", "db4"])
      send(cluster, { kind: "poll", poll: nextPoll(cluster, host, { server: ahead }) });
    expect(readiness(cluster)).toMatchObject({ ready: true, successor: "db2" });
  });
});

test("the readiness report warns that a successor which has stopped replicating may lack the last commits", () => {
  const cluster = healthy();
  for (const name of ["db3", "db4"]) configure(cluster, name, { neverPrimary: true });
  say(cluster, "db1", { server: { position: position("0/3000700") } });
  say(cluster, "db2", { server: { receiver: { state: "ended", upstream: "db1" } } });
  for (const host of ["db1", "db2"]) send(cluster, { kind: "poll", poll: nextPoll(cluster, host) });
  const { members } = cluster.state.durable;
  const failed = { ...members["db2"]!, state: "failed", reason: { kind: "not-replicating" } } as const;
  setDurable(cluster, { members: { ...members, db2: failed } });
  expect(aboutMember(cluster, "db2")).toMatchObject({
    verdict: "successor",
    detail: "db2 is the first to take over. It is FAILED, so it may lack the last commits.",
    remedy: expect.stringContaining("`datasource db2 recover`"),
  });
});

describe("a member that cannot take over is listed with the reason and a remedy", () => {
  test.each<[string, (cluster: Cluster) => void, { code: string; remedy: string }]>([
    [
      "set never to be the primary",
      (cluster) => configure(cluster, "db2", { neverPrimary: true }),
      { code: "never-primary", remedy: "`member set db2 never-primary off`" },
    ],
    [
      "shunned by an operator",
      (cluster) => void ask(cluster, { kind: "datasource-shun", member: "db2" }),
      { code: "not-in-electorate", remedy: "`datasource db2 recover`" },
    ],
    ["silent", (cluster) => live(cluster, 5_000, { silent: ["db2"] }), { code: "silent", remedy: "Start the agent" }],
  ])("if it is %s", (_, happen, { code, remedy }) => {
    const cluster = healthy();
    happen(cluster);
    live(cluster, 100, { silent: code === "silent" ? ["db2"] : [] });
    expect(aboutMember(cluster, "db2")).toMatchObject({ verdict: "excluded", code });
    expect(aboutMember(cluster, "db2")?.remedy).toContain(remedy);
  });
});

describe("the readiness report says that no member would take over", () => {
  function obstacle(cluster: Cluster): Pick<ReadinessView, "ready" | "successor" | "code"> {
    const { ready, successor, code, findings } = readiness(cluster);
    expect(findings.map((finding) => finding.code)).toContain(code);
    return { ready, successor, code };
  }

  test("because the policy was left in MAINTENANCE", () => {
    const cluster = healthy();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    live(cluster, 100);
    expect(obstacle(cluster)).toEqual({ ready: false, successor: null, code: "not-automatic" });
    expect(readiness(cluster).remedy).toContain("`set policy automatic`");
  });

  test("because all replicas are never-primary", () => {
    const cluster = healthy();
    for (const name of ["db2", "db3", "db4"]) configure(cluster, name, { neverPrimary: true });
    live(cluster, 100);
    expect(obstacle(cluster)).toEqual({ ready: false, successor: null, code: "no-candidate" });
  });

  test("because the only candidate is too far behind", () => {
    const cluster = healthy();
    for (const name of ["db3", "db4"]) configure(cluster, name, { neverPrimary: true });
    const written = nextPoll(cluster, "db1", { server: { position: position("0/9000000") } });
    send(cluster, { kind: "poll", poll: written });
    send(cluster, { kind: "poll", poll: nextPoll(cluster, "db2") });
    expect(obstacle(cluster)).toEqual({ ready: false, successor: null, code: "loss-exceeds-limit" });
    expect(computeOutlook(cluster.state, []).members).toContainEqual(
      expect.objectContaining({ detail: "db2 is the first to take over, but not automatically." }),
    );
  });

  test("while a member that may hold acknowledged commits is silent", () => {
    const cluster = synchronous({ k: 1 });
    live(cluster, 2_000);
    const members = ["db2", "db3"].map((name) => ({ name, incarnation: `incarnation-${name}` }));
    setDurable(cluster, { syncSets: [{ version: 9, epoch: 1, primary: "db1", k: 1, members, from: null }] });
    live(cluster, 4_000, { silent: ["db3"] });
    expect(readiness(cluster).findings.map(({ code }) => code)).toContain("read-quorum-missing");
  });

  test("without a delay, if there have been too many recent failovers", () => {
    const cluster = healthy();
    const { wallMs } = clocksAt(cluster.atMs);
    setDurable(cluster, { failoversWallMs: [wallMs, wallMs, wallMs] });
    expect(obstacle(cluster)).toEqual({ ready: false, successor: "db2", code: "failover-held-back" });
  });
});

describe("the risks in the readiness report", () => {
  test("include a clock that differs from the coordinator's", () => {
    const cluster = healthy();
    expect(readiness(cluster, 1_000).ready).toBe(true);
    const [finding] = readiness(cluster, 63_000).findings;
    expect(finding).toMatchObject({ member: "db1", code: "clock-differs" });
    expect(finding?.detail).toBe("The clock of db1 is 63 s behind the coordinator's.");
  });

  test("do not mistake a delayed poll or reply for a clock difference", () => {
    const cluster = healthy();
    const late = nextPoll(cluster, "db2");
    live(cluster, 6_000, { silent: ["db2", "db3"] });
    send(cluster, { kind: "poll", poll: late });
    send(cluster, { kind: "poll", poll: nextPoll(cluster, "db3", { nonceClocks: clocksAt(cluster.atMs) }) });
    expect(readiness(cluster).findings).toEqual([]);
  });

  test("include a replica's promise to the primary that outlasts the lease and so delays a failover; a shorter one is only a warning", () => {
    const cluster = healthy();
    const after = (remainingMs: number) => {
      say(cluster, "db2", { promises: [{ holder: "db1", epoch: 1, remainingMs }] });
      live(cluster, 50);
      return readiness(cluster);
    };
    const promise = expect.objectContaining({ code: "promises-in-use", member: null });
    expect(after(5_000)).toMatchObject({ ready: true, warnings: expect.arrayContaining([promise]) });
    expect(after(60_000).findings).toEqual([promise]);
  });

  test("include a replica with a large apply backlog, but list a paused one only as paused", () => {
    const cluster = healthy();
    const late = (troubles: { code: ProblemCode; detail: string }[]) =>
      nextPoll(cluster, "db2", { server: { applied: 1, health: { ...UNKNOWN_HEALTH, troubles } } });
    send(cluster, { kind: "poll", poll: late([]) });
    expect(readiness(cluster).findings).toMatchObject([{ code: "replay-late", member: "db2" }]);
    pass(cluster, 10);
    const again = late([{ code: "replay-paused" as const, detail: "pg_wal_replay_pause() was called" }]);
    send(cluster, { kind: "poll", poll: { ...again, seq: again.seq + 1 } });
    expect(readiness(cluster).findings).toMatchObject([{ code: "replay-paused", member: "db2" }]);
  });
});

test("before the bootstrap, readiness fails with not-founded", () => {
  expect(readiness(createdCluster())).toMatchObject({
    ready: false,
    successor: null,
    code: "not-founded",
    members: [],
  });
});

test("without a primary, the readiness report lists only once the reason why no member takes over", () => {
  const cluster = healthy();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  killServer(cluster, "db1");
  live(cluster, 1_000);
  const { code, findings, members } = readiness(cluster);
  expect([code, ...findings.map((finding) => finding.code)]).toEqual(["not-automatic", "not-automatic"]);
  expect(members.find(({ verdict }) => verdict === "successor")).toMatchObject({ member: "db2" });
});
