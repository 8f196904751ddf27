/**
 * The counterexamples of the models in `test/model/`, each as a world with a fixed sequence of faults. They need more
 * coincidences than random faults bring about. `test/tools/mutants/counterexamples.ts` takes back the fix of each, and
 * the checkers then report the violation.
 */
import { isDeciding, unconfirmedMembers } from "#shared/core/cluster/coordinators/installation.ts";
import { hasNoExpiry } from "#shared/core/cluster/lease/lease.ts";
import { isRestoring } from "#shared/core/cluster/state/voucher.ts";
import type { Coordinator } from "./coordinator.ts";
import { QUIET } from "./copied-coordinators.ts";
import { READ_WORLDS } from "./reads.ts";
import type { Scenario } from "./scenario.ts";
import type { Script } from "./script.ts";

const COORDINATOR = ["coordinator"];
const MEMBERS = ["db1", "db2", "db3"];
const REPLICAS = ["db2", "db3"];
const ROUTER = "router1";

/** Longer than a lease and the failover after it. */
const FAILOVER_MS = 30_000;
/** In this time every host gets a reply, and confirms it. */
const TWO_POLLS_MS = 2_200;

/** The first coordinator removes db3 from the electorate, but the primary never hears of it. Returns a second one. */
function splitElectorates(script: Script): Coordinator {
  const second = script.copyCoordinator();
  script.block(COORDINATOR, MEMBERS);
  removeFromElectorate(script, script.coordinator, "db3");
  script.point(MEMBERS, second);
  return second;
}

function removeFromElectorate(script: Script, at: Coordinator, name: string): void {
  at.changeHosts({ kind: "set-member", name, neverPrimary: true });
  script.until(`${name} is removed`, () => !at.stored.durable.electorate.members.includes(name));
}

/** Only db3 knows that the second coordinator decides, and stays with it. Spec: ONE-3 */
function removedMemberElsewhere(script: Script): void {
  const { coordinator: first } = script;
  const second = splitElectorates(script);
  script.heal();
  script.block(["db3"], COORDINATOR);
  script.until(
    "only db3 has yet to confirm",
    () => !!second.state && unconfirmedMembers(second.state).join() === "db3",
  );
  script.point(["db1", "db2"], first);
  script.heal();
  script.until("the first is superseded", () => !isDeciding(first.stored) && isDeciding(second.stored));
  script.wait(TWO_POLLS_MS);
  first.command({ kind: "coordinator-takeover", random: 0.5 });
  script.wait(TWO_POLLS_MS);
  script.block(MEMBERS, MEMBERS);
  script.wait(2 * FAILOVER_MS);
}

/** The second coordinator removes db2 under the same version, so db1 writes on the promises of db3. Spec: ALONE-6 */
function sameVersionOfElectorate(script: Script): void {
  const { coordinator: first } = script;
  const second = splitElectorates(script);
  script.heal();
  script.until("the second decides", () => isDeciding(second.stored));
  script.wait(TWO_POLLS_MS);
  removeFromElectorate(script, second, "db2");
  script.wait(TWO_POLLS_MS);
  script.point(MEMBERS, first);
  script.heal();
  script.until("the first is superseded", () => !isDeciding(first.stored));
  first.command({ kind: "coordinator-takeover", random: 0.5 });
  script.until("the first decides again", () => isDeciding(first.stored) && !isRestoring(first.stored));
  // Only a reply with a lease has the electorate, and a poll soon after the last one gets none.
  script.pollNow("db1");
  script.pollNow("db1");
  script.until("db1 has confirmed the policy", () => !hasNoExpiry(first.stored));
  script.isolate("db1", "db3");
  first.command({ kind: "set-policy", policy: "automatic" });
  script.wait(2 * FAILOVER_MS);
}

/** db1 dies, and db2 acknowledges a commit before the coordinator knows that it has opened. */
function replaceUnheard(script: Script): void {
  const { server, disk } = script.host("db2");
  script.host("db1").server.kill();
  script.until("db2 begins to open", () => disk.written.attempted > 0);
  script.block(["db2"], COORDINATOR);
  script.until("db2 has acknowledged a commit", () => server.acknowledged.length > 0);
}

/** db2 commits with db3 alone, and a poll from before its promotion arrives after its reign. Spec: SYNC-1 */
function pollFromBeforePromotion(script: Script): void {
  const deliver = script.keepPoll("db2", "as a replica");
  script.block(["db2"], ["db4"]);
  replaceUnheard(script);
  script.isolate("db2", "db3");
  script.until("its reign has ended", () => hasNoPrimary(script));
  script.restartCoordinator();
  deliver();
  script.wait(2 * FAILOVER_MS);
}

/** The members turn to a second coordinator. The router stays with the first, which gets a late poll. Spec: DOOR-1 */
function latePollAfterTakeover(script: Script): void {
  const second = script.copyCoordinator();
  script.block(["db1"], COORDINATOR);
  script.wait(1_500);
  const deliver = script.keepPoll("db1", "as the primary");
  script.point(MEMBERS, second);
  script.heal();
  script.block([ROUTER], MEMBERS);
  script.until("the second decides", () => isDeciding(second.stored));
  script.isolate("db1");
  script.wait(6_000);
  deliver();
  script.wait(FAILOVER_MS);
}

/** A restarted coordinator gets a poll from before the crash of db1, whose agent starts it later. Spec: DOOR-1 */
function oldPollAfterRestart(script: Script): void {
  const db1 = script.host("db1");
  const deliver = script.keepPoll("db1", "as the primary");
  script.isolate("db1");
  db1.server.kill();
  script.wait(1_000);
  db1.crashAgent(100);
  script.wait(8_000);
  script.restartCoordinator();
  deliver();
  script.wait(TWO_POLLS_MS);
  script.heal();
  script.isolate(ROUTER);
  script.until("db1 has released", () => script.coordinator.stored.durable.epoch > 1);
  script.block(COORDINATOR, ["db1"]);
  script.wait(FAILOVER_MS);
}

/** In MANUAL the script decides when the election begins. */
function holdElection(script: Script): void {
  script.coordinator.command({ kind: "set-policy", policy: "manual" });
  script.wait(TWO_POLLS_MS);
}

/**
 * Somebody starts the dead primary's server, and a client connects before the router knows. The router then confirms a
 * closed route of the old epoch, and misses the election. Spec: READ-5
 */
function sessionAfterClosedRoute(script: Script): void {
  const { server } = script.host("db1");
  holdElection(script);
  script.isolate("db1");
  server.kill();
  script.wait(1_000);
  server.start(100);
  script.wait(500);
  script.heal();
  script.until("the reign has ended", () => hasNoPrimary(script));
  script.wait(TWO_POLLS_MS);
  script.isolate(ROUTER);
  script.coordinator.command({ kind: "failover", to: "db2" });
  script.wait(FAILOVER_MS);
}

/** The same, but db1's own agent starts the server, and has last reported it as stopped. Spec: READ-5 */
function restartAfterReport(script: Script): void {
  const { clock, server } = script.host("db1");
  script.isolate("db1");
  clock.stepWall(3_600_000);
  const deliver = script.keepPoll("db1", "with its release", ({ released }) => released > 0);
  script.until("db1 runs again", () => server.process.kind === "running");
  script.wait(100);
  script.block(REPLICAS, COORDINATOR);
  deliver();
  script.wait(TWO_POLLS_MS);
  script.heal();
  script.isolate("db1");
  script.isolate(ROUTER);
  script.wait(FAILOVER_MS);
}

/** The successor dies too, so the election wants the first primary's log. Spec: READ-5 */
function successorDies(script: Script): void {
  script.isolate(ROUTER);
  replaceUnheard(script);
  for (const name of REPLICAS) script.host(name).server.kill();
  script.wait(500);
  script.heal();
  script.isolate(ROUTER);
  script.wait(FAILOVER_MS);
}

/**
 * The first successor dies before its promotion. db1 is started and frozen for the next election, and then a restarted
 * coordinator gets a poll from before that start. Spec: READ-5
 */
function pollFromBeforeStart(script: Script): void {
  const { coordinator } = script;
  holdElection(script);
  script.isolate(ROUTER);
  script.host("db1").server.kill();
  const deliver = script.keepPoll("db1", "with its release", ({ released }) => released > 0);
  script.wait(1_500);
  for (const name of REPLICAS) script.host(name).server.kill();
  coordinator.command({ kind: "failover", to: "db2" });
  coordinator.command({ kind: "set-policy", policy: "automatic" });
  script.until("the next successor is elected", () => coordinator.stored.durable.epoch > 2);
  script.block(["db1"], COORDINATOR);
  script.restartCoordinator();
  deliver();
  script.wait(FAILOVER_MS);
}

function hasNoPrimary({ coordinator }: Script): boolean {
  return coordinator.stored.durable.phase.kind !== "reigning";
}

/** Among equal logs db2 is elected first, and db1 last. */
const THREE_MEMBERS = [
  { name: "db1", priority: 0 },
  { name: "db2", priority: 2 },
  { name: "db3", priority: 1 },
];

function world(script: (script: Script) => void, differences: Partial<Scenario> = {}): Partial<Scenario> {
  return {
    ...READ_WORLDS["reads-synchronous"],
    ...QUIET,
    members: THREE_MEMBERS,
    chaosFromMs: 20_000,
    chaosUntilMs: 0,
    faults: [],
    script,
    hasTunnel: false,
    hasLeaseFirewall: false,
    streamsTakeMs: 8,
    autoRejoin: false,
    ...differences,
  };
}

const ASYNC: Partial<Scenario> = { durability: "async" };
const WITHOUT_ROUTER: Partial<Scenario> = { ...ASYNC, routers: [] };
const FOUR_MEMBERS = [...THREE_MEMBERS, { name: "db4", priority: 1 }];

export const COUNTEREXAMPLE_WORLDS: Record<string, Partial<Scenario>> = {
  "model-removed-member": world(removedMemberElsewhere, WITHOUT_ROUTER),
  "model-same-version": world(sameVersionOfElectorate, WITHOUT_ROUTER),
  "model-poll-before-promotion": world(pollFromBeforePromotion, { members: FOUR_MEMBERS }),
  "model-poll-after-takeover": world(latePollAfterTakeover, ASYNC),
  "model-poll-after-restart": world(oldPollAfterRestart),
  "model-session-stays": world(sessionAfterClosedRoute),
  "model-restart-after-report": world(restartAfterReport, { hasConnectors: "only-routers" }),
  "model-successor-dies": world(successorDies),
  "model-poll-before-start": world(pollFromBeforeStart, { hasConnectors: "only-routers" }),
};
