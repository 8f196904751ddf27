/**
 * With `syncSite: remote`, the primary loses the other sites for good, while its neighbours keep them. Further faults strike at each
 * phase of the takeover. Then nothing changes any more, and the result is judged while the cut still lasts.
 * Spec: FENCE-9
 */
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { seededRandom } from "./random.ts";
import type { Scenario } from "./scenario.ts";
import { drawLayout } from "./sites.ts";

export const TAKEOVER: Partial<Scenario> = {
  hasTakeover: true,
  hasReachProbes: true,
  isUntimely: false,
  faults: [],
  chaosFromMs: 5_000,
  chaosUntilMs: 100_000,
};

/** Faults that pass have ended by then. */
const STRIKES_UNTIL_MS = 40_000;
/** One more takeover fits in before this time. No reign may begin after it. */
const SETTLED_MS = 75_000;
const STREAM_ENDS_MS = 3_500;
const LOOK_EVERY_MS = 5;

/** A letter for each member's site. */
const LAYOUTS = ["aab", "aabb", "aabc", "aaab", "aaab", "aaabb"];

export function withTakeover(scenario: Scenario): Scenario {
  if (!scenario.hasTakeover) return scenario;
  const random = seededRandom(scenario.seed).fork("takeover");
  const { members, engine } = drawLayout(random, LAYOUTS);
  const mayAwaitTwo = engine !== "mariadb" && members.filter(({ site }) => site !== "a").length > 1;
  return {
    ...scenario,
    members,
    engine,
    durability: "sync",
    syncPolicy: { k: mayAwaitTwo && random.chance(0.3) ? 2 : 1, onLoss: "block" },
    autoRejoin: random.chance(0.7),
    settings: {
      ...scenario.settings,
      pollInOperationMs: 100,
      siteFailover: random.chance(0.25) ? "automatic" : "manual",
      syncSite: "remote",
    },
  };
}

interface Cast extends FaultPorts {
  primary: Host;
  neighbours: Host[];
  remote: Host[];
}

/** `forMs` is for faults that pass. */
const STRIKES: Record<string, (cast: Cast, neighbour: Host, forMs: number) => void> = {
  "neighbour-lags": ({ network, primary }, { name }, forMs) => network.block(primary.name, name, forMs),
  "neighbour-replays-late": ({ world, random }, { server }, forMs) => {
    server.holdReplay({ isPaused: random.chance(0.5) });
    world.after(forMs, () => server.holdReplay(null));
  },
  "neighbour-crashes": (_, { server }) => server.kill(),
  "neighbour-reboots": (_, neighbour, forMs) => neighbour.powerOff(forMs),
  "neighbour-unheard": ({ network }, { name }, forMs) => network.block(name, "coordinator", forMs),
  "neighbour-cut-for-a-while": (cast, neighbour, forMs) => cut(cast, neighbour, cast.remote, forMs),
  "neighbour-cut": (cast, neighbour) => cut(cast, neighbour, cast.remote, cast.scenario.chaosUntilMs),
  "neighbour-cut-from-one": (cast, neighbour) =>
    cut(cast, neighbour, [cast.random.pick(cast.remote)], cast.scenario.chaosUntilMs),
  "cut-heals": ({ network }) => network.healAll(),
  "cut-moves": (cast, neighbour) => {
    cast.network.healAll();
    cut(cast, neighbour, cast.remote, cast.scenario.chaosUntilMs);
  },
  "remote-reboots": ({ random, remote }, _, forMs) => random.pick(remote).powerOff(forMs),
  "primary-reboots": ({ primary }, _, forMs) => primary.powerOff(forMs),
  "primary-unheard": ({ network, primary }, _, forMs) => network.block(primary.name, "coordinator", forMs),
  "coordinator-crashes": ({ coordinator }, _, forMs) => coordinator.crash(forMs),
  "coordinator-evicted": ({ coordinator }) => coordinator.evict(),
};

const MOMENTS = ["cut", "stalled", "deposing", "collecting", "promoting", "opened"] as const;

export function attackTakeover(ports: FaultPorts): void {
  const { world, random, hosts, scenario, coordinator } = ports;
  const primary = hosts[0];
  if (!scenario.hasTakeover || !primary) return;
  const [neighbours, remote] = [hosts.filter((host) => isBeside(scenario, host, primary)), remoteOf(ports, primary)];
  const cast = { ...ports, primary, neighbours, remote };
  const { epoch } = coordinator.stored.durable;
  const cutAtMs = world.nowMs;
  cut(cast, primary, remote, scenario.chaosUntilMs);
  // A broken switch takes the link from more than one host.
  if (neighbours.length > 1 && random.chance(0.5)) cut(cast, random.pick(neighbours), remote, scenario.chaosUntilMs);
  for (let left = random.whole(0, 3); left > 0; left -= 1) {
    const [moment, [kind, strike]] = [random.pick(MOMENTS), random.pick(Object.entries(STRIKES))];
    const [neighbour, forMs] = [random.pick(neighbours), random.between(100, random.pick([1_000, 4_000, 12_000]))];
    // The decision falls a little after `stallMs`.
    const fromMs = cutAtMs + (moment === "stalled" ? scenario.settings.stallMs + random.between(0, 4_000) : 0);
    const look = (): void => {
      if (world.nowMs + forMs > STRIKES_UNTIL_MS) return;
      if (!hasCome(moment, coordinator.stored.durable, epoch)) return void world.after(LOOK_EVERY_MS, look);
      world.note("fault", `${kind} ${neighbour.name} when ${moment}`);
      strike(cast, neighbour, forMs);
    };
    world.after(fromMs - world.nowMs, look);
  }
  world.after(STRIKES_UNTIL_MS - world.nowMs, () => {
    const { epoch: late } = coordinator.stored.durable;
    world.after(SETTLED_MS - STRIKES_UNTIL_MS, () => {
      // Some simulated promotions time out. That is one more fault, and too late a one.
      const { reigns } = coordinator.stored.durable;
      if (reigns.every((reign) => reign.epoch < late || reign.opened)) judgeRest(ports);
    });
  });
}

function hasCome(moment: (typeof MOMENTS)[number], { phase, epoch }: DurableState, firstEpoch: number): boolean {
  if (moment === "cut" || moment === "stalled") return true;
  if (moment === "deposing" || moment === "collecting") return phase.kind === moment;
  return epoch > firstEpoch && phase.kind === "reigning" && phase.opened === (moment === "opened");
}

/** Blocks one direction or both. */
function cut({ world, random, network }: FaultPorts, { name }: Host, others: Host[], forMs: number): void {
  const way = random.pick(["both", "both", "out", "in"]);
  world.note("fault", `${name} is cut from ${others.map((other) => other.name).join()}: ${way}`);
  for (const other of others) {
    // Without TCP's acknowledgements a stream stalls too, until it times out.
    network.block(name, other.name, way === "in" ? Math.min(forMs, STREAM_ENDS_MS) : forMs);
    if (way !== "out") network.block(other.name, name, forMs);
  }
}

/** There is a primary, it stays, and it commits unless no replica beside it could. */
function judgeRest(ports: FaultPorts): void {
  const { world, scenario, coordinator, checkers, hosts } = ports;
  const acknowledged = (): number => hosts.reduce((sum, { server }) => sum + server.acknowledged.length, 0);
  const before = { epoch: coordinator.stored.durable.epoch, acknowledged: acknowledged() };
  world.after(scenario.chaosUntilMs - SETTLED_MS - 1, () => {
    const { epoch, electorate, syncSets } = coordinator.stored.durable;
    if (epoch !== before.epoch) return checkers.fail("L1", `epoch ${epoch} begins long after the last fault`);
    if (acknowledged() > before.acknowledged) return world.note("world", "commits flow despite the cut");
    const primary = hosts.find(({ server }) => server.accepts);
    if (!primary) return checkers.fail("L1", "the takeover has left no primary");
    // A replica that has left the electorate is not read, and may have acknowledged a commit. Spec: SYNC-1
    if (syncSets.some(({ members }) => members.some(({ name }) => !electorate.members.includes(name)))) return;
    const heir = hosts.find(
      (host) => host.server.stream?.upstream === primary.server && couldCommit(ports, host, primary),
    );
    if (heir) checkers.fail("L1", `${primary.name} commits nothing, and ${heir.name} could`);
  });
}

/** Whether a neighbour of the primary reaches enough running replicas in other sites. */
function couldCommit(ports: FaultPorts, host: Host, primary: Host): boolean {
  const { network, scenario } = ports;
  const reached = remoteOf(ports, host).filter(
    ({ name, server }) => server.life !== null && network.reaches(name, host.name) && network.reaches(host.name, name),
  );
  return isBeside(scenario, host, primary) && reached.length >= scenario.syncPolicy.k;
}

function isBeside({ members }: Scenario, a: Host, b: Host): boolean {
  const [first, second] = [a, b].map((host) => members.find(({ name }) => name === host.name)?.site);
  return a !== b && first === second;
}

function remoteOf({ hosts, scenario }: FaultPorts, host: Host): Host[] {
  return hosts.filter((other) => other !== host && !isBeside(scenario, other, host));
}
