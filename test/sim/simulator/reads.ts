/**
 * Clients that read through the writers' port of every connector, the checker of what they get (G9), and the worlds in
 * which they do.
 *
 * These clients are as unlucky as they can be. They reach every server that answers, whatever the network does to the
 * agents, and none of them has tried a server while it was down.
 */
import { READ_WRITE } from "#shared/core/connector/route-proof.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";
import { DEFAULT_SETTINGS, expiryWaitMs } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS, type TimingName, TIMINGS } from "#shared/domain/timing.ts";
import type { Checkers } from "./checkers.ts";
import { RATE_ERROR } from "./clock.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Scenario } from "./scenario.ts";
import type { World } from "./world.ts";

const READ_EVERY_MS = 40;

interface Session {
  destination: Destination;
  host: Host;
  /** The start of the server in which the session began, and whether it was a replica then. A demotion ends it too. */
  life: number;
  inRecovery: boolean;
}

interface ReadPorts {
  world: World;
  checkers: Checkers;
  hosts: readonly Host[];
  routers: readonly Host[];
}

/** Through each connector one client keeps its session, and another connects for every read. Spec: READ-4, READ-5 */
export function startReaders(ports: ReadPorts): void {
  const { world, checkers, hosts, routers } = ports;
  const sessions = new Map<Host, Session | null>();
  const readAll = (): void => {
    for (const via of [...hosts, ...routers]) {
      const kept = sessions.get(via);
      const fresh = connect(via, hosts);
      const session = kept && isAlive(via, kept) ? kept : fresh;
      sessions.set(via, session);
      for (const each of new Set([session, fresh])) if (each && isAnswered(via, each)) checkers.read(each.host, via);
    }
    world.after(READ_EVERY_MS, readAll);
  };
  readAll();
}

function connect(via: Host, hosts: readonly Host[]): Session | null {
  const [destination] = READ_WRITE.dialable(via.writers, via.clock.read().bootMs);
  const host = hosts.find(({ name }) => name === destination?.target.member);
  const process = host?.server.process;
  if (!destination || !host || process?.kind !== "running") return null;
  return { destination, host, life: process.life, inRecovery: process.inRecovery };
}

function isAlive(via: Host, { destination, host: { server }, life, inRecovery }: Session): boolean {
  const { process } = server;
  const isSameServer = process.kind === "running" && process.life === life && process.inRecovery === inRecovery;
  return via.isOn && isSameServer && !READ_WRITE.isSuperseded(via.writers, destination);
}

function isAnswered(via: Host, { destination, host }: Session): boolean {
  return (
    !via.isAsleep && host.server.isAnswering && READ_WRITE.covers(via.writers, destination, via.clock.read().bootMs)
  );
}

/** A host's agent reaches nobody, and nor does its replication. The clients of its connector still reach every server. */
export function isolate({ random, network, hosts, scenario }: FaultPorts, name: string): void {
  const forMs = random.between(5_000, 12_000) * (scenario.stretch ?? 1);
  for (const other of ["coordinator", ...hosts.map((host) => host.name), ...(scenario.routers ?? [])]) {
    network.block(name, other, forMs);
    network.block(other, name, forMs);
  }
}

/** One connector hears nothing more. Then something ends the primary's reign, and an operator soon brings it back. */
export function strandConnector(ports: FaultPorts, primary: Host): void {
  const { world, random, network, coordinator, hosts, scenario } = ports;
  const later = (ms: number, act: () => void): void => void world.after(ms, () => world.chaos && act());
  const stranded = random.pick([...(scenario.routers ?? []), random.pick(hosts).name]);
  // A connector that has long been without the coordinator has its routes only from the primary's agent.
  const aloneMs = random.pick([0, 0, 1.5 * scenario.settings.ttlMs]);
  network.block(stranded, "coordinator", aloneMs);
  later(aloneMs, () => isolate(ports, stranded));
  const endMs = aloneMs + random.between(0, 1_000);
  later(
    endMs,
    random.pick([
      () => isolate(ports, primary.name),
      () => primary.server.kill(),
      () => primary.powerOff(random.between(100, 2_000)),
      () => coordinator.command({ kind: "switch", to: null }),
    ]),
  );
  if (random.chance(0.3))
    later(endMs + random.between(0, 3_000), () => primary.mayBeWithoutAgent(200) && primary.crashAgent(200));
  later(endMs + random.between(0, 4_000), () =>
    coordinator.command({ kind: "datasource-recover", member: primary.name }),
  );
}

function withTiming(timing: TimingName): Partial<Scenario> {
  const settings = { ...DEFAULT_SETTINGS, ...TIMINGS[timing], budget: 1_000 };
  const stretch = expiryWaitMs(settings, settings) / expiryWaitMs(MEDIUM_SETTINGS, MEDIUM_SETTINGS);
  return { settings, stretch, clockError: RATE_ERROR / stretch };
}

const READS: Partial<Scenario> = {
  hasReaders: true,
  hasConnectors: true,
  routers: ["router1"],
  chaosFromMs: 3_000,
  chaosUntilMs: 45_000,
  faultEveryMs: 8_000,
  faults: [
    ...Array.from({ length: 10 }, () => "connector-stranded" as const),
    "primary-isolated",
    "primary-isolated",
    "last-word",
    "agent-partition",
    "agent-pause",
    "agent-crash",
    "machine-sleep",
    "coordinator-crash",
    "coordinator-eviction",
    "operator-switch",
  ],
  reignStays: null,
  isUntimely: false,
  // The question to the old primary's server is a second safeguard, and here the routes must be safe alone.
  answersUpstream: false,
};

const SYNCHRONOUS: Partial<Scenario> = { ...READS, durability: "sync", syncPolicy: { k: 1, onLoss: "block" } };

export const READ_WORLDS: Record<string, Partial<Scenario>> = {
  reads: { ...READS, durability: "async", ...withTiming("medium") },
  "reads-synchronous": { ...SYNCHRONOUS, ...withTiming("default") },
  "reads-synchronous-economy": { ...SYNCHRONOUS, ...withTiming("economy") },
  // This timing suspects the primary long before its lease ends.
  "reads-isolated": { ...SYNCHRONOUS, ...withTiming("medium"), faults: ["primary-isolated"] },
  "reads-mariadb": { ...SYNCHRONOUS, engine: "mariadb", hasQuickSwitches: true, ...withTiming("default") },
};
