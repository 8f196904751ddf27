/** Rebuilds without an operator. */
import { describe, expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { toStandbyCopy } from "#shared/core/cluster/coordinators/standby.ts";
import { buildAutomaticRebuild } from "#shared/core/cluster/operations/auto-rebuild.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { MAX_HELD_LOSSES } from "#shared/domain/auto-rebuild.ts";
import { type Command, UNKNOWN_HEALTH, type Repair, type RebuildMethod } from "#shared/domain/messages.ts";
import {
  ask,
  type Cluster,
  MEMBERS,
  pass,
  phaseOf,
  poll,
  type PollPatch,
  position,
  releasedPatch,
  runningCluster,
  send,
  setDurable,
  STOPPED,
} from "../builders.ts";
import { givenTo, listen, reasonsOf, refusalOf } from "../listening.ts";
import {
  failing,
  type Fault,
  further,
  killServer,
  live,
  liveUntil,
  restartCoordinator,
  say,
  serverOf,
} from "../living.ts";
import { endStreams, round, synchronous, talk } from "../synchronous.ts";

function allow(cluster: Cluster, method: RebuildMethod = "clone"): Cluster {
  for (const host of MEMBERS) say(cluster, host, { rebuild: { method, hasData: true } });
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRebuild: true } });
  return cluster;
}

/** db2 has replaced db1, which has 4096 bytes of its own. */
function diverged(end = (cluster: Cluster): unknown => killServer(cluster, "db1")): Cluster {
  const cluster = runningCluster();
  end(cluster);
  liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
  const own = serverOf(cluster, "db1").position;
  say(cluster, "db1", { server: { position: own && { ...own, lsn: further(own.lsn, 0x1000) } } });
  live(cluster, 500);
  return cluster;
}

const DAMAGED: PollPatch = { server: { isDamaged: true, report: STOPPED } };
const isCopy = ({ kind }: Command) => kind === "rebuild" || kind === "provision";
const ENDLESS: Fault = {
  obey: (_, { id, op, kind }) =>
    kind === "rebuild" || kind === "provision"
      ? { results: [{ id, op, outcome: "accepted", code: "", value: "", detail: "" }], server: { isDamaged: true } }
      : undefined,
};
const isOnline = (cluster: Cluster, name: string) => () => cluster.state.durable.members[name]?.state === "online";
const problemOf = (cluster: Cluster, name: string) => listProblems(cluster.state).find(({ member }) => member === name);

// Spec: STATE-4
test("a primary that was replaced because its host went silent is recovered automatically only once its agent reports again", () => {
  const cluster = allow(synchronous());
  round(cluster);
  const told = listen(cluster);
  live(cluster, 8_500, { silent: ["db1"] });
  expect(reasonsOf(told, "failover-completed")).toHaveLength(1);
  expect(reasonsOf(told, "recovery-started")).toEqual([]);
  expect(problemOf(cluster, "db1")?.remedy).toContain("member replace db1");
  live(cluster, 2_000);
  expect(reasonsOf(told, "recovery-started")).toHaveLength(1);
});

// Spec: REBUILD-1
describe("with auto_rebuild, a member", () => {
  test.each<[string, PollPatch]>([
    ["rebuilds are disabled", { rebuild: { method: "refuse", hasData: true } }],
    ["is empty", { ...DAMAGED, rebuild: { method: "clone", hasData: false } }],
    ["it needs a clone", { ...DAMAGED, rebuild: { method: "rewind", hasData: true } }],
  ])('is not rebuilt if its agent cannot or may not do that, and the remedy in `ls` contains "%s"', (why, patch) => {
    const cluster = allow(diverged());
    const told = listen(cluster);
    say(cluster, "db1", patch);
    live(cluster, 2_000);
    expect(told.commands.filter(({ command }) => isCopy(command))).toEqual([]);
    expect(problemOf(cluster, "db1")?.remedy).toContain(why);
  });

  test("whose data directory is empty is not rebuilt by `recover` from the position that its agent remembers", () => {
    const cluster = allow(diverged());
    const told = listen(cluster);
    say(cluster, "db1", { ...DAMAGED, rebuild: { method: "clone", hasData: false } });
    live(cluster, 2_000);
    expect(problemOf(cluster, "db1")?.commands).toEqual(["datasource db1 provision"]);
    ask(cluster, { kind: "datasource-recover", member: "db1" });
    live(cluster, 2_000);
    expect(told.commands.filter(({ command }) => isCopy(command))).toEqual([]);
    expect(reasonsOf(told, "recovery-failed")).toMatchObject([{ detail: expect.stringContaining("is empty") }]);
  });

  test("whose data directory is empty gets the same advice once auto_rebuild is off", () => {
    const cluster = diverged();
    say(cluster, "db1", { ...DAMAGED, rebuild: { method: "clone", hasData: false } });
    live(cluster, 2_000);
    expect(problemOf(cluster, "db1")?.commands).toEqual(["datasource db1 provision"]);
  });

  test.each([
    ["with writes of its own", diverged],
    ["without writes of its own", runningCluster],
  ])("whose host is lost %s is recovered without a command, and `ls` suggests none", (_, failed) => {
    const cluster = failed();
    live(cluster, 20_000, { silent: ["db1"] });
    expect(problemOf(cluster, "db1")?.remedy).toMatch(/run `datasource db1 recover`/i);
    expect(problemOf(allow(cluster), "db1")).toMatchObject({
      remedy: expect.stringContaining("recovered automatically"),
      commands: [],
    });
    liveUntil(cluster, isOnline(cluster, "db1"));
  });

  test("that was the primary until an operator ran `fail` stays out of service until an operator recovers it", () => {
    const cluster = allow(diverged((each) => ask(each, { kind: "datasource-fail", member: "db1" })));
    const told = listen(cluster);
    live(cluster, 2_000);
    expect(givenTo(told, "db1")).toEqual([]);
    ask(cluster, { kind: "datasource-recover", member: "db1" });
    liveUntil(cluster, isOnline(cluster, "db1"));
    expect(cluster.state.durable.members["db1"]).not.toHaveProperty("isKeptOut");
    expect(told.commands.filter(({ command }) => "automatic" in command)).toEqual([]);
  });

  // Spec: STANDBY-5
  test("on which an operator ran `fail` stays SHUNNED after a standby coordinator takes over with state from before the failover", () => {
    const address = { url: "https://mon1", ca: null };
    let copy = runningCluster().state;
    const cluster = diverged((each) => {
      send(allow(each), { kind: "paired", pair: { id: 1, own: address, other: address, isEnded: false }, other: null });
      ask(each, { kind: "datasource-fail", member: "db1" });
      copy = { ...each.state, durable: toStandbyCopy(each.state.durable, null) };
    });
    cluster.state = copy;
    restartCoordinator(cluster);
    ask(cluster, { kind: "coordinator-takeover", random: 0 });
    const told = listen(cluster);
    live(cluster, 5_000);
    expect(cluster.state.durable).toMatchObject({ policy: "automatic", restoration: null, phase: { primary: "db2" } });
    expect([cluster.state.durable.members["db1"]?.state, givenTo(told, "db1")]).toEqual(["shunned", []]);
  });

  test.each([
    ["rebuild", "log-not-kept", ["start", "rebuild", "provision", "start", "follow"]],
    ["start", "exited", ["start", "start", "start", "provision", "start", "follow"]],
  ])("is cloned after the command `%s` fails on it with the error %s", (kind, code, commands) => {
    const cluster = allow(diverged());
    const told = listen(cluster);
    liveUntil(cluster, isOnline(cluster, "db1"), {
      obey: (_, command) =>
        command.kind === kind && !givenTo(told, "db1").includes("provision") ? failing(command, code) : undefined,
    });
    expect(givenTo(told, "db1")).toEqual(commands);
  });

  test.each([
    ["replay-failed", true],
    ["login-refused", false],
  ] as const)(
    "whose replication is stuck is cloned only if a clone can help (error %s, cloned: %s)",
    (code, isCopied) => {
      const cluster = allow(runningCluster());
      const told = listen(cluster);
      const health = { ...UNKNOWN_HEALTH, troubles: [{ code, detail: "" }] };
      say(cluster, "db3", { server: { health, receiver: { state: "none" } } });
      live(cluster, 50_000, { obey: (_, command) => (command.kind === "follow" ? failing(command) : undefined) });
      expect(givenTo(told, "db3").includes("provision")).toBe(isCopied);
    },
  );
});

// Spec: REBUILD-2
test("an automatic pg_rewind waits until another intact replica exists", () => {
  const cluster = diverged();
  const away = { silent: ["db3", "db4"] };
  live(cluster, 5_000, away);
  live(allow(cluster, "rewind"), 2_000, away);
  expect(problemOf(cluster, "db1")?.facts).toMatchObject({ autoRebuild: "last-copy" });
  liveUntil(cluster, isOnline(cluster, "db1"));
});

// Spec: REBUILD-2
test("only one member is cloned at a time, however long it takes", () => {
  const cluster = allow(runningCluster());
  const told = listen(cluster);
  for (const host of ["db3", "db4"]) say(cluster, host, DAMAGED);
  live(cluster, 65_000, ENDLESS);
  expect([givenTo(told, "db3"), givenTo(told, "db4")]).toEqual([["provision"], []]);
  expect(problemOf(cluster, "db4")).toMatchObject({
    remedy: expect.stringContaining("another member is being rebuilt"),
    commands: [],
  });
});

// Spec: REBUILD-3
describe("an automatic clone under way", () => {
  test.each<[OperatorRequest, string[]]>([
    [{ kind: "datasource-fail", member: "db2" }, ["cancel"]],
    [{ kind: "datasource-shun", member: "db1" }, ["cancel"]],
    [{ kind: "datasource-shun", member: "db4" }, []],
  ])(
    "is cancelled only by some operator requests: after %o, the member being cloned gets the commands %o",
    (request, commands) => {
      const cluster = allow(diverged());
      live(cluster, 1_000, ENDLESS);
      const told = listen(cluster);
      ask(cluster, request);
      live(cluster, 1_000, ENDLESS);
      expect(givenTo(told, "db1").slice(0, 1)).toEqual(commands);
    },
  );

  test("does not delay the coordinator in suspecting that a silent primary has failed", () => {
    const cluster = allow(synchronous());
    round(cluster);
    talk(cluster, "db4", DAMAGED);
    round(cluster);
    expect(cluster.state.durable.plan).toMatchObject({ member: "db4", step: { kind: "provisioning" } });
    pass(cluster, 2_000);
    for (const host of ["db2", "db3"]) talk(cluster, host);
    expect(phaseOf(cluster)).toMatchObject({ isSuspected: true });
  });
});

// Spec: REBUILD-4, LOSS-1
describe("with auto_rebuild, a former primary's lost writes", () => {
  const ACKNOWLEDGE = { kind: "datasource-acknowledge", member: "db1" } as const;

  test("are logged before the rebuild, preserved, and listed as a problem until acknowledged", () => {
    const cluster = allow(diverged());
    const told = listen(cluster);
    const { incarnation } = cluster.polls["db1"] ?? {};
    liveUntil(cluster, isOnline(cluster, "db1"));
    expect(reasonsOf(told, "writes-lost")).toMatchObject([{ member: "db1", amount: { bytes: 0x1000 } }]);
    expect(told.commands.find(({ command }) => isCopy(command))?.command).toMatchObject({
      automatic: { incarnation, held: [incarnation] },
    });
    restartCoordinator(cluster);
    live(cluster, 1_000);
    expect(problemOf(cluster, "db1")).toMatchObject({ code: "writes-lost", commands: ["datasource db1 acknowledge"] });
    expect(refusalOf(ask(cluster, ACKNOWLEDGE))).toBe("accepted");
    expect(problemOf(cluster, "db1")).toBeUndefined();
    expect(refusalOf(ask(cluster, ACKNOWLEDGE))).toBe("wrong-state");
  });

  test("are listed again from the agent's report if the coordinator has forgotten them, until an operator acknowledges them", () => {
    const cluster = allow(diverged());
    liveUntil(cluster, isOnline(cluster, "db1"));
    ask(cluster, ACKNOWLEDGE);
    const told = listen(cluster);
    const losses = [{ incarnation: "earlier", wallMs: 0, paths: ["/kept/1", "/data.old"] }];
    say(cluster, "db1", { rebuild: { method: "clone", hasData: true, losses } });
    live(cluster, 500);
    expect(problemOf(cluster, "db1")?.remedy).toContain("saved in /kept/1 and /data.old.");
    expect(buildAutomaticRebuild(cluster.state, "db1").held).toEqual(["earlier"]);
    ask(cluster, ACKNOWLEDGE);
    live(cluster, 500);
    expect([problemOf(cluster, "db1"), reasonsOf(told, "writes-lost").length]).toEqual([undefined, 1]);
    expect(buildAutomaticRebuild(cluster.state, "db1")).toMatchObject({
      held: [],
      acknowledged: [expect.any(String), "earlier"],
    });
  });

  // Spec: WATCH-4
  test.each([0, 1])(
    "are listed after a synchronous failover only if there was a period in which commits did not wait for a replica (periods: %i)",
    (gaps) => {
      const cluster = synchronous();
      round(cluster);
      const told = listen(cluster);
      poll(cluster, "db1", releasedPatch(1));
      poll(cluster, "db1", { server: { position: position("0/3001000") } });
      endStreams(cluster);
      liveUntil(cluster, () => activePrimary(cluster.state) === "db2");
      expect(reasonsOf(told, "possible-loss")).toMatchObject([{ bytes: 0x1000, isUnacknowledged: true }]);
      const repair: Repair = { seq: 1, code: "standby-names-changed", detail: "", breaks: ["G2"], gapMs: 800 };
      say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, repairs: [repair].slice(0, gaps) } } });
      liveUntil(allow(cluster), isOnline(cluster, "db1"));
      expect(givenTo(told, "db1")).toContain("rebuild");
      expect(reasonsOf(told, "commits-unprotected")).toHaveLength(gaps);
      expect(listProblems(cluster.state).filter(({ code }) => code === "writes-lost")).toHaveLength(gaps);
    },
  );

  test("block its automatic rebuild while too many reports of lost writes are unacknowledged, until an operator acknowledges them", () => {
    const cluster = allow(diverged());
    const { members } = cluster.state.durable;
    const lostWrites = Array.from({ length: MAX_HELD_LOSSES }, (_, n) => ({
      incarnation: `${n}`,
      amount: null,
      wallMs: 0,
    }));
    setDurable(cluster, { members: { ...members, db1: { ...members["db1"]!, lostWrites } } });
    live(cluster, 1_000);
    expect(problemOf(cluster, "db1")?.facts).toMatchObject({ autoRebuild: "unacknowledged" });
    ask(cluster, ACKNOWLEDGE);
    liveUntil(cluster, isOnline(cluster, "db1"));
  });
});

// Spec: REBUILD-6
test("the pause between failed rebuilds doubles, is shown by `ls`, and is reset after a minute ONLINE", () => {
  const cluster = allow(diverged());
  const told = listen(cluster);
  live(cluster, 35_000, { obey: (_, command) => (isCopy(command) ? failing(command, "clone-failed") : undefined) });
  expect(reasonsOf(told, "recovery-failed")).toHaveLength(3);
  expect(reasonsOf(told, "writes-lost")).toHaveLength(1);
  expect(problemOf(cluster, "db1")?.remedy).toContain("next attempt in 36 s");
  liveUntil(cluster, isOnline(cluster, "db1"));
  live(cluster, 61_000);
  expect(cluster.state.live.rejoins).toEqual({});
});

// Spec: REBUILD-6
test("a recovery that hangs does not block the recovery of another member", () => {
  const cluster = allow(diverged());
  const hanging: Fault = {
    obey: (host) => (host === "db1" ? { server: { report: { state: "starting" } } } : undefined),
  };
  live(cluster, 500, hanging);
  say(cluster, "db4", DAMAGED);
  live(cluster, 500, hanging);
  expect(cluster.state.durable.plan).toMatchObject({ member: "db1" });
  liveUntil(cluster, isOnline(cluster, "db4"), hanging);
});
