/**
 * Worlds in which nothing is broken, and disturbances come one at a time (G8), and one in which a single real failure must be
 * dealt with in time. Servers and clocks work as well as real ones usually do.
 * Spec: CALM-1
 */
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS, TIMING_NAMES, TIMINGS, toleranceMs } from "#shared/domain/timing.ts";
import type { Coordinator } from "./coordinator.ts";
import { allHosts, DISTURBANCES, type DisturbedPorts, pauseHost, slowDown, TROUBLES } from "./disturbances.ts";
import { HarmChecker } from "./harm-checker.ts";
import type { Host } from "./host.ts";
import { FAIR_WEATHER } from "./network.ts";
import { seededRandom } from "./random.ts";
import type { Course, Scenario } from "./scenario.ts";

/** The time between two disturbances, in which the lease is renewed and replicas connect again. */
const RESPITE_MS = 4_000;
const SETTLE_TIMEOUT_MS = 60_000;
const STEP_MS = 50;

const COURSES = {
  disturbances: (ports) => episodes(ports, false),
  "disturbed-coordinator": (ports) => episodes(ports, true),
  "long-outages": longOutage,
  "timely-failovers": timelyFailover,
} satisfies Record<Course, (ports: DisturbedPorts) => void>;

const ECONOMY = { ...DEFAULT_SETTINGS, ...TIMINGS.economy };

export const TOLERANCE_WORLDS: Record<string, Partial<Scenario>> = Object.fromEntries(
  keysOf(COURSES).flatMap((course) => [
    [course, { course }],
    [`${course}-economy`, { course, settings: ECONOMY }],
  ]),
);

/** The dataservice of a seed in these worlds. */
export function toleranceScenario(seed: number, course: Course): Partial<Scenario> {
  const random = seededRandom(seed).fork("tolerance");
  const isDefault = random.chance(0.6) || course === "timely-failovers";
  const timing = isDefault ? "default" : random.pick(TIMING_NAMES);
  return {
    members: Array.from({ length: random.pick([2, 3, 3, 4]) }, (_, index) => ({ name: `db${index + 1}`, priority: 0 })),
    routers: random.chance(0.6) ? ["router1"] : [],
    settings: timing === "medium" ? MEDIUM_SETTINGS : { ...DEFAULT_SETTINGS, ...TIMINGS[timing] },
    durability: random.pick(["async", "sync"]),
    hasStandby: random.chance(0.25),
    weather: { ...FAIR_WEATHER, maxMs: random.pick([3, 10, 20]) },
    clockError: 0.0001,
    // The end of a stream overtakes no log.
    streamsTakeMs: 1,
    faults: ["operator-durability"],
    reignStays: null,
    isUntimely: false,
    hasGuardian: true,
    hasTunnel: true,
    knowsMachines: true,
    readsTails: true,
    hasConnectors: true,
    hasLateReplies: false,
    answersUpstream: true,
  };
}

/** Runs the world until its course has ended. */
export function runCourse(stage: Omit<DisturbedPorts, "harm">, course: Course): void {
  const { settings, durability, members, hasLeaseFirewall, hasStandby } = stage.scenario;
  const about = { ttlMs: settings.ttlMs, durability, members: members.length, hasLeaseFirewall, hasStandby };
  stage.world.note("world", JSON.stringify(about));
  stage.world.chaos = false;
  const harm = new HarmChecker(stage);
  COURSES[course]({ ...stage, harm });
  harm.stop();
}

function episodes(ports: DisturbedPorts, isTroubled: boolean): void {
  const { random } = ports;
  if (random.chance(0.4)) episode(ports, { isTroubled, withinMs: random.pick([200, 1_000, 3_000]) });
  else settle(ports);
  for (let left = 2; left > 0 && !ports.checkers.violation; left -= 1) {
    const operation = random.pick([null, null, null, switchOver, switchOver, recover, changeDurability]);
    operation?.(ports);
    episode(ports, { isTroubled, withinMs: random.pick([1_000, 3_000]) });
  }
}

/** One disturbance. The coordinator's trouble begins and ends before, during or after it. */
function episode(ports: DisturbedPorts, { isTroubled, withinMs }: { isTroubled: boolean; withinMs: number }): void {
  const { random, world } = ports;
  pass(ports, random.between(0, withinMs));
  let endMs = world.nowMs;
  if (isTroubled) {
    const kind = random.pick(keysOf(TROUBLES));
    const forMs = random.between(100, random.pick([5_000, 20_000, 40_000]));
    const leadMs = random.pick([
      random.between(-10_000, 0),
      random.between(0, 3_000),
      random.between(0, forMs + 3_000),
    ]);
    world.after(-leadMs, () => trouble(ports, kind, forMs));
    endMs += Math.max(0, -leadMs) + forMs;
    pass(ports, leadMs);
  }
  disturb(ports);
  pass(ports, endMs - world.nowMs);
  settle(ports);
}

function trouble(ports: DisturbedPorts, kind: keyof typeof TROUBLES, forMs: number): void {
  ports.world.note("fault", `coordinator ${kind} for ${forMs.toFixed()} ms`);
  // Only the coordinator can finish a switch, and tell the connectors of it.
  if (isSwitching(ports)) ports.harm.allowWait(forMs + SETTLE_TIMEOUT_MS);
  // Late replies and a disturbance can add up to the timeout of its promotion. The switch is then undone in a new epoch.
  if (kind === "slow" && isSwitching(ports)) ports.harm.maxEpoch += 1;
  if (ports.harm.switchTarget !== null) ports.harm.excuseUntoldReplicas();
  TROUBLES[kind](ports, forMs);
}

function isSwitching(ports: DisturbedPorts): boolean {
  const { plan, epoch } = deciding(ports).stored.durable;
  const isUnaware = ({ agent }: Host) =>
    agent?.listeners?.writers.proof?.epoch !== epoch || !agent.listeners.writers.accepting;
  return plan?.kind === "switch" || (ports.harm.switchTarget !== null && allHosts(ports).some(isUnaware));
}

function disturb(ports: DisturbedPorts): void {
  const { random, world, scenario, harm } = ports;
  const { settings, durability, durabilityChange } = deciding(ports).stored.durable;
  const maxMs = scenario.maxDisturbanceMs ?? toleranceMs(settings, durabilityChange ? "sync" : durability);
  const ms = random.chance(0.6) ? maxMs : random.between(0, maxMs);
  const kind = random.pick(keysOf(DISTURBANCES));
  const host = random.chance(0.5) ? primaryOf(ports) : random.pick(allHosts(ports));
  if (ms === 0 || ports.checkers.violation) return;
  world.note("fault", `${kind} ${host.name} for ${ms.toFixed()} ms`);
  // The switch may have to be undone.
  if (isSwitching(ports)) harm.allowWait(ms + 2 * SWITCH_MS);
  DISTURBANCES[kind](ports, host, ms);
  pass(ports, ms);
}

/** How long clients wait in a switch that nothing disturbs. Synchronous commits may need the old primary back. */
const SWITCH_MS = 3_000;

function switchOver(ports: DisturbedPorts): void {
  const { harm } = ports;
  const to = anyReplica(ports).name;
  harm.excused.add(primaryOf(ports).name).add(to);
  harm.switchTarget = to;
  harm.maxEpoch += 1;
  harm.allowWait(SWITCH_MS);
  deciding(ports).command({ kind: "switch", to });
}

function recover(ports: DisturbedPorts): void {
  const member = anyReplica(ports).name;
  ports.harm.excused.add(member);
  deciding(ports).command({ kind: "datasource-shun", member });
  pass(ports, RESPITE_MS);
  deciding(ports).command({ kind: "datasource-recover", member });
}

function changeDurability(ports: DisturbedPorts): void {
  const coordinator = deciding(ports);
  const isSync = coordinator.stored.durable.durability === "sync";
  coordinator.command({ kind: "set-durability", sync: isSync ? null : { k: 1, onLoss: "block" } });
}

/** No coordinator answers for longer than any promise runs. Meanwhile members are away for up to a minute. */
function longOutage(ports: DisturbedPorts): void {
  const { random, world, coordinator } = ports;
  settle(ports);
  pass(ports, random.between(0, 2_000));
  const forMs = random.between(200_000, 260_000);
  const endMs = world.nowMs + forMs;
  const isFailing = random.chance(0.2);
  world.note("fault", `coordinator ${isFailing ? "failing" : "down"} for ${forMs.toFixed()} ms`);
  for (const each of [coordinator, ...coordinator.rivals.all]) {
    if (isFailing) each.failsUntilMs = endMs;
    else each.crash(forMs);
  }
  // Promises grow from the moment that a poll fails. Spec: ALONE-8
  pass(ports, 9_000 + Math.max(1_000, ports.scenario.settings.pollMs));
  while (world.nowMs < endMs - 5_000 && !ports.checkers.violation) {
    if (random.chance(0.3) || world.nowMs > endMs - 65_000) disturb(ports);
    else takeAway(ports, random.pick([60_000, random.between(1_000, 60_000)]));
    pass(ports, random.between(10_000, 30_000));
    ports.harm.endExcuses();
  }
  settle(ports);
}

function takeAway(ports: DisturbedPorts, forMs: number): void {
  const { random, world, harm } = ports;
  const replica = anyReplica(ports);
  const kind = random.pick(["replica-rebooted", "replica-paused", "replica-agent-away"] as const);
  world.note("fault", `${kind} ${replica.name} for ${forMs.toFixed()} ms`);
  harm.excused.add(replica.name);
  if (kind === "replica-agent-away") replica.crashAgent(forMs);
  else if (kind === "replica-paused") pauseHost(ports, replica, forMs);
  else replica.powerOff(forMs);
  const { k, members } = primaryOf(ports).server.syncNames;
  if (kind !== "replica-agent-away" && k > 0 && k === members.length) harm.allowWait(forMs + START_MS);
  pass(ports, forMs);
}

/** How long a server takes to start. */
const START_MS = 1_000;

/** Patience with silence has its limit, and none is shown where there is evidence. */
function timelyFailover(ports: DisturbedPorts): void {
  const { random, world, hosts, checkers, harm } = ports;
  settle(ports);
  pass(ports, random.between(0, 15_000));
  harm.stop();
  const kind = random.pick(keysOf(FAILURES));
  world.note("fault", kind);
  const withinMs = FAILURES[kind](ports, primaryOf(ports));
  const isReplaced = (): boolean => hosts.some(({ server }) => server.accepts);
  world.runUntil(world.nowMs + withinMs, () => checkers.violation !== null || isReplaced());
  if (!isReplaced()) checkers.fail("L1", `${kind}: no server accepts writes after ${withinMs.toFixed()} ms`);
}

/** By how much longer a silent host is waited for than under the default timing. */
function extraWaitMs({ settings }: Scenario): number {
  return settings.ttlMs - DEFAULT_SETTINGS.ttlMs;
}

/** Each returns how soon a server must accept writes again. */
const FAILURES = {
  "server-killed": (_, { server }) => {
    server.kill();
    return 2_000;
  },
  "server-killed-behind-slow-coordinator": (ports, { server }) => {
    const byMs = ports.random.between(300, 4_000);
    slowDown(ports, { byMs, forMs: Infinity });
    pass(ports, ports.random.between(0, 20_000));
    server.kill();
    return 5_000 + 10 * byMs;
  },
  "server-and-agent-killed": ({ scenario }, host) => {
    host.crashAgent(Infinity);
    host.server.kill();
    // A refused port does not prove that connectors have stopped reading, so even `sync` waits for the lease. Spec: READ-4
    return 15_000 + extraWaitMs(scenario);
  },
  "host-silent": (ports, host) => {
    // The long promises of an outage are returned after it.
    if (ports.random.chance(0.3)) {
      trouble(ports, "down", 12_000);
      pass(ports, 35_000);
    }
    DISTURBANCES["host-cut-off"](ports, host, Infinity);
    host.powerOff(Infinity);
    return 15_000 + extraWaitMs(ports.scenario);
  },
  "host-rebooted": (ports, host) => {
    const forMs = ports.random.between(500, 5_000);
    DISTURBANCES["host-cut-off"](ports, host, forMs);
    host.powerOff(forMs);
    // Until the earlier boot has missed two polls, the new one may be a copy of the host. Spec: ID-13
    return forMs + START_MS + 3_000 + 2.5 * (ports.scenario.settings.pollMs - DEFAULT_SETTINGS.pollMs);
  },
} satisfies Record<string, (ports: DisturbedPorts, primary: Host) => number>;

/** Waits until operations have ended, and every member serves again without an operator. */
function settle(ports: DisturbedPorts): void {
  const { world, checkers, harm, hosts } = ports;
  const endMs = world.nowMs + SETTLE_TIMEOUT_MS;
  while (!isWhole(ports) && !checkers.violation) {
    if (world.nowMs > endMs) checkers.fail("G8", "the dataservice does not become whole again");
    pass(ports, STEP_MS);
  }
  pass(ports, RESPITE_MS);
  if (checkers.violation) return;
  const primary = primaryOf(ports).server;
  if (hosts.some(({ server }) => !server.acknowledged.every((write) => primary.holds(write))))
    checkers.fail("G8", "an acknowledged write is lost");
  harm.endExcuses();
  harm.maxEpoch = deciding(ports).stored.durable.epoch;
}

function isWhole(ports: DisturbedPorts): boolean {
  const { state } = deciding(ports);
  const primary = primaryOf(ports).server;
  if (!state || !isDeciding(state) || state.durable.operation !== null || !primary.accepts) return false;
  return ports.hosts.every(
    ({ name, server }) =>
      state.durable.members[name]?.state === "online" && (server === primary || server.stream?.upstream === primary),
  );
}

function pass({ world, checkers }: DisturbedPorts, ms: number): void {
  world.runUntil(world.nowMs + Math.max(0, ms), () => checkers.violation !== null);
}

function deciding({ coordinator }: DisturbedPorts): Coordinator {
  const numberOf = ({ stored }: Coordinator): number => (isDeciding(stored) ? stored.durable.installation.number : -1);
  return coordinator.rivals.all.find((rival) => numberOf(rival) > numberOf(coordinator)) ?? coordinator;
}

function primaryOf(ports: DisturbedPorts): Host {
  const { phase } = deciding(ports).stored.durable;
  const primary = "primary" in phase ? phase.primary : phase.deposed;
  return ports.hosts.find(({ name }) => name === primary) as Host;
}

function anyReplica(ports: DisturbedPorts): Host {
  return ports.random.pick(ports.hosts.filter((host) => host !== primaryOf(ports)));
}

function keysOf<Table extends object>(table: Table): (keyof Table)[] {
  return Object.keys(table) as (keyof Table)[];
}
