/**
 * The installation of docs/install/pair.md: two members, the default durability, the timing `economy`, an archive, connectors on
 * the members, and a distant coordinator without a standby. Its checkers look only at servers and the network.
 */
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { RATE_ERROR } from "./clock.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { FAIR_WEATHER } from "./network.ts";
import { DEFAULT_POLICY, type Scenario } from "./scenario.ts";

const CHECK_EVERY_MS = 250;
/** Beyond `degradeMs` a wait may last for one probe, one poll, and the slowest change of the server's setting. */
const DEGRADE_SLACK_MS = 5_000;

export const PAIR: Partial<Scenario> = {
  members: ["db1", "db2"].map((name) => ({ name, priority: 0 })),
  settings: { ...DEFAULT_SETTINGS, ...TIMINGS.economy },
  durability: "sync",
  syncPolicy: DEFAULT_POLICY,
  weather: { ...FAIR_WEATHER, minMs: 40, maxMs: 60 },
  hasArchive: true,
  hasConnectors: true,
  hasGuardian: true,
  hasTunnel: true,
  knowsMachines: true,
  autoRejoin: true,
  isUntimely: false,
  reignStays: null,
  // The same margin covers less drift during a longer lease.
  clockError: RATE_ERROR / 3,
  stretch: 3,
  chaosFromMs: 15_000,
  chaosUntilMs: 150_000,
  faultEveryMs: 15_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
};

const ANY_FAULT: Partial<Scenario> = {
  ...PAIR,
  checksDegrade: true,
  checksRefusals: true,
  faults: [
    "acks-withheld",
    "slow-catch-up",
    "crashes-in-turn",
    "server-crash",
    "server-hang",
    "server-partition",
    "disk-stuck",
    "machine-reboot",
    "machine-sleep",
    "agent-crash",
    "agent-partition",
    "coordinator-eviction",
    "coordinator-away",
    "operator-switch",
    "operator-provision",
    "operator-policy",
  ],
};

/** Every disk stays intact and reachable, so no commit may be lost, whatever the durability. Spec: CHOOSE-13 */
const CRASHING_SERVERS: Partial<Scenario> = {
  ...PAIR,
  keepsEveryCommit: true,
  faults: ["crashes-in-turn", "crashes-in-turn", "server-crash", "coordinator-eviction"],
  chaosUntilMs: 90_000,
};

const THREE = ["db1", "db2", "db3"].map((name) => ({ name, priority: 0 }));

const OVERLAPS: Partial<Scenario> = {
  ...PAIR,
  checksRefusals: true,
  faults: ["overlap"],
  faultEveryMs: 25_000,
  chaosUntilMs: 180_000,
};

export const PAIR_WORLDS: Readonly<Record<string, Partial<Scenario>>> = {
  pair: ANY_FAULT,
  "pair-async": { ...ANY_FAULT, durability: "async", checksRefusals: false },
  "pair-mariadb": { ...ANY_FAULT, engine: "mariadb" },
  "pair-mysql": { ...ANY_FAULT, engine: "mysql" },
  overlaps: OVERLAPS,
  "overlaps-mariadb": { ...OVERLAPS, engine: "mariadb" },
  "overlaps-mysql": { ...OVERLAPS, engine: "mysql" },
  "overlaps-three": { ...OVERLAPS, members: THREE, autoRejoin: false, chaosFromMs: 30_000, alwaysWaits: true },
  "overlaps-three-degrade": { ...OVERLAPS, members: THREE, syncPolicy: { k: 1, onLoss: "degrade" } },
  // The coordinator that has lowered the sync set may be gone, and its successor's copy may be older.
  "overlaps-standby": {
    ...OVERLAPS,
    checksRefusals: false,
    hasStandby: true,
    faults: ["overlap", "overlap", "deciding-coordinator-lost", "coordinators-partition", "operator-takeover"],
    faultEveryMs: 12_000,
  },
  "overlaps-restores": {
    ...OVERLAPS,
    checksRefusals: false,
    faults: ["overlap", "overlap", "coordinator-restore", "coordinator-away"],
    faultEveryMs: 12_000,
  },
  "overlaps-older-data": {
    ...OVERLAPS,
    checksRefusals: false,
    faults: ["overlap", "overlap", "data-restored", "state-file-lost"],
  },
  "pair-crashes": CRASHING_SERVERS,
  "pair-crashes-async": { ...CRASHING_SERVERS, durability: "async" },
  "three-crash-async": {
    ...CRASHING_SERVERS,
    durability: "async",
    members: THREE,
    streamsTakeMs: 300,
  },
};

/** The replicas' servers die, and a little later the primary's, with commits that only it has. */
export function crashInTurn({ world, random, hosts }: FaultPorts): void {
  const primary = hosts.find(({ server }) => server.accepts);
  for (const { server } of hosts) if (server !== primary?.server) server.kill();
  world.after(random.between(100, 2_500), () => primary?.server.kill());
}

/** A replica receives log as usual, and none of its acknowledgements arrives. */
export function withholdAcks({ world }: FaultPorts, { server }: Host, forMs: number): void {
  server.withholdsAcks = true;
  world.after(2 * forMs, () => (server.withholdsAcks = false));
}

/** A replica is away for a while, and then receives hardly faster than its primary writes. */
export function catchUpSlowly({ world, random }: FaultPorts, host: Host): void {
  if (host.server.accepts) return;
  host.powerOff(random.between(20_000, 40_000));
  host.server.receivesSlowly = true;
  world.after(120_000, () => (host.server.receivesSlowly = false));
}

/**
 * With `degrade`, fails if a primary completes no commit for much longer than `degradeMs`, although it works and the
 * coordinator hears it. Spec: SYNC-13
 */
export function watchDegrade(ports: Omit<FaultPorts, "random">): void {
  const { world, network, coordinator, hosts, checkers, scenario } = ports;
  const sinceMs = new Map<Host, number>();
  const isHeard = ({ name, agent, isHalted }: Host): boolean => {
    const isConnected = network.reaches(name, "coordinator") && network.reaches("coordinator", name);
    return isConnected && coordinator.state !== null && agent?.isAlive === true && !isHalted;
  };
  const check = (): void => {
    for (const host of hosts) {
      if (!host.server.accepts || !isHeard(host)) sinceMs.set(host, world.nowMs);
      const waitMs = Math.min(host.server.unacknowledgedForMs, world.nowMs - (sinceMs.get(host) ?? 0));
      if (waitMs > scenario.settings.degradeMs + DEGRADE_SLACK_MS)
        checkers.fail("degrade", `commits on ${host.name} have waited for ${Math.round(waitMs)} ms`);
    }
    world.after(CHECK_EVERY_MS, check);
  };
  check();
}
