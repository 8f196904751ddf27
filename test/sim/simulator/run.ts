/** Runs one seed: creates a world, breaks it for a while, and then gives it time to heal. */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { AgentPorts } from "./agent.ts";
import { restartUnconfirmed } from "./changing-config.ts";
import { Checkers, type Violation } from "./checkers.ts";
import { RATE_ERROR } from "./clock.ts";
import { Coordinator } from "./coordinator.ts";
import { unleash } from "./faults.ts";
import { Freshness } from "./freshness.ts";
import { Host } from "./host.ts";
import { isSetByOperator } from "#shared/domain/datasource.ts";
import { holdsAll, restOf, type Rest } from "./liveness.ts";
import { REAL_MACHINES, type Machines } from "./machines.ts";
import { Network } from "./network.ts";
import { watchRefusals } from "./lone-commits.ts";
import { watchDegrade } from "./pair.ts";
import { seededRandom } from "./random.ts";
import { scenarioOf, type Scenario, withVersions } from "./scenario.ts";
import { Script } from "./script.ts";
import { FIRST_BRANCH } from "./log.ts";
import { Server, type Write } from "./server.ts";
import { restWithoutOperator } from "./unattended.ts";
import { CoordinatorPair } from "./standby.ts";
import { World } from "./world.ts";
import { leaveLostSite, withSites } from "./sites.ts";
import { attackTakeover, withTakeover } from "./takeover.ts";
import { runCourse, toleranceScenario } from "./tolerance.ts";
import { startReaders } from "./reads.ts";
import { runOtherManager } from "./other-manager.ts";
import { goOnWithUpgrade } from "./upgrading.ts";

/** How long the world may take to come to rest after the last fault. */
const GAP_BACKUP_MS = 100_000;
const HEALING_MS = 180_000;
/** How long it must stay at rest until that counts. */
const RESTING_MS = 2_500;
const POLL_EVERY_MS = 250;

export interface Outcome {
  seed: number;
  violation: Violation | null;
  rest: Rest;
  trace: string[];
  /** How long the healing took, in virtual time. */
  healedMs: number;
  /** How long the whole run took, in virtual time. */
  simulatedMs: number;
  epochs: number;
  events: number;
  acknowledged: number;
  /** Acknowledged writes that the last primary lacks. Asynchronous replication may lose them. */
  lost: number;
  /** How many reads through a writers' port were checked. */
  reads: number;
  /** How often each command has succeeded, and was checked. */
  commands: Record<string, number>;
}

interface Stage {
  world: World;
  network: Network;
  checkers: Checkers;
  coordinator: Coordinator;
  hosts: Host[];
  routers: Host[];
  /** Copies of hosts, made during the run. They are no members. */
  copies: Host[];
  copy: (host: Host, isLive: boolean) => Host | null;
  scenario: Scenario;
}

/** What a run can have different from its seed: faulty state machines, or another world. */
export interface Alterations {
  machines?: Machines;
  scenario?: Partial<Scenario>;
}

/** Runs one seed to its end, or to the first violation. */
export function runSeed(seed: number, { machines = REAL_MACHINES, scenario: altered = {} }: Alterations = {}): Outcome {
  const own = Object.keys(altered).length === 0 ? withVersions(scenarioOf(seed)) : scenarioOf(seed);
  const drawn = { ...own, ...(altered.course && toleranceScenario(seed, altered.course)) };
  const stage = setStage(withTakeover(withSites({ ...drawn, ...altered })), machines);
  const { world, checkers, scenario } = stage;
  const isBroken = (): boolean => checkers.violation !== null;
  if (scenario.course) runCourse({ ...stage, random: seededRandom(seed).fork("course") }, scenario.course);
  else runChaos(stage, isBroken);
  if (!isBroken()) calm(stage);
  const calmFromMs = world.nowMs;
  const rest = isBroken() ? ({ kind: "unsettled", why: "a rule was broken" } as const) : heal(stage);
  const healedMs = world.nowMs - calmFromMs;
  if (!isBroken()) awaitBackupForGap(stage);
  return { ...summary(stage), seed, rest, healedMs };
}

function runChaos(stage: Stage, isBroken: () => boolean): void {
  const { world, scenario } = stage;
  const { seed } = scenario;
  world.chaos = scenario.chaosFromMs === 0;
  world.runUntil(scenario.chaosFromMs, isBroken);
  world.chaos = true;
  new Freshness(stage).watch();
  if (scenario.hasArchive) watchArchive(stage);
  if (scenario.checksDegrade) watchDegrade(stage);
  if (scenario.checksRefusals) watchRefusals(stage);
  if (scenario.hasReaders) startReaders(stage);
  const strike = (): void => unleash({ ...stage, random: seededRandom(seed).fork("faults") });
  if (scenario.isWatched) runOtherManager({ ...stage, random: seededRandom(seed).fork("other manager") }, strike);
  else strike();
  attackTakeover({ ...stage, random: seededRandom(seed).fork("strikes") });
  scenario.script?.(new Script(stage));
  world.runUntil(Math.max(world.nowMs, scenario.chaosUntilMs), isBroken);
}

function watchArchive(stage: Stage): void {
  const state = stage.coordinator.stateNow;
  const flaw = state && stage.checkers.archive.flawIn(state);
  if (flaw) stage.checkers.fail("archive", flaw);
  stage.world.after(POLL_EVERY_MS, () => watchArchive(stage));
}

function awaitBackupForGap({ world, checkers, coordinator }: Stage): void {
  const isOwed = () => coordinator.stateNow !== null && checkers.archive.owesBackup(coordinator.stateNow);
  if (isOwed()) world.runUntil(world.nowMs + GAP_BACKUP_MS, () => checkers.violation !== null || !isOwed());
  if (isOwed()) checkers.fail("archive", "a gap has brought no backup");
}

function setStage(scenario: Scenario, machines: Machines): Stage {
  const random = seededRandom(scenario.seed);
  const world = new World();
  const checkers = new Checkers(world, scenario);
  const network = new Network(world, random.fork("network"), scenario.weather);
  const coordinator = new Coordinator({
    world,
    random: random.fork("coordinator"),
    checkers,
    machines,
    scenario,
    name: "coordinator",
  });
  if (scenario.hasStandby)
    coordinator.pair = new CoordinatorPair(
      { world, network, checkers, scenario, random: random.fork("pair") },
      coordinator,
    );
  const hosts: Host[] = [];
  const routers: Host[] = [];
  const copies: Host[] = [];
  let branch = FIRST_BRANCH;
  const everyone = (): Host[] => [...hosts, ...copies];
  const hostAt = (server: Server): Host | undefined => everyone().find((host) => host.server === server);
  const serverPorts = {
    world,
    network,
    engine: scenario.engine,
    readsTails: scenario.readsTails,
    streamsTakeMs: scenario.streamsTakeMs,
    nextBranch: () => (branch += 1),
    serverAt: (endpoint: Endpoint) =>
      everyone().find((host) => host.server.endpoint.host === endpoint.host)?.server ?? null,
    onAcknowledge: (server: Server, write: Write) => {
      const host = hostAt(server);
      if (host) checkers.acknowledged(host, write);
    },
    isCutOff: (server: Server) => hostAt(server)?.leaseFirewall.isShut ?? false,
    onConnect: (replica: Server, upstream: Server) => checkers.connected(replica, upstream),
    onChange: (server: Server) => {
      const host = hostAt(server);
      if (!host) return;
      checkers.serverChanged(host);
      host.agent?.act(() => host.agent?.observe());
    },
  };
  const make = (name: string, serves: boolean): Host => {
    const options = { endpoint: { host: `${name}.example`, port: 5432 }, inRecovery: !serves, standbySignal: !serves };
    const server = new Server({ ...serverPorts, random: random.fork(`server of ${name}`) }, name, options);
    const ports: AgentPorts = {
      world,
      network,
      coordinator,
      checkers,
      machines,
      scenario,
      hostOf: (peer) => hosts.find((host) => host.name === peer) ?? routers.find((host) => host.name === peer) ?? null,
      random: random.fork(`agent of ${name}`),
      hosts,
    };
    checkers.watch(server);
    return new Host(ports, server);
  };
  scenario.members.forEach(({ name }, index) => hosts.push(make(name, index === 0 && scenario.primaryServes)));
  const copy = (original: Host, isLive: boolean): Host | null => {
    const image = make(`${original.name}-copy${copies.length + 1}`, false);
    image.server.kill();
    copies.push(image);
    if (image.becomeImageOf(original, isLive)) return image;
    copies.pop();
    return null;
  };
  for (const host of hosts) {
    if (host !== hosts[0]) host.server.follow(hosts[0]?.server.endpoint ?? null);
    checkers.commands.watch(host);
    checkers.serverChanged(host);
    host.startAgent();
  }
  routers.push(...(scenario.routers ?? []).map((name) => make(name, false)));
  for (const router of routers) {
    router.server.empty();
    router.startAgent();
  }
  return { world, network, checkers, coordinator, hosts, routers, copies, copy, scenario };
}

/** Ends all faults: connections work again, and everything that has stopped continues. */
function calm({ world, network, coordinator, hosts, copies, scenario }: Stage): void {
  world.chaos = false;
  world.note("world", "calm");
  for (const image of copies) image.scrap();
  network.healAll();
  if (!coordinator.pair) coordinator.rivals.scrapAll();
  coordinator.endZombies();
  coordinator.start();
  // An operator ends MANUAL or MAINTENANCE.
  if (!scenario.isUnattended) coordinator.command({ kind: "set-policy", policy: "automatic" });
  for (const host of hosts) {
    host.server.setHung(false);
    host.server.setDiskStuck(false);
    host.server.refuseAgent(null);
    host.server.holdReplay(null);
    host.server.withholdsAcks = false;
    host.server.receivesSlowly = false;
    host.wake();
    host.resume();
    // After a common loss of power each host boots at its own time.
    if (!scenario.faults.includes("power-loss")) host.powerOn();
    host.startAgent();
    // Before the bootstrap only the owner starts a server.
    if (!host.isManaged && host.server.life === null) host.server.start(100);
  }
  coordinator.pair?.settle();
}

function startReplicators({ coordinator }: Stage): void {
  for (const { name, replicator } of Object.values(coordinator.stored.durable.members))
    if (replicator === "offline") coordinator.command({ kind: "replicator-online", member: name });
}

/** For each identity with two agents, an operator has stopped the copy, and tells the coordinator. */
function settleDuplicates({ coordinator, hosts }: Stage): void {
  const { identities, phase } = coordinator.stored.durable;
  for (const { name } of hosts) {
    if (!identities[name]?.isForked) continue;
    const reigns = (phase.kind === "reigning" || phase.kind === "deposing") && phase.primary === name;
    if (reigns) coordinator.command({ kind: "failover", to: null }, true);
    else coordinator.command({ kind: "datasource-recover", member: name }, true);
  }
}

/** A removed copy was the primary. If nobody else can be elected, time does not end its reign, so an operator does. */
function endReignOfCopy({ coordinator, copies, hosts }: Stage): void {
  const { phase } = coordinator.stored.durable;
  if (copies.length === 0 || phase.kind !== "reigning" || !phase.opened) return;
  const primary = hosts.find(({ name }) => name === phase.primary);
  if (primary && !primary.server.accepts) coordinator.command({ kind: "datasource-fail", member: primary.name });
}

/** An agent that has lost its state file is refused until an operator readmits it. */
function readmitForgetful({ coordinator, hosts }: Stage): void {
  for (const { name, disk } of hosts) {
    const known = coordinator.stored.durable.identities[name]?.incarnation ?? null;
    if (known === null || known === disk.written.incarnation) continue;
    const { phase } = coordinator.stored.durable;
    // A lease without an end can be ended only by an operator. The server was stopped when the file was lost.
    const reigns = (phase.kind === "reigning" || phase.kind === "deposing") && phase.primary === name;
    if (reigns) coordinator.command({ kind: "failover", to: null }, true);
    else coordinator.command({ kind: "datasource-recover", member: name }, true);
  }
}

/** A recovery that an operator has cancelled does not begin again by itself for an hour: the operator asks for it. */
function recoverCancelled({ coordinator }: Stage): void {
  const { rejoins = {} } = coordinator.state?.live ?? {};
  const { members } = coordinator.stored.durable;
  for (const [name, { isCancelled }] of Object.entries(rejoins)) {
    const isOut = members[name]?.state === "failed" || members[name]?.state === "shunned";
    if (isCancelled === true && isOut && !isSetByOperator(members[name]?.reason ?? { kind: "none" }))
      coordinator.command({ kind: "datasource-recover", member: name });
  }
}

/** If all members and the coordinator have lost their memory, an operator names the member whose log has all others. */
function nameFirstPrimary({ coordinator, hosts }: Stage): void {
  const { phase } = coordinator.stored.durable;
  if (phase.kind !== "founding") return;
  const furthest = holdsAll(hosts);
  if (furthest && furthest.name !== phase.primary) coordinator.command({ kind: "failover", to: furthest.name });
}

/**
 * The operator has stopped all other coordinators, and tells this one to take over. A member whose agent is refused never
 * confirms that. Once it decides, it takes the policy that it has refused before.
 */
function takeOver({ coordinator }: Stage, isLate: boolean): void {
  const { installation, policy, restoration } = coordinator.stored.durable;
  const command = { kind: "coordinator-takeover", random: 0.5 } as const;
  if (installation.supersededBy !== null) coordinator.command(command);
  else if (installation.standing === "unconfirmed" && isLate) coordinator.command(command, true);
  else if (installation.number > 0 && policy !== "automatic" && restoration === null)
    coordinator.command({ kind: "set-policy", policy: "automatic" });
}

/** What an operator does after the last fault. */
function operate(stage: Stage, isLate: boolean): void {
  const { coordinator } = stage;
  readmitForgetful(stage);
  settleDuplicates(stage);
  startReplicators(stage);
  goOnWithUpgrade(stage);
  takeOver(stage, isLate);
  if (isLate) endReignOfCopy(stage);
  if (isLate) leaveLostSite(stage);
  if (isLate) nameFirstPrimary(stage);
  if (isLate) recoverCancelled(stage);
  if (isLate) restartUnconfirmed(stage.hosts);
  // A member whose agent is refused never reports. After a while an operator continues without it.
  if (coordinator.stored.durable.restoration?.kind === "reporting" && isLate) {
    coordinator.command({ kind: "coordinator-restored" }, true);
  }
  // An operator checks what a restored coordinator has found, and sets the policy again.
  if (coordinator.stored.durable.restoration?.kind === "unconfirmed") {
    coordinator.command({ kind: "set-policy", policy: "automatic" });
  }
}

/** Waits until the dataservice is at rest. If it never is, it breaks L1. */
function heal(stage: Stage): Rest {
  const { world, checkers, coordinator, hosts } = stage;
  const { isUnattended } = stage.scenario;
  // A long promise whose holder cannot return it must run out first, on the slowest clock.
  const promisedMs = Math.max(
    ...hosts.map(({ disk: { written } }) => (written.promise?.long ? written.promise.bindsMs : 0)),
  );
  const endMs = world.nowMs + HEALING_MS + promisedMs / (1 - RATE_ERROR);
  let restingSinceMs: number | null = null;
  let rest: Rest = { kind: "unsettled", why: "not looked at yet" };
  while (world.nowMs < endMs && checkers.violation === null) {
    world.runUntil(world.nowMs + POLL_EVERY_MS, () => checkers.violation !== null);
    // An operator first waits whether it heals by itself.
    const isLate = world.nowMs > endMs - HEALING_MS / 2;
    if (!isUnattended) operate(stage, isLate);
    rest = (isUnattended ? restWithoutOperator : restOf)(coordinator.stored.durable, hosts);
    if (rest.kind === "unsettled") restingSinceMs = null;
    else restingSinceMs ??= world.nowMs;
    if (restingSinceMs !== null && world.nowMs - restingSinceMs >= RESTING_MS) return rest;
  }
  if (checkers.violation === null) checkers.fail("L1", rest.kind === "unsettled" ? rest.why : `restless: ${rest.kind}`);
  return rest;
}

function summary({ world, checkers, coordinator, hosts }: Stage): Omit<Outcome, "seed" | "rest" | "healedMs"> {
  const { durable } = coordinator.stored;
  const acknowledged = hosts.flatMap((host) => host.server.acknowledged);
  const { phase } = durable;
  const last = phase.kind === "reigning" ? hosts.find((host) => host.name === phase.primary)?.server : undefined;
  return {
    violation: checkers.violation,
    trace: world.trace,
    simulatedMs: world.nowMs,
    epochs: durable.epoch,
    commands: checkers.commands.checked,
    events: world.handled,
    reads: checkers.reads,
    acknowledged: acknowledged.length,
    lost: last ? acknowledged.filter((write) => !last.holds(write)).length : 0,
  };
}
