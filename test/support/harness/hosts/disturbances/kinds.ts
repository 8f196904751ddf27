/** Temporary disturbances of test hosts, usable with any failover system. Each is over when its function returns. */
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import type { Hosts } from "../hosts.ts";
import type { Machine } from "../machine.ts";
import type { UnavoidableCost } from "./harm.ts";

export interface DisturbanceContext {
  hosts: Hosts;
  members: Machine[];
  primary: Machine;
  /** The replica that is disturbed. */
  replica: Machine;
  /** The first one is the active coordinator. */
  coordinators: Machine[];
  units: { agent: string; coordinator: string };
  isSync: boolean;
  /** The length of a disturbance of hosts, agents, clocks or the network. */
  ms: number;
  /** How long the coordinator is slow, failing or unreachable before anything else happens. */
  outageMs: number;
}

type Disturb = (context: DisturbanceContext) => Promise<UnavoidableCost | void>;

export const UNITS = { agent: "interrex-agent", coordinator: "interrex-coordinator" };

const INSTALLED = "/usr/lib/interrex";
/** The pause between two disturbances, during which the lease is renewed. */
const REST_MS = 5_000;
/** The part of an agent's downtime that is reserved for its startup, which takes this long at a load average of 30. */
const START_MS = 4_000;
const SLOW_ROUND_TRIP_MS = 1_200;
const CLOCK_OFFSET_MS = 90_000;

const OFFSET_FILE = "/etc/clock-offset";
const OFFSET_BYTES = 12;
const SHIFTED_CLOCK = `{
  const [fs, now, text] = [require("node:fs"), Date.now, Buffer.alloc(${OFFSET_BYTES})];
  const file = fs.openSync("${OFFSET_FILE}");
  Date.now = () => now() + Number(text.toString("latin1", 0, fs.readSync(file, text, 0, text.length, 0)));
}
`;

/**
 * A script that responds with 503 in place of the coordinator, which keeps running. Its argument is the duration in ms.
 */
const FAILING_FRONT = `const nft = (text) => require("node:child_process").execFileSync("nft", [text]);
const pem = require("node:fs").readFileSync("/var/lib/interrex-coordinator/server.pem");
const fail = (request, response) => request.resume().on("end", () => response.writeHead(503).end());
require("node:https").createServer({ key: pem, cert: pem }, fail).listen(8503, () => {
  nft(\`table ip failing {
    chain fresh { type nat hook prerouting priority -100; tcp dport 8787 tcp flags syn redirect to 8503; }
    chain kept { type filter hook input priority 0; iif eth0 tcp dport 8787 reject with tcp reset; }
  }\`);
  setTimeout(() => {
    nft("flush table ip failing");
    process.exit();
  }, Number(process.argv[2]));
});`;

/**
 * Patches the agent and the guardian so that their wall clock can be shifted. Call it before they start. All hosts
 * share this machine's clock, so the time of the kernel and the database server cannot be shifted.
 */
export function makeClockShiftable(host: Machine): void {
  shiftClock(host, 0, "w");
  for (const program of ["agent", "guardian"]) {
    const path = host.pathOf(`${INSTALLED}/dist/agent/${program}.cjs`);
    writeFileSync(path, SHIFTED_CLOCK + readFileSync(path, "utf8"));
  }
}

function shiftClock(host: Machine, ms: number, flag = "r+"): void {
  writeFileSync(host.pathOf(OFFSET_FILE), String(ms).padStart(OFFSET_BYTES), { flag });
}

async function stepClock(host: Machine, ms: number): Promise<void> {
  shiftClock(host, ms);
  await pause(REST_MS);
  shiftClock(host, 0);
}

/**
 * Applies a fault for `ms`, and returns the total duration. The time that `begin` takes is counted, because the repair
 * takes about as long to have an effect.
 */
async function during(ms: number, begin: () => () => void): Promise<number> {
  const beganMs = performance.now();
  const repair = begin();
  await pause(Math.max(0, beganMs + ms - performance.now()));
  repair();
  return Math.round(performance.now() - beganMs);
}

const listNames = (hosts: Machine[]): string[] => hosts.map(({ name }) => name);

/** Pauses hosts as a hypervisor would: not even their kernels respond. */
async function pauseHosts(
  { hosts, members, isSync, ms }: DisturbanceContext,
  paused: Machine[],
): Promise<UnavoidableCost> {
  const droppedMs = await during(ms, () => {
    const reconnect = hosts.network.cut(paused, hosts.all);
    for (const host of paused) host.setFrozen(true);
    return () => {
      reconnect();
      for (const host of paused) host.setFrozen(false);
    };
  });
  // The commits of a synchronous pair need both members.
  const stopsCommits = isSync && members.length === 2 && members.some((member) => paused.includes(member));
  return { droppedMs, waiting: listNames(stopsCommits || paused.includes(hosts.at.app1) ? members : paused) };
}

/** SIGCONT may fail, because the guardian may have killed the stalled agent meanwhile. */
async function stallAgent({ units, ms }: DisturbanceContext, host: Machine): Promise<void> {
  await host.type(
    `pid=$(systemctl show -P MainPID ${units.agent}); [ $pid -gt 1 ]; kill -STOP $pid; sleep ${ms / 1_000}; kill -CONT $pid || true`,
  );
}

async function restartAgent({ units }: DisturbanceContext, host: Machine): Promise<void> {
  await host.type(`systemctl restart ${units.agent}`);
}

/** The agent is killed with SIGKILL, so it cannot prepare for its downtime. */
async function removeAgent({ units: { agent }, ms }: DisturbanceContext, host: Machine): Promise<void> {
  await host.type(`pid=$(systemctl show -P MainPID ${agent}); [ $pid -gt 1 ]
kill -STOP $pid; sleep ${Math.max(0, ms - START_MS) / 1_000} &
systemctl stop --no-block ${agent} & kill -KILL $pid; wait; systemctl start ${agent}`);
}

function withoutCoordinator(meanwhile?: Disturb): Disturb {
  return async (context) => {
    const { hosts, coordinators, members, outageMs } = context;
    const reconnect = hosts.network.cut(coordinators, [...members, hosts.at.app1]);
    await pause(outageMs);
    const cost = await meanwhile?.(context);
    if (meanwhile) await pause(REST_MS);
    reconnect();
    return cost;
  };
}

async function onCoordinators({ coordinators }: DisturbanceContext, command: string, input?: string): Promise<void> {
  await Promise.all(coordinators.map((host) => host.type(command, input)));
}

export const DISTURBANCES = {
  "pause-primary": (context) => pauseHosts(context, [context.primary]),
  "pause-replica": (context) => pauseHosts(context, [context.replica]),
  "pause-router": (context) => pauseHosts(context, [context.hosts.at.app1]),
  "pause-coordinator": (context) => pauseHosts(context, context.coordinators.slice(0, 1)),
  "pause-all": (context) => pauseHosts(context, context.hosts.all),
  "stall-primary-agent": (context) => stallAgent(context, context.primary),
  "stall-replica-agent": (context) => stallAgent(context, context.replica),
  "restart-primary-agent": (context) => restartAgent(context, context.primary),
  "absent-primary-agent": (context) => removeAgent(context, context.primary),
  "absent-replica-agent": (context) => removeAgent(context, context.replica),
  "dead-network": async ({ hosts: { network, all }, members, ms }) => ({
    droppedMs: await during(ms, () => network.cut(all, all)),
    waiting: listNames(members),
  }),
  /** The primary's clients can still reach it. */
  "cut-off-primary": async ({ hosts, primary, members, coordinators, isSync, ms }) => ({
    droppedMs: await during(ms, () => hosts.network.cut([primary], [...members, ...coordinators])),
    waiting: isSync ? [primary.name] : [],
  }),
  "step-primary-clock": ({ primary, ms }) => stepClock(primary, ms),
  "step-router-clock": ({ hosts, ms }) => stepClock(hosts.at.app1, ms),
  "slow-coordinator": async ({ hosts, coordinators, outageMs }) => {
    const repair = await hosts.network.delay(coordinators, SLOW_ROUND_TRIP_MS / 2, 0);
    await pause(outageMs);
    await repair();
  },
  "failing-coordinator": (context) =>
    onCoordinators(context, `${INSTALLED}/bin/node - ${context.outageMs}`, FAILING_FRONT),
  "stopped-coordinator": (context) => {
    const unit = context.units.coordinator;
    return onCoordinators(
      context,
      `systemctl stop ${unit}; sleep ${context.outageMs / 1_000}; systemctl start ${unit}`,
    );
  },
  away: withoutCoordinator(),
  "away:restart-primary-agent": withoutCoordinator((context) => restartAgent(context, context.primary)),
  "away:restart-replica-agent": withoutCoordinator((context) => restartAgent(context, context.replica)),
  "away:pause-replica": withoutCoordinator((context) => pauseHosts(context, [context.replica])),
  "away:reboot-replica": withoutCoordinator(async ({ replica }) => {
    await replica.reboot();
    return { rebooted: replica.name };
  }),
  "away:replica-clock-ahead": async (context) => {
    shiftClock(context.replica, CLOCK_OFFSET_MS);
    await pause(REST_MS);
    await withoutCoordinator()(context);
    await pause(REST_MS);
    shiftClock(context.replica, 0);
  },
} satisfies Record<string, Disturb>;

export type Disturbance = keyof typeof DISTURBANCES;
