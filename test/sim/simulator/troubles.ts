/** Problems of servers that stay alive: a disk that hangs, a refused agent, a well-meant change by hand. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";

/** Why a server that serves its clients refuses its own agent. */
const REFUSALS: readonly ProblemReport[] = [
  { code: "login-refused", detail: 'FATAL: Peer authentication failed for user "postgres"' },
  { code: "no-connection-free", detail: "FATAL: sorry, too many clients already" },
];

/** An edited pg_hba.conf, or clients that use all connections, keep the agent out, while clients are served. */
export function refuseAgent({ world, random }: FaultPorts, { server }: Host, forMs: number): void {
  server.refuseAgent(random.pick(REFUSALS));
  world.after(forMs, () => server.refuseAgent(null));
}

/** A person pauses the replay, or a long query on the replica delays it. */
export function holdReplay({ world, random }: FaultPorts, { server }: Host, forMs: number): void {
  server.holdReplay({ isPaused: random.chance(0.5) });
  world.after(forMs, () => server.holdReplay(null));
}

/** The disk with the log does not advance. Sometimes the agent's state is on it too, and the agent also hangs. */
export function stickDisk({ world, random }: FaultPorts, host: Host, forMs: number): void {
  host.server.setDiskStuck(true);
  world.after(forMs, () => host.server.setDiskStuck(false));
  if (random.chance(0.4) && host.mayBeWithoutAgent(forMs)) host.pause(forMs);
}

/** The disk of the data directory has no space left. Spec: FENCE-10 */
export function fillDisk({ world }: FaultPorts, { server }: Host, forMs: number): void {
  server.setDiskFull(true);
  world.after(forMs, () => server.setDiskFull(false));
}

/** No other member reaches this one, or hears it. The coordinator and its clients still do. Spec: FENCE-9 */
export function cutFromMembers({ random, network, hosts }: FaultPorts, { name }: Host, forMs: number): void {
  const isDeaf = random.chance(0.5);
  for (const other of hosts.filter((host) => host.name !== name))
    network.block(isDeaf ? other.name : name, isDeaf ? name : other.name, forMs);
}

/** Only its clients still reach the primary, from about the time at which it is to return its long promises. Spec: ALONE-8 */
export function cutAfterOutage(ports: FaultPorts): void {
  const { world, random, network, coordinator } = ports;
  const primary = reigning(ports);
  if (!primary || !coordinator.state || !network.reaches(primary.name, "coordinator")) return;
  const awayMs = random.between(4_000, 9_000);
  coordinator.crash(awayMs);
  world.after(awayMs + random.between(-1_000, 6_000), () => {
    if (!world.chaos) return;
    cutFromMembers(ports, primary, 60_000);
    network.block(primary.name, "coordinator", 60_000);
  });
}

/** An agent is restarted on a busy machine. It observes its server only seconds later, while its lease still runs. */
export function restartAgentSlowly({ random }: FaultPorts, host: Host): void {
  const [downMs, slowMs] = [random.between(10, 200), random.between(300, 5_000)];
  if (host.agent?.isAlive && host.keepsLeaseFor(downMs + slowMs)) host.crashAgent(downMs, slowMs);
}

/**
 * The primary ends a log file early, and a checkpoint removes the log before that. Replicas that stream have already
 * received it. One that was away has not, and can no longer stream.
 */
export function removeLog(ports: FaultPorts): void {
  const { world, random } = ports;
  const server = reigning(ports)?.server;
  if (!server) return;
  server.endLogFile();
  const { end } = server.log;
  world.after(random.between(600, 3_000), () => server.removeLogBefore(end));
}

/** Somebody calls `pg_switch_wal()` on the primary: the position jumps, with no records in between. */
export function endLogFile(ports: FaultPorts): void {
  reigning(ports)?.server.endLogFile();
}

/** A person promotes a replica by hand. It accepts writes until its agent notices. Later an operator recovers it. */
export function promoteByHand(ports: FaultPorts, host: Host): void {
  const { world, random, coordinator } = ports;
  const isWatched = host.agent?.isAlive === true && host.agent.state?.phase.kind === "closed" && !host.isHalted;
  if (!reigning(ports) || !isWatched || !host.server.promoteByHand()) return;
  world.note(host.name, "promoted by hand");
  world.after(random.between(500, 8_000), () => coordinator.command({ kind: "datasource-recover", member: host.name }));
}

/** A person resets the primary's settings. Often its replicas are out of reach then, so that they lack its next commits. */
export function resetSync(ports: FaultPorts, forMs: number): void {
  const { world, random, hosts } = ports;
  const primary = reigning(ports);
  if (!primary) return;
  primary.server.resetSyncNames();
  if (random.chance(0.4)) return;
  for (const { server } of hosts.filter((host) => host !== primary)) {
    server.setHung(true);
    world.after(forMs, () => server.setHung(false));
  }
}

/** A package upgrade stops the server in good order and starts it again, while its agent continues. */
export function restartServer({ world, random }: FaultPorts, host: Host): void {
  if (!host.isManaged) return;
  host.server.stopInOrder();
  world.after(random.between(50, 3_000), () => {
    if (host.isOn) host.server.start(random.between(50, 500));
  });
}

/** All hosts lose their power at once. They return one after another, each within `bootWaitMs`. */
export function losePower(ports: FaultPorts): void {
  const { world, random, hosts, scenario, checkers } = ports;
  const primary = reigning(ports)?.server;
  if (!primary?.accepts || hosts.some(({ isOn }) => !isOn)) return;
  checkers.powerLost(primary);
  const { bootWaitMs } = scenario.settings;
  for (const host of hosts) {
    const isSlow = random.chance(0.4);
    host.powerOff(isSlow ? random.between(1_000, 0.8 * bootWaitMs) : random.between(500, 5_000));
  }
  world.note("world", "without power");
}

/** The host of the current primary, if it was seen open. */
function reigning({ coordinator, hosts }: FaultPorts): Host | undefined {
  const { phase } = coordinator.stored.durable;
  return phase.kind === "reigning" && phase.opened ? hosts.find(({ name }) => name === phase.primary) : undefined;
}
