/**
 * States that can last for hours, and the check that none of them would use up the day of Cloudflare's free plan. The
 * dataservice is the largest for which the manual promises that: four agents with the timing `economy`. Spec: POLL-7
 */
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import type { Host } from "./host.ts";
import { FAIR_WEATHER } from "./network.ts";
import type { Scenario } from "./scenario.ts";
import type { Script } from "./script.ts";

const MINUTE_MS = 60_000;
const DAY_MS = 24 * 60 * MINUTE_MS;
/** The free plan has 100,000 requests. The rest is left for a console that waits, and asks every 10 s. */
const MAX_DAILY_REQUESTS = 91_000;
const SAMPLE_MS = 10 * MINUTE_MS;
/** A state has so long to become cheap. What it has cost until then counts. */
const MAX_SETTLING_MS = 300 * MINUTE_MS;
const LASTING_MS = MAX_SETTLING_MS + 2 * SAMPLE_MS;

/** Lets the present state last, until a day at the latest rate would fit. Fails the run if that never happens. */
function checkRequestRate(script: Script, what: string): void {
  const { world, checkers, coordinator } = script.ports;
  let daily = Infinity;
  const maySettle = (): boolean => coordinator.requests < MAX_DAILY_REQUESTS / 4 && checkers.violation === null;
  for (
    let waitedMs = 0;
    waitedMs < MAX_SETTLING_MS && daily > MAX_DAILY_REQUESTS && maySettle();
    waitedMs += SAMPLE_MS
  ) {
    const before = coordinator.requests;
    script.wait(SAMPLE_MS);
    daily = Math.round(coordinator.requests + ((coordinator.requests - before) * (DAY_MS - world.nowMs)) / SAMPLE_MS);
    world.note("requests", `${coordinator.requests} so far, ${daily} in a day`);
  }
  if (daily > MAX_DAILY_REQUESTS) checkers.fail("requests", `${what}: ${daily} requests a day`);
}

/** Repeats the deed until the chaos ends. */
function repeat({ ports: { world } }: Script, everyMs: number, deed: () => void): void {
  const next = (): void => {
    if (!world.chaos) return;
    deed();
    world.after(everyMs, next);
  };
  next();
}

function listReplicas({ ports }: Script): Host[] {
  return ports.hosts.filter(({ name }) => name !== "db1");
}

function listAll({ ports }: Script): Host[] {
  return [...ports.hosts, ...ports.routers];
}

function loseHost(script: Script, name: string): void {
  script.host(name).powerOff(Infinity);
}

function fallBehind(script: Script): void {
  const { server } = script.host("db2");
  server.holdReplay({ isPaused: false });
  repeat(script, 2_000, () => server.replayOneByte());
  script.wait(MINUTE_MS);
}

function failCoordinator({ coordinator, ports: { world } }: Script): void {
  const fail = (): void => {
    coordinator.failsUntilMs = world.chaos ? world.nowMs + 2_000 : 0;
    if (world.chaos) world.after(1_000, fail);
  };
  fail();
}

export const STATES: Record<string, (script: Script) => void> = {
  "a member catches up in a recovery": (script) => {
    fallBehind(script);
    script.coordinator.command({ kind: "datasource-fail", member: "db2" }, true);
    script.coordinator.command({ kind: "datasource-recover", member: "db2" });
    script.wait(MINUTE_MS);
    script.until("it still follows", () => script.coordinator.stored.durable.plan?.step.kind === "following");
  },
  "the successor applies its log": (script) => {
    fallBehind(script);
    loseHost(script, "db1");
  },
  "a replica's host is lost": (script) => loseHost(script, "db2"),
  "the primary's host is lost": (script) => loseHost(script, "db1"),
  "the primary's host is lost in MANUAL": (script) => {
    script.coordinator.command({ kind: "set-policy", policy: "manual" });
    loseHost(script, "db1");
  },
  "the primary's host is lost in MAINTENANCE": (script) => {
    script.coordinator.command({ kind: "set-policy", policy: "maintenance" });
    script.wait(20_000);
    loseHost(script, "db1");
  },
  "nobody can take over": (script) => {
    for (const { name } of listReplicas(script)) loseHost(script, name);
    script.wait(MINUTE_MS);
    loseHost(script, "db1");
    script.host("db2").powerOn();
  },
  "a replica's server crashes again and again": (script) =>
    repeat(script, 10_000, () => script.host("db2").server.kill()),
  "a replica's server never finishes starting": (script) => {
    script.host("db2").server.kill();
    script.host("db2").server.setDiskStuck(true);
  },
  "a replica's server hangs": (script) => script.host("db2").server.setHung(true),
  "the primary's server hangs": (script) => script.host("db1").server.setHung(true),
  "no server finishes starting": (script) => {
    for (const { server } of script.ports.hosts) {
      server.kill();
      server.setDiskStuck(true);
    }
  },
  "the members do not reach each other": (script) => {
    const names = script.ports.hosts.map(({ name }) => name);
    script.block(names, names);
  },
  "the primary does not reach the coordinator": (script) => script.block(["db1"], ["coordinator"]),
  "a replica's agent crashes again and again": (script) =>
    repeat(script, 30_000, () => script.host("db2").crashAgent(2_000)),
  "a change of durability waits for a lost host": (script) => {
    loseHost(script, "db2");
    const isSync = script.ports.scenario.durability === "sync";
    script.coordinator.command({ kind: "set-durability", sync: isSync ? null : { k: 1, onLoss: "degrade" } });
  },
  "a server fails the clients of every connector": (script) =>
    repeat(script, 50, () => listAll(script).forEach(({ agent }) => agent?.hearOfTrouble())),
  "the coordinator answers with errors": failCoordinator,
  "the agents start while the coordinator answers with errors": (script) => {
    failCoordinator(script);
    for (const host of listAll(script)) host.crashAgent(500);
  },
  "the coordinator answers late": (script) => {
    for (const { name } of listAll(script))
      script.ports.network.holdUp("coordinator", name, { byMs: 1_200, forMs: LASTING_MS });
  },
  "the coordinator's answers are lost": (script) =>
    script.block(
      ["coordinator"],
      listAll(script).map(({ name }) => name),
    ),
  "the coordinator is evicted every minute": (script) => repeat(script, MINUTE_MS, () => script.restartCoordinator()),
};

/** The pair of the manual, with connectors on two application hosts. */
export function buildLastingState(what: string): Partial<Scenario> {
  return {
    members: ["db1", "db2"].map((name) => ({ name, priority: 0 })),
    routers: ["router1", "router2"],
    settings: { ...DEFAULT_SETTINGS, ...TIMINGS.economy },
    durability: "sync",
    syncPolicy: { k: 1, onLoss: "degrade" },
    weather: FAIR_WEATHER,
    clockError: 0.0001,
    chaosFromMs: MINUTE_MS,
    chaosUntilMs: 0,
    faults: [],
    taskFailureP: 0,
    crashAtEffectP: 0,
    coordinatorCrashP: 0,
    reignStays: null,
    isUntimely: false,
    hasGuardian: true,
    hasTunnel: true,
    keepsTunnel: true,
    hasConnectors: true,
    hasLateReplies: false,
    knowsMachines: true,
    answersUpstream: true,
    autoRejoin: true,
    script: (script) => {
      STATES[what]?.(script);
      checkRequestRate(script, what);
    },
  };
}
