/**
 * The database without its coordinator: servers crash and restart, and all hosts lose their power, while the coordinator
 * is down, or hears the members and cannot be heard by them. Spec: ALONE-10, ALONE-11, ALONE-12, ALONE-13
 */
import { MAX_EXTRA_MS } from "#shared/core/member/long-promises.ts";
import { RELEASE_AFTER_MS } from "#shared/domain/continuing.ts";
import { hasReached } from "#shared/domain/position.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { PAIR } from "./pair.ts";
import { seededRandom } from "./random.ts";
import type { Scenario } from "./scenario.ts";
import type { Script } from "./script.ts";
import { stopService } from "./services.ts";

/** The promise: the last primary resumes within this time of the last server being up. */
const RESUME_MS = 30_000;
const THREE = ["db1", "db2", "db3"].map((name) => ({ name, priority: 0 }));

const ABSENT: Partial<Scenario> = {
  ...PAIR,
  faults: [],
  keepsEveryCommit: true,
  chaosUntilMs: 0,
  script: restartAlone,
};

/** The coordinator comes and goes at any moment of a failover, and each host hears it or not. Only safety is checked. */
const FLAPPING: Partial<Scenario> = {
  ...PAIR,
  faults: [
    ...Array.from({ length: 6 }, () => "crash-and-silence" as const),
    "server-partition",
    "machine-reboot",
    "agent-crash",
    "agent-pause",
    "operator-switch",
    "operator-hosts",
    "operator-datasource",
    "operator-policy",
    "state-file-lost",
  ],
  faultEveryMs: 20_000,
};

export const ALONE_WORLDS: Readonly<Record<string, Partial<Scenario>>> = {
  alone: ABSENT,
  "alone-async": { ...ABSENT, durability: "async" },
  "alone-three": { ...ABSENT, members: THREE, syncPolicy: { k: 1, onLoss: "block" } },
  "alone-mariadb": { ...ABSENT, engine: "mariadb" },
  "alone-mysql": { ...ABSENT, engine: "mysql", members: THREE },
  "alone-flapping": FLAPPING,
  "alone-flapping-async": { ...FLAPPING, durability: "async", members: THREE, answersUpstream: false },
  "alone-old-image": { ...ABSENT, script: bootOldImage },
  "alone-released": { ...ABSENT, keepsEveryCommit: false, script: releaseCommits },
};

function withRandom(script: Script): FaultPorts {
  return { ...script.ports, random: seededRandom(script.ports.scenario.seed).fork("alone") };
}

/** The coordinator is down, or nobody hears it. */
function silenceCoordinator({ random, coordinator, network, hosts }: FaultPorts, forMs: number): void {
  if (random.chance(0.5)) coordinator.crash(forMs);
  else for (const { name } of hosts) network.block("coordinator", name, forMs);
}

function isWriting({ server }: Host, sinceCount: number): boolean {
  return server.acknowledged.length > sinceCount;
}

function restartAlone(script: Script): void {
  const ports = withRandom(script);
  const { random, hosts, checkers, world } = ports;
  const primary = script.host("db1");
  silenceCoordinator(ports, Infinity);
  for (let round = 0; round < 3; round += 1) {
    script.wait(random.pick([random.between(200, 3_000), random.between(10_000, 40_000)]));
    const victim = random.pick([primary, primary, ...hosts]);
    random.pick([
      () => victim.server.kill(),
      () => hosts.forEach(({ server }) => server.kill()),
      () => victim.powerOff(random.between(1_000, 40_000)),
      () => hosts.forEach((host) => host.powerOff(random.between(1_000, 40_000))),
      () => stopService(ports, victim, random.between(0, 5_000)),
    ])();
    script.wait(4_500);
    script.until("all hosts run", () => hosts.every(({ isOn, service }) => isOn && service?.order !== "stop"));
    script.until("all servers run", () => hosts.every(({ server }) => server.process.kind === "running"));
    const [upMs, count] = [world.nowMs, primary.server.acknowledged.length];
    script.until("db1 acknowledges a write", () => isWriting(primary, count));
    if (world.nowMs - upMs > RESUME_MS) checkers.fail("alone", `db1 has resumed after ${world.nowMs - upMs} ms`);
  }
  const { attempted } = primary.disk.written;
  // The replicas have followed it into epochs that only they can report. A coordinator that has seen a replica fail, and
  // could not tell the primary, needs that primary to take the replica back. It rightly stops the failover.
  const isWhole = script.coordinator.stored.durable.electorate.members.length === ports.scenario.members.length;
  const isLost = random.chance(0.3) && isWhole;
  if (isLost) primary.powerOff(Infinity);
  script.heal();
  script.coordinator.start();
  if (isLost) return awaitSuccessor(script, primary);
  script.wait(20_000);
  const { epoch, phase } = script.coordinator.stored.durable;
  if (epoch !== attempted || phase.kind !== "reigning" || !primary.server.accepts)
    checkers.fail("alone", `the coordinator has not taken up epoch ${attempted} of db1`);
}

/** Without `sync` the lost host takes commits with it. */
function awaitSuccessor(script: Script, lost: Host): void {
  const { hosts, scenario, checkers } = script.ports;
  if (scenario.durability === "async") checkers.acceptLoss();
  // The replicas' long promises must run out first.
  script.wait(scenario.settings.bootWaitMs + MAX_EXTRA_MS);
  // After a long outage of the coordinator, only the operator knows that nobody has released a pair's commits.
  if (script.coordinator.stored.durable.syncPolicy.onLoss === "degrade" && scenario.durability === "sync")
    acceptLoss(script);
  script.until("another member accepts writes", () => hosts.some((host) => host !== lost && host.server.accepts));
}

function acceptLoss(script: Script): void {
  const { coordinator } = script;
  script.until("the failover has ended", () => coordinator.stored.durable.operation === null);
  script.wait(script.ports.scenario.settings.bootWaitMs);
  coordinator.command({ kind: "failover", to: null, acceptLoss: true });
}

/** The primary's whole disk is put back, so its agent does not know that it had more log. An operator may insist. */
function bootOldImage(script: Script): void {
  const ports = withRandom(script);
  const { random, checkers } = ports;
  const [{ server, disk, name }, replica] = [script.host("db1"), script.host("db2")];
  ports.coordinator.crash(Infinity);
  script.wait(random.between(1_000, 20_000));
  const [{ log, position }, { furthest }] = [server, disk.written];
  script.until("db2 has more", () => !hasReached(position, replica.server.position));
  script.wait(3_000);
  script.host(name).powerOff(2_000);
  server.putBack(log);
  disk.write({ ...disk.written, furthest }, true);
  checkers.putBack(name, replica.server.position);
  for (let tries = 0; tries < 4; tries += 1) {
    script.wait(random.between(3_000, 15_000));
    if (random.chance(0.5)) script.host(name).agent?.continueWithout(random.pick([[], ["db2"]]));
  }
  script.wait(20_000);
}

/** The replica's host is lost, and an operator releases the commits. Then the replica returns, or the primary is lost too. */
function releaseCommits(script: Script): void {
  const ports = withRandom(script);
  const { random, checkers } = ports;
  const [primary, replica] = [script.host("db1"), script.host("db2")];
  ports.coordinator.crash(Infinity);
  script.wait(random.between(0, 30_000));
  replica.powerOff(Infinity);
  script.wait(random.between(1_000, 60_000));
  const count = primary.server.acknowledged.length;
  for (let tries = 0; tries < 5 && !primary.disk.written.waived; tries += 1) {
    primary.agent?.continueWithout(["db2"]);
    script.wait(5_000);
  }
  script.wait(RELEASE_AFTER_MS - 60_000);
  script.until("db1 acknowledges a write", () => isWriting(primary, count));
  script.wait(random.between(0, 10_000));
  const end = random.pick(["replica returns", "coordinator returns", "primary is lost", "primary is lost"]);
  if (end === "replica returns") {
    replica.powerOn();
    return script.until("commits wait for db2 again", () => primary.server.syncNames.k === 1);
  }
  if (end === "primary is lost") primary.powerOff(Infinity);
  script.wait(1_000);
  script.coordinator.start();
  if (end === "primary is lost") {
    replica.powerOn();
    // The replica counts its long promise again after its boot.
    script.wait(ports.scenario.settings.bootWaitMs + MAX_EXTRA_MS);
    acceptLoss(script);
    return script.until("db2 accepts writes", () => replica.server.accepts);
  }
  for (let second = 0; second < 40; second += 1) {
    script.wait(1_000);
    if (primary.server.syncNames.k > 0) checkers.fail("alone", "commits wait again for a replica that is down");
  }
}

/** The primary's server dies. Around that moment the coordinator goes away, or some hosts stop hearing it. */
export function crashAndSilence(ports: FaultPorts): void {
  const { world, random, hosts, network } = ports;
  const forMs = random.between(15_000, 60_000);
  const leadMs = random.pick([-random.between(0, 20_000), random.between(0, 300), random.between(0, 1_500)]);
  world.after(Math.max(0, -leadMs), () => world.chaos && hosts.find(({ server }) => server.accepts)?.server.kill());
  world.after(Math.max(0, leadMs), () => {
    if (!world.chaos) return;
    if (random.chance(0.6)) return silenceCoordinator(ports, forMs);
    for (const { name } of hosts) network.block("coordinator", name, forMs * random.pick([0, 0.5, 1, 1]));
  });
}
