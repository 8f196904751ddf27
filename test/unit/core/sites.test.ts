import { describe, expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import type { ClusterStep, SyncPolicy } from "#shared/core/cluster/state/state.ts";
import { step } from "#shared/core/cluster/step.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { Settings } from "#shared/domain/settings.ts";
import { ask, type Cluster, MEMBERS, phaseOf, poll, position, ROUTER, runningCluster, send } from "./builders.ts";
import { listen } from "./listening.ts";
import { type Fault, killServer, live, restartCoordinator, say } from "./living.ts";
import { EAST, nameSites, setSite, WEST } from "./placed.ts";
import { setsOf, synchronous } from "./synchronous.ts";

/** As `live`, with servers that use the sync sets that they are told. */
function run(cluster: Cluster, ms: number, fault: Fault = {}): void {
  for (let left = ms; left > 0; left -= 50) {
    live(cluster, 50, fault);
    for (const host of MEMBERS) {
      const { sync, lease } = cluster.state.live.hosts[host]?.reply ?? {};
      if (sync) say(cluster, host, { syncSeen: sync.version, server: { sync } });
      if (lease) say(cluster, host, { electorateVersion: lease.electorateVersion, leaseRemainingMs: 1_000 });
    }
  }
}

function inSites(change: Partial<Settings> = {}, sync?: Partial<SyncPolicy>): Cluster {
  const cluster = sync ? synchronous(sync) : runningCluster();
  nameSites(cluster);
  send(cluster, { kind: "settings", change, by: "operator" });
  run(cluster, 3_000);
  return cluster;
}

const NO_EAST = { silent: EAST };
const REMOTE = { syncSite: "remote" };
const TO_WEST = { kind: "failover", to: null, site: "west" } as const;
const primaryOf = ({ state }: Cluster) => activePrimary(state);
const problemsOf = ({ state }: Cluster) => buildStatus(state, "").problems.map(({ code }) => code);
const acknowledgers = (cluster: Cluster) => setsOf(cluster).map(({ members }) => members);
const saidBy = ({ answer }: ClusterStep) =>
  answer.kind === "refused" ? `${answer.refusal.code}: ${answer.refusal.detail}` : answer.kind;
const endAt = (cluster: Cluster, host: string, lsn: string) =>
  say(cluster, host, { server: { position: position(lsn), receiver: { state: "none" } } });

// Spec: SITE-1
describe("with members in two sites", () => {
  test("a failover and a switch choose a replica in the primary's site, although a remote replica's name sorts first", () => {
    for (const move of [
      (cluster: Cluster) => killServer(cluster, "db1"),
      (cluster: Cluster) => ask(cluster, { kind: "switch", to: null }),
    ]) {
      const cluster = inSites();
      setSite(cluster, "west", ["db2"]);
      setSite(cluster, "east", ["db4"]);
      expect(evaluateReadiness(cluster.state).members.map(({ code, verdict }) => code || verdict)).toEqual([
        "primary",
        "other-site",
        "other-site",
        "successor",
      ]);
      move(cluster);
      run(cluster, 3_000);
      expect(primaryOf(cluster)).toBe("db4");
    }
  });

  test("if the primary's site is lost just as the other site returns, `ls` suggests a forced failover, which works", () => {
    const cluster = inSites();
    run(cluster, 20_000, { silent: WEST });
    run(cluster, 12_000, NO_EAST);
    expect(buildStatus(cluster.state, "").problems[0]).toMatchObject({
      code: "primary-silent",
      commands: ["failover to site west --force"],
    });
    ask(cluster, { ...TO_WEST, acceptLoss: true }, { force: true });
    run(cluster, 5_000, NO_EAST);
    expect(primaryOf(cluster)).toBe("db3");
  });

  test("the loss of the primary's site causes no automatic failover, and writes resume when one of that site's members returns", () => {
    const cluster = inSites();
    run(cluster, 12_000, NO_EAST);
    expect(buildStatus(cluster.state, "").problems[0]).toMatchObject({
      code: "no-candidate-in-site",
      commands: ["failover to site west"],
    });
    expect(saidBy(ask(cluster, { kind: "failover", to: null }))).toContain("`failover to site west`");
    const { op } = cluster.state.durable;
    run(cluster, 40_000, NO_EAST);
    expect(cluster.state.durable.op).toBe(op);
    run(cluster, 4_000, { silent: ["db1"] });
    expect(primaryOf(cluster)).toBe("db2");
  });

  test("a crashed primary that is the only member in its site is restarted, not replaced by a remote replica", () => {
    const cluster = inSites();
    setSite(cluster, "west", ["db2"]);
    expect(saidBy(ask(cluster, { kind: "switch", to: null }))).toContain("`switch to site west`");
    killServer(cluster, "db1");
    run(cluster, 4_000);
    expect(phaseOf(cluster)).toMatchObject({ primary: "db1", epoch: 2, opened: true });
  });

  test("the primary role moves to the other site if site failover is set to automatic, or a switch names that site", () => {
    const zones = inSites({ siteFailover: "automatic" });
    run(zones, 12_000, NO_EAST);
    expect(primaryOf(zones)).toBe("db3");
    const cluster = inSites();
    expect(saidBy(ask(cluster, { kind: "switch", to: null, site: "east" }))).toContain("active one already");
    expect(saidBy(ask(cluster, { kind: "switch", to: null, site: "north" }))).toContain("east and west");
    ask(cluster, { kind: "switch", to: null, site: "west" });
    run(cluster, 3_000);
    expect(buildStatus(cluster.state, "").sites?.[1]).toEqual({
      name: "west",
      isActive: true,
      members: WEST,
      routers: [ROUTER],
    });
  });

  test("a member without a site counts as local to every site, and can take over", () => {
    const cluster = runningCluster();
    expect(saidBy(setSite(cluster, "east", ["db1", "db9"]))).toMatch(/^unknown-member/);
    expect(buildStatus(cluster.state, "")).not.toHaveProperty("sites");
    setSite(cluster, "east", ["db1"]);
    expect(evaluateReadiness(cluster.state)).toMatchObject({
      successor: "db2",
      findings: expect.arrayContaining([expect.objectContaining({ code: "site-missing" })]),
    });
  });
});

// Spec: SITE-2
test("in a failover, a successor in the primary's site first fetches the commits that only a remote replica has", () => {
  const cluster = inSites(REMOTE, {});
  endAt(cluster, "db2", "0/3000000");
  endAt(cluster, "db1", "0/3000800");
  killServer(cluster, "db1");
  run(cluster, 3_000);
  expect(cluster.state.durable.reigns.at(-1)).toMatchObject({
    member: "db2",
    opened: true,
    fork: { lsn: "0/3000800" },
    isLossless: true,
  });
  expect(acknowledgers(cluster)).toEqual([WEST]);
});

// Spec: SITE-3
describe("a failover to another site", () => {
  test("waits for the proof that the old primary has stopped", () => {
    const cluster = inSites();
    const accepting = { ...TO_WEST, acceptLoss: true };
    expect(saidBy(ask(cluster, accepting))).toMatch(/^primary-is-healthy.*`switch to site west`/);
    run(cluster, 3_500, NO_EAST);
    expect(saidBy(ask(cluster, accepting))).toMatch(/^proof-awaited/);
    run(cluster, 6_000, NO_EAST);
    ask(cluster, accepting);
    restartCoordinator(cluster);
    run(cluster, 12_000, NO_EAST);
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db3", opened: true, proof: "expired" });
  });

  test.each([
    ["async", undefined, "not every commit waited"],
    ["sync within the site", {}, "db2 may have acknowledged"],
  ])(
    "is refused, stating how much may be lost, until the operator accepts that loss (durability: %s)",
    (_, sync, why) => {
      const cluster = inSites({ syncSite: "local" }, sync);
      poll(cluster, "db1", { server: { position: position("0/3000100") } });
      endAt(cluster, "db1", "0/3000000");
      run(cluster, 12_000, NO_EAST);
      const before = cluster.state;
      for (const refusal of [
        ask(cluster, TO_WEST),
        ask(cluster, TO_WEST, { force: true }),
        ask(cluster, { kind: "failover", to: "db4" }),
      ])
        expect(saidBy(refusal)).toMatch(new RegExp(`^loss-not-accepted.*${why}.*db3 lacks 256 bytes`));
      expect(cluster.state).toBe(before);
      ask(cluster, { kind: "failover", to: "db4", acceptLoss: true });
      run(cluster, 3_000, NO_EAST);
      expect(primaryOf(cluster)).toBe("db4");
      expect(cluster.state.durable.reigns.at(-1)).not.toHaveProperty("isLossless");
    },
  );

  test.each(["manual", "maintenance"] as const)(
    "is the remedy that `ls` suggests when the primary's site is lost under the policy %s",
    (policy) => {
      const cluster = inSites();
      ask(cluster, { kind: "set-policy", policy });
      run(cluster, 1_000);
      run(cluster, 12_000, NO_EAST);
      expect(buildStatus(cluster.state, "").problems[0]?.commands).toEqual(["failover to site west"]);
    },
  );

  test("cannot be bypassed by changing a member's site while there is no primary, and warns if the new site lacks synchronous replicas", () => {
    const cluster = inSites(REMOTE, {});
    setSite(cluster, "east", ["db4"]);
    run(cluster, 1_000);
    run(cluster, 12_000, { silent: [...EAST, "db4"] });
    expect(saidBy(setSite(cluster, null, ["db3"]))).toMatch(/^no-active-primary/);
    const add = (site: string) => {
      const change = { kind: "add-member", name: "db5", priority: 100, neverPrimary: false, site } as const;
      return step(cluster.state, { kind: "hosts", at: cluster.atMs, wallMs: cluster.atMs, change, by: "operator" });
    };
    expect(saidBy(add("east"))).toMatch(/^no-active-primary/);
    for (const host of ["db1", "db5"]) expect(saidBy(add(host))).toContain("cannot name a site");
    expect(add("east").state.durable.members).not.toHaveProperty("db5");
    const events = ask(cluster, TO_WEST).events.filter((event) => "site" in event);
    expect(events).toMatchObject([{ kind: "operator-command", site: "west" }, { lacksReplicas: true }]);
  });

  test("is aborted if the possible loss grows after the operator has accepted it", () => {
    const cluster = inSites();
    run(cluster, 12_000, NO_EAST);
    for (const host of ["db1", "db4"]) endAt(cluster, host, "0/3000100");
    for (const host of ["db1", "db4"]) poll(cluster, host);
    expect(saidBy(ask(cluster, { ...TO_WEST, acceptLoss: true }))).toBe("accepted");
    run(cluster, 8_000, { silent: [...EAST, "db4"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "loss-not-accepted" });
  });

  // Spec: COMMAND-3
  test.each(["before", "after"])(
    "makes the operator accept the possible loss again if the proposed successor goes silent %s the first acceptance",
    (when) => {
      const cluster = inSites();
      run(cluster, 12_000, NO_EAST);
      const { answer } = ask(cluster, TO_WEST);
      const loss = answer.kind === "refused" ? answer.refusal.loss : undefined;
      expect(loss).toEqual({ member: "db3", bytes: 0 });
      const accept = () => saidBy(ask(cluster, { ...TO_WEST, acceptLoss: loss }));
      const first = when === "after" ? accept() : "accepted";
      run(cluster, 12_000, { silent: [...EAST, "db3"] });
      expect([first, accept()]).toEqual([
        "accepted",
        expect.stringMatching(/^loss-not-accepted: .*accepted with db3.*db4 has all/),
      ]);
      expect(primaryOf(cluster)).toBeNull();
    },
  );

  test("needs both force and the operator's acceptance of lost writes, if a standby coordinator has taken over by force", () => {
    const cluster = inSites(REMOTE, {});
    ask(cluster, { kind: "coordinator-takeover", random: 0.5 }, { force: true });
    expect(saidBy(ask(cluster, TO_WEST, { force: true }))).toMatch(/^proof-awaited/);
    run(cluster, 15_000, NO_EAST);
    expect(saidBy(ask(cluster, TO_WEST))).toMatch(/^needs-force/);
    expect(saidBy(ask(cluster, TO_WEST, { force: true }))).toMatch(/^loss-not-accepted.*the lost coordinator/);
    ask(cluster, { ...TO_WEST, acceptLoss: true }, { force: true });
    run(cluster, 3_000, NO_EAST);
    expect(primaryOf(cluster)).toBe("db3");
  });

  test("needs force in MAINTENANCE, where no lease expires", () => {
    const cluster = inSites(REMOTE, {});
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    run(cluster, 3_000);
    run(cluster, 12_000, NO_EAST);
    expect(saidBy(ask(cluster, TO_WEST))).toMatch(/^needs-force/);
    ask(cluster, TO_WEST, { force: true });
    run(cluster, 3_000, NO_EAST);
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db3", opened: true, proof: "asserted" });
  });
});

// Spec: SITE-4
describe("the setting sync_site (in which site replicas must acknowledge commits)", () => {
  test("determines which replicas acknowledge the primary's commits, and which would do so for each possible successor", () => {
    const cluster = inSites(REMOTE, {});
    expect(cluster.state.durable.syncTold).toMatchObject({
      db1: { members: WEST },
      db2: { members: WEST },
      db3: { members: EAST },
    });
    expect(acknowledgers(inSites({ syncSite: "local" }, {}))).toEqual([["db2"]]);
  });

  test.each([
    ["block", "commits-wait", false],
    ["degrade", "sync-site-unmet", true],
  ] as const)(
    "set to remote, with the remote site down and `%s` as the reaction to missing replicas, causes the problem %s",
    (onLoss, code, isLocal) => {
      const cluster = inSites(REMOTE, { onLoss });
      run(cluster, 15_000, { silent: WEST });
      expect(acknowledgers(cluster).flat().includes("db2")).toBe(isLocal);
      expect(problemsOf(cluster)).toContain(code);
    },
  );

  test("set to remote lets a replica in the new primary's own site acknowledge commits after a site failover, until the lost site is back", () => {
    const cluster = inSites(REMOTE, {});
    run(cluster, 6_500, NO_EAST);
    expect(saidBy(ask(cluster, TO_WEST))).toBe("accepted");
    run(cluster, 3_000, NO_EAST);
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db3", isLossless: true, proof: "revoked" });
    expect(acknowledgers(cluster)).toEqual([["db4"]]);
    expect(problemsOf(cluster)).toContain("sync-site-unmet");
    run(cluster, 8_000, { silent: ["db1"] });
    expect(acknowledgers(cluster)).toEqual([["db2"]]);
    run(cluster, 15_000, NO_EAST);
    expect(acknowledgers(cluster)).toEqual([["db2"]]);
  });

  test("set to remote lets replicas in the new primary's own site acknowledge commits at once after a failover from a lost site", () => {
    const cluster = inSites(REMOTE, {});
    run(cluster, 6_500, NO_EAST);
    const unopened: Fault = { ...NO_EAST, obey: (_, command) => (command.kind === "promote" ? {} : undefined) };
    ask(cluster, TO_WEST);
    run(cluster, 500, unopened);
    const { phase, syncSets, commands } = cluster.state.durable;
    expect(phase).toMatchObject({ kind: "reigning", primary: "db3", opened: false });
    const own = syncSets.filter(({ primary }) => primary === "db3");
    expect(own.map(({ members }) => members.map(({ name }) => name))).toEqual([EAST, ["db4"]]);
    expect(commands["db4"]).toMatchObject({ kind: "follow", upstream: { member: "db3" } });
  });

  test("is reported as not yet confirmed by the primary if an operator sets it to remote while all remote replicas are down", () => {
    const cluster = inSites({}, {});
    run(cluster, 15_000, { silent: WEST });
    const told = listen(cluster);
    send(cluster, { kind: "settings", change: REMOTE, by: "operator" });
    run(cluster, 5_000, { silent: WEST });
    expect(told.events).toContainEqual({ kind: "hosts-unconfirmed", awaited: "sites", hosts: ["db1", ...WEST] });
  });

  test("does not lower the number of required acknowledgements if the chosen site has too few replicas, and lists a problem", () => {
    const cluster = inSites({ syncSite: "local" }, { k: 2 });
    expect(Object.values(cluster.state.durable.syncTold).map(({ k }) => k)).toEqual([2, 2, 2, 2]);
    expect(problemsOf(cluster)).toEqual(["sync-site-unmet"]);
  });
});

// Spec: SITE-5
test("a connector is told which members are in another site", () => {
  const cluster = inSites();
  expect(poll(cluster, ROUTER).answer).toMatchObject({ reply: { connector: { remote: EAST } } });
});

// Spec: SITE-6
test.each<[Partial<Settings>, number, string | null, string[], string[]]>([
  [REMOTE, 1, null, [], []],
  [REMOTE, 1, "office", [], []],
  [REMOTE, 1, "", [], ["coordinator-site-unknown"]],
  [REMOTE, 1, "west", ["coordinator-in-passive-site"], []],
  [REMOTE, 1, "east", [], ["coordinator-in-active-site"]],
  [{ ...REMOTE, siteFailover: "automatic" }, 1, "east", ["coordinator-in-active-site"], []],
  [REMOTE, 2, null, [], ["too-few-outside-site"]],
  [REMOTE, 0, null, ["sync-site-unused"], []],
  [{}, 1, null, ["sync-in-one-site"], []],
  [{ syncSite: "local" }, 1, null, [], ["sync-in-one-site"]],
])(
  "`validate` reports the listed risks about sites, given the settings %j, %d synchronous replicas and the coordinator's site %j",
  (settings, k, site, ...expected) => {
    const { findings, warnings } = evaluateReadiness(inSites(settings, k > 0 ? { k } : undefined).state, [], site);
    expect(
      [findings, warnings].map((list) => list.map(({ code }) => code).filter((code) => code.includes("site"))),
    ).toEqual(expected);
  },
);
