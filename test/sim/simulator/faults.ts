/** The faults that happen to hosts, network, servers and coordinator during the chaos. */
import type { HostChange } from "#shared/domain/host-change.ts";
import type { SettingsChange } from "#shared/domain/settings-change.ts";
import { TIMING_NAMES, TIMINGS } from "#shared/domain/timing.ts";
import type { SyncPolicy } from "#shared/core/cluster/state/state.ts";
import { DEFAULT_POLICY, weatherOf, type FaultKind, type Scenario } from "./scenario.ts";
import { hasReached } from "#shared/domain/position.ts";
import type { Checkers } from "./checkers.ts";
import type { Coordinator } from "./coordinator.ts";
import { cloneCoordinator, copyCoordinator, repoint } from "./copied-coordinators.ts";
import type { Host } from "./host.ts";
import type { Network } from "./network.ts";
import type { Random } from "./random.ts";
import {
  endLogFile,
  holdReplay,
  losePower,
  promoteByHand,
  refuseAgent,
  cutAfterOutage,
  cutFromMembers,
  fillDisk,
  removeLog,
  resetSync,
  restartAgentSlowly,
  restartServer,
  stickDisk,
} from "./troubles.ts";
import { cutFromSites, failProbes, revokeToken } from "./shut-out.ts";
import { replaceHost } from "./replaced-hosts.ts";
import { stopService } from "./services.ts";
import { upgrade } from "./upgrade.ts";
import type { World } from "./world.ts";
import { cutSiteOff, leaveSiteBehind, loseSite, moveToSite } from "./sites.ts";
import { continueWithout } from "./continuing.ts";
import { crashAndSilence } from "./alone.ts";
import { drawDefects } from "./defects.ts";
import { typeConfig } from "./changing-config.ts";
import { isolate, strandConnector } from "./reads.ts";
import { catchUpSlowly, crashInTurn, withholdAcks } from "./pair.ts";
import { overlapFailures } from "./overlaps.ts";
import { typeAnyCommand } from "./operator.ts";
import { typeUpgrade } from "./upgrading.ts";

export interface FaultPorts {
  world: World;
  random: Random;
  network: Network;
  checkers: Checkers;
  coordinator: Coordinator;
  hosts: Host[];
  scenario: Scenario;
  /** Starts a copy of a machine beside it: of its disk, or with `isLive` of its memory too. */
  copy: (host: Host, isLive: boolean) => Host | null;
}

/** Injects one fault after the other, from now until the chaos ends. */
export function unleash(ports: FaultPorts): void {
  const { world, random, scenario } = ports;
  if (scenario.faults.length === 0) return;
  const next = (): void => {
    if (!world.chaos) return;
    const host = victim(ports);
    strike(ports, random.pick(scenario.faults), host);
    // Faults that coincide break things that each alone does not.
    if (random.chance(0.3)) {
      const another = random.pick(scenario.faults);
      world.after(random.between(0, 500), () => world.chaos && strike(ports, another, host));
    }
    world.after(random.between(0, 2 * scenario.faultEveryMs), next);
  };
  world.after(random.between(0, scenario.faultEveryMs), next);
}

/** How long a fault lasts: mostly short, sometimes longer than any timeout. */
function spell({ random, scenario: { stretch = 1 } }: FaultPorts): number {
  return random.pick([random.between(20, 500), random.between(300, 3_000), random.between(3_000, 15_000) * stretch]);
}

/** Half of all faults are aimed at the primary; the others can hit any host. */
function victim(ports: FaultPorts): Host {
  const { random, hosts } = ports;
  const reigning = findPrimary(ports);
  return reigning && random.chance(0.5) ? reigning : random.pick(hosts);
}

function findPrimary({ hosts, coordinator }: FaultPorts): Host | undefined {
  const { phase } = coordinator.stored.durable;
  return hosts.find((host) => "primary" in phase && host.name === phase.primary);
}

function strike(ports: FaultPorts, kind: FaultKind, host: Host): void {
  const { world, random, network, hosts } = ports;
  // Operators do not always type at the right coordinator.
  const coordinator = ports.coordinator.rivals.anyBeside(ports.coordinator, random);
  const forMs = spell(ports);
  world.note("fault", `${kind} ${host.name}`);
  switch (kind) {
    case "agent-partition":
      return cut(network, random, { a: host.name, b: "coordinator", forMs });
    case "last-word":
      return delayLastWord(ports, host);
    case "server-partition":
      return cut(network, random, { a: host.name, b: random.pick(hosts).name, forMs });
    case "server-crash":
      return crashServer(ports, host);
    case "crashes-in-turn":
      return crashInTurn(ports);
    case "crash-and-silence":
      return crashAndSilence(ports);
    case "overlap":
      return overlapFailures(ports);
    case "acks-withheld":
      return withholdAcks(ports, host, forMs);
    case "slow-catch-up":
      return catchUpSlowly(ports, host);
    case "server-hang":
      host.server.setHung(true);
      world.after(forMs, () => host.server.setHung(false));
      return;
    case "agent-crash":
      if (host.agent?.isAlive && host.mayBeWithoutAgent(forMs)) host.crashAgent(forMs);
      return;
    case "agent-slow-start":
      return restartAgentSlowly(ports, host);
    case "agent-restart-announced":
      coordinator.announceRestart(host.name);
      world.after(random.between(0, 3_000), () => world.chaos && restartAgentSlowly(ports, host));
      return;
    case "agent-refused":
      return refuseAgent(ports, host, forMs);
    case "replay-held":
      return holdReplay(ports, host, forMs);
    case "defects":
      return drawDefects(ports, host);
    case "disk-stuck":
      return stickDisk(ports, host, forMs);
    case "disk-full":
      return fillDisk(ports, host, forMs);
    case "cut-from-members":
      return cutFromMembers(ports, host, forMs);
    case "cut-after-outage":
      return cutAfterOutage(ports);
    case "connector-stranded":
      return strandConnector(ports, findPrimary(ports) ?? host);
    case "primary-isolated":
      return isolate(ports, (findPrimary(ports) ?? host).name);
    case "log-removed":
      return removeLog(ports);
    case "log-file-ended":
      return endLogFile(ports);
    case "promoted-by-hand":
      return promoteByHand(ports, host);
    case "sync-reset":
      return resetSync(ports, forMs);
    case "postmaster-stopped":
      host.server.setClosed(true);
      world.after(forMs, () => host.server.setClosed(false));
      return;
    case "written-on-replica":
      return host.server.writeOnReplica();
    case "server-restart":
      return restartServer(ports, host);
    case "power-loss":
      return losePower(ports);
    case "agent-pause":
      if (host.mayBeWithoutAgent(forMs)) host.pause(forMs);
      return;
    case "machine-sleep":
      if (host.mayStandStill(forMs)) host.sleep(forMs);
      return;
    case "machine-reboot":
      return host.powerOff(forMs);
    case "service-stopped":
      return stopService(ports, host, forMs);
    case "wall-step":
      stepWall(host, wallStep(random));
      // If the agent counts its lease only by this clock, that shows when the lease is not renewed.
      if (random.chance(0.4))
        cut(network, random, {
          a: host.name,
          b: "coordinator",
          forMs: random.between(6_000, 12_000) * (ports.scenario.stretch ?? 1),
        });
      return;
    case "coordinator-crash":
      return coordinator.crash(forMs);
    case "coordinator-away":
      return coordinator.crash(random.between(5_000, 60_000));
    case "coordinator-eviction":
      return coordinator.evict();
    case "coordinator-restore":
      // Members that could contradict the old storage may be unreachable at that moment.
      for (const { name } of hosts) {
        if (random.chance(0.25))
          cut(network, random, { a: name, b: "coordinator", forMs: random.between(500, 12_000) });
      }
      return coordinator.restore(coordinator.anyCopy(random));
    case "coordinator-disk-lost":
      // If nothing was bootstrapped yet, creating the dataservice again is no restore.
      return coordinator.stored.durable.epoch > 0 ? coordinator.restore(null) : undefined;
    case "coordinator-copied":
      return copyCoordinator(ports);
    case "coordinator-cloned":
      return cloneCoordinator(ports);
    case "deciding-coordinator-lost":
      return ports.coordinator.pair?.lose();
    case "coordinators-partition":
      return ports.coordinator.pair?.partition();
    case "host-repointed":
      return repoint(ports, host);
    case "operator-takeover":
      return coordinator.command({ kind: "coordinator-takeover", random: random.between(0, 1) });
    case "state-file-lost":
      return loseState(ports, host);
    case "data-restored":
      return restoreData(ports, host);
    case "agent-cloned":
      return void ports.copy(host, random.chance(0.5));
    case "host-replaced":
      return replaceHost(ports, host);
    case "coordinator-wall-step":
      return coordinator.clock.step(wallStep(random));
    case "operator-any":
      return typeAnyCommand(ports, host);
    case "operator-continue":
      return continueWithout(ports);
    case "operator-config":
      return typeConfig(ports);
    case "operator-fail":
      return coordinator.command({ kind: "datasource-fail", member: host.name });
    case "operator-failover":
      return coordinator.command({ kind: "failover", to: random.chance(0.5) ? null : host.name });
    case "operator-switch":
      return coordinator.command({
        kind: "switch",
        to: random.chance(0.5) ? null : host.name,
        ...(ports.scenario.hasLongTransactions && { noKill: random.chance(0.3) }),
      });
    case "operator-recover":
      if (random.chance(0.5)) return coordinator.command({ kind: "recover" });
      return coordinator.command({ kind: "datasource-recover", member: host.name });
    case "operator-datasource":
      return coordinator.command({ kind: random.pick(DATASOURCE_REQUESTS), member: host.name });
    case "operator-policy":
      return coordinator.command({ kind: "set-policy", policy: random.pick(["automatic", "manual", "maintenance"]) });
    case "operator-durability":
      return coordinator.command({ kind: "set-durability", sync: anyDurability(ports) });
    case "operator-replicator": {
      const order = random.chance(0.6) ? "replicator-offline" : "replicator-online";
      return coordinator.command({ kind: order, member: host.name }, random.chance(0.2));
    }
    case "operator-force":
      return byForce(ports, host);
    case "operator-hosts":
      return changeHosts(ports, host);
    case "operator-settings":
      return coordinator.changeSettings(random.pick(CHANGES));
    case "operator-timing":
      return coordinator.changeSettings(TIMINGS[random.chance(0.5) ? "fast" : random.pick(TIMING_NAMES)]);
    case "operator-provision":
      return provision(ports, host);
    case "operator-restart":
      if (random.chance(0.5)) return coordinator.command({ kind: "restart", onlyPending: false });
      return coordinator.command({ kind: "datasource-restart", member: host.name });
    case "operator-upgrade":
      return upgrade(ports);
    case "operator-upgrade-to":
      return typeUpgrade(ports);
    case "operator-cancel":
      return coordinator.command({ kind: "cancel" });
    case "site-left-behind":
      return leaveSiteBehind(ports, host);
    case "token-revoked":
      return revokeToken(ports, host);
    case "unreached":
      return failProbes(ports, host);
    case "cut-from-sites":
      return cutFromSites(ports, host);
    case "site-lost":
      return loseSite(ports, host);
    case "site-cut-off":
      return cutSiteOff(ports, host);
    case "operator-site":
      return moveToSite(ports);
    case "weather":
      network.weather = weatherOf(random);
      return;
  }
}

/** Slow, ordinary and fast. The last one changes only leases, and the margin for them. */
const CHANGES: readonly SettingsChange[] = [
  { ttlMs: 20_000, marginMs: 1_500, pollMs: 6_000, suspicionMs: 7_000, silentMs: 14_000 },
  { ttlMs: 5_000, marginMs: 500, pollMs: 1_000, suspicionMs: 2_000, silentMs: 10_000 },
  { ttlMs: 3_000, marginMs: 500, pollMs: 500, suspicionMs: 1_500, silentMs: 3_000 },
  { ttlMs: 12_000, marginMs: 1_000 },
];

/** Mostly from the least busy replica, and sometimes by force. Some are cancelled. */
function provision({ world, random, coordinator, hosts }: FaultPorts, { name: member }: Host): void {
  const from = random.chance(0.3) ? random.pick(hosts).name : null;
  coordinator.command({ kind: "datasource-provision", member, from }, random.chance(0.3));
  if (random.chance(0.2)) world.after(random.between(10, 6_000), () => coordinator.command({ kind: "cancel" }));
}

const DATASOURCE_REQUESTS = [
  "datasource-shun",
  "datasource-welcome",
  "datasource-online",
  "datasource-offline",
] as const;

/** Asynchronous, or a possible number of acknowledgements with either `onLoss`. */
function anyDurability({ random, hosts }: FaultPorts): SyncPolicy | null {
  if (random.chance(0.4)) return null;
  if (random.chance(0.3)) return DEFAULT_POLICY;
  const k = random.chance(0.7) ? 1 : Math.max(1, Math.min(2, hosts.length - 1));
  return { k, onLoss: random.chance(0.7) ? "block" : "degrade" };
}

/** An agent loses its state file. Later an operator readmits it. Spec: ID-3 */
function loseState({ world, random, coordinator }: FaultPorts, host: Host): void {
  // An agent without state fences nothing, so its server must be down. In reality its owner would have to stop it.
  if (!host.isManaged || !host.isOn || host.isHalted) return;
  host.server.kill();
  host.loseState(`incarnation-of-${host.name}-${world.nowMs.toFixed(0)}`, random.between(10, 3_000));
  world.after(random.between(100, 6_000), () => {
    if (host.server.life === null && host.isOn) host.server.start(200);
    coordinator.command({ kind: "datasource-recover", member: host.name }, true);
  });
}

/**
 * Copies a data directory, and later replaces the directory with that copy, while the agent keeps its state. Copies
 * that hold everything the agent has seen are left out, because they cannot be recognised.
 */
function restoreData({ world, random, checkers }: FaultPorts, host: Host): void {
  if (!host.isManaged) return;
  const { server, disk } = host;
  const { log: copy, position } = server;
  const { incarnation } = disk.written;
  world.after(random.pick([random.between(200, 2_000), random.between(2_000, 10_000)]), () => {
    if (random.chance(0.5)) server.kill();
    else server.stopInOrder();
    world.after(random.between(10, 1_000), () => {
      const { furthest: mark, incarnation: now, isDamaged } = disk.written;
      const isOlder = mark !== null && !hasReached(position, mark);
      if (!world.chaos || isDamaged || now !== incarnation || !isOlder) return;
      world.note(host.name, `data directory put back to ${position.timeline} ${position.lsn}`);
      server.putBack(copy);
      checkers.putBack(host.name, mark);
      // Some operators start the server themselves, others leave that to the agent.
      if (random.chance(0.5) && host.isOn) server.start(random.between(50, 500));
    });
  });
}

/** A member is taken out of the dataservice and added again, or may not be elected for a while. */
function changeHosts({ world, random, coordinator }: FaultPorts, { name }: Host): void {
  const isRemoved = random.chance(0.7);
  const answer = coordinator.changeHosts(
    isRemoved ? { kind: "remove-member", name } : { kind: "set-member", name, neverPrimary: true },
  );
  if (answer === "refused") return;
  const undone: HostChange = isRemoved
    ? { kind: "add-member", name, priority: 100, neverPrimary: false }
    : { kind: "set-member", name, neverPrimary: false };
  const undo = (): void => {
    const isThere = Object.hasOwn(coordinator.stored.durable.members, name);
    const isUndone = (isRemoved && isThere) || coordinator.changeHosts(undone) === "done";
    // The coordinator may be restored to a copy without the member.
    if (!isUndone || world.chaos) world.after(500, undo);
  };
  world.after(random.between(100, 8_000), undo);
}

/** An operator's command with force. */
function byForce({ random, coordinator }: FaultPorts, host: Host): void {
  const kind = random.pick(["failover", "datasource-welcome", "datasource-welcome", "datasource-shun"] as const);
  if (kind === "failover") return coordinator.command({ kind, to: null }, true);
  coordinator.command({ kind, member: host.name }, true);
}

/** Blocks one direction, or both. */
function cut(network: Network, random: Random, line: { a: string; b: string; forMs: number }): void {
  const way = random.pick(["both", "there", "back"]);
  if (way !== "back") network.block(line.a, line.b, line.forMs);
  if (way !== "there") network.block(line.b, line.a, line.forMs);
}

/**
 * Delays a reply to a host, and then cuts the host off. So the last reply that arrives is an old one. No poll gets
 * through any more, and the host reaches no peer that could promise anything.
 */
function delayLastWord({ world, random, network, coordinator, hosts, scenario }: FaultPorts, host: Host): void {
  network.holdUp("coordinator", host.name, { byMs: random.between(300, 3_200), forMs: 4_000 });
  if (random.chance(0.3)) return;
  const serial = coordinator.stored.lease?.serial;
  const untilMs = world.nowMs + 4_000;
  const watch = (): void => {
    if (!world.chaos || world.nowMs > untilMs) return;
    if (coordinator.stored.lease?.serial === serial) return void world.after(10, watch);
    const forMs = random.between(6_000, 15_000) * (scenario.stretch ?? 1);
    network.block(host.name, "coordinator", forMs);
    for (const other of hosts) if (other !== host) network.block(host.name, other.name, forMs);
  };
  watch();
}

/** A server dies. Sometimes a person starts it by hand, without knowing about Interrex. */
function crashServer({ world, random }: FaultPorts, host: Host): void {
  host.server.kill();
  if (!random.chance(0.3)) return;
  world.after(random.between(50, 3_000), () => {
    if (host.isOn) host.server.start(random.between(50, 500));
  });
}

/** Sets a wall clock, but not during a sleep: both within one lease are beyond the guarantees. */
function stepWall({ isAsleep, clock }: Host, byMs: number): void {
  if (!isAsleep) clock.stepWall(byMs);
}

function wallStep(random: Random): number {
  const sizeMs = random.pick([300, 3_000, 10_000, 3_600_000]);
  return random.between(-sizeMs, sizeMs);
}
