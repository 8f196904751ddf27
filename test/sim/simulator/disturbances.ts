/** What passes by itself: disturbances of hosts and of the network, and troubles of the coordinator. Spec: CALM-1 */
import type { FaultPorts } from "./faults.ts";
import type { HarmChecker } from "./harm-checker.ts";
import type { Host } from "./host.ts";

export interface DisturbedPorts extends FaultPorts {
  routers: Host[];
  harm: HarmChecker;
}

const COORDINATORS = ["coordinator", "standby"];

export const DISTURBANCES = {
  "host-paused": (ports, host, forMs) => {
    pauseHost(ports, host, forMs);
    ports.harm.allowWait(forMs);
  },
  "all-paused": (ports, _, forMs) => {
    for (const host of allHosts(ports)) pauseHost(ports, host, forMs);
    ports.harm.allowWait(forMs);
  },
  "agent-stalled": (_, host, forMs) => host.pause(forMs),
  "agent-restarted": ({ random }, host, forMs) => {
    // A promotion does not survive its agent.
    if (host.agent?.state?.phase.kind === "opening" && !host.server.accepts) return host.pause(forMs);
    const downMs = random.between(0, forMs);
    host.crashAgent(downMs, forMs - downMs);
  },
  "clock-stepped": ({ random }, host, byMs) => host.clock.stepWall(random.pick([byMs, byMs, -byMs])),
  "coordinator-clock-stepped": ({ random, coordinator }, _, byMs) =>
    coordinator.rivals.anyBeside(coordinator, random).clock.step(random.pick([byMs, byMs, -byMs])),
  "network-dead": (ports, _, forMs) => cut(ports, forMs, () => true),
  "host-cut-off": (ports, { name }, forMs) => cut(ports, forMs, (from, to) => from === name || to === name),
  "network-split": (ports, _, forMs) => {
    const side = new Set(allNodes(ports).filter(() => ports.random.chance(0.5)));
    cut(ports, forMs, (from, to) => side.has(from) !== side.has(to));
  },
  "links-dead": (ports, _, forMs) => cut(ports, forMs, () => ports.random.chance(0.3)),
} satisfies Record<string, (ports: DisturbedPorts, host: Host, ms: number) => void>;

export const TROUBLES = {
  slow: (ports, forMs) =>
    slowDown(ports, { byMs: ports.random.between(200, ports.random.pick([1_500, 4_000, 8_000])), forMs }),
  failing: (ports, forMs) => {
    for (const each of troubled(ports)) each.failsUntilMs = ports.world.nowMs + forMs;
  },
  down: (ports, forMs) => {
    for (const each of troubled(ports)) each.crash(forMs);
  },
  unreachable: (ports, forMs) => {
    const nodes = new Set(troubled(ports).map(({ node }) => node));
    block(ports, forMs, (from, to) => nodes.has(from) || nodes.has(to));
  },
  replaced: ({ coordinator, world }, forMs) => {
    coordinator.evict();
    world.after(Math.min(forMs, 5_000), () => coordinator.endZombies());
  },
} satisfies Record<string, (ports: DisturbedPorts, forMs: number) => void>;

/** Each answer is late. A poll waits before it is handled, or its reply afterwards. */
export function slowDown(ports: DisturbedPorts, { byMs, forMs }: { byMs: number; forMs: number }): void {
  const share = ports.random.pick([0, 0.5, 1]);
  ports.world.note("fault", `answers are ${byMs.toFixed()} ms late, ${share} of it on the way there`);
  for (const { name } of allHosts(ports)) {
    ports.network.holdUp(name, "coordinator", { byMs: byMs * share, forMs });
    ports.network.holdUp("coordinator", name, { byMs: byMs * (1 - share), forMs });
  }
}

/** The coordinator, its standby, or both. */
function troubled({ coordinator, random }: DisturbedPorts) {
  const { rivals } = coordinator;
  return random.chance(0.4) ? [coordinator, ...rivals.all] : [rivals.anyBeside(coordinator, random)];
}

/** Its monotonic clock counts the pause or does not, and packets for it are dropped or queued. */
export function pauseHost(ports: DisturbedPorts, host: Host, forMs: number): void {
  const { random } = ports;
  if (random.chance(0.7)) block(ports, forMs, (from, to) => from === host.name || to === host.name);
  host.sleep(forMs);
  if (random.chance(0.7)) host.clock.wake();
}

function cut(ports: DisturbedPorts, forMs: number, isCut: (from: string, to: string) => boolean): void {
  block(ports, forMs, isCut);
  ports.harm.allowWait(forMs);
}

/** TCP needs both directions. */
function block(ports: DisturbedPorts, forMs: number, isCut: (from: string, to: string) => boolean): void {
  const nodes = allNodes(ports);
  for (const from of nodes) {
    for (const to of nodes.filter((node) => node !== from && isCut(from, node))) {
      ports.network.block(from, to, forMs);
      ports.network.block(to, from, forMs);
    }
  }
}

export function allHosts({ hosts, routers }: DisturbedPorts): Host[] {
  return [...hosts, ...routers];
}

function allNodes(ports: DisturbedPorts): string[] {
  return [...allHosts(ports).map(({ name }) => name), ...COORDINATORS];
}
