/** The replicas are lost or fall behind in some way, and then the primary fails for long. Spec: SYNC-15 */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { cutFromMembers, fillDisk } from "./troubles.ts";

type Trouble = (ports: FaultPorts, host: Host, forMs: number) => void;

/** Makes a trouble from a switch that turns it on and off. */
function lasting(set: (host: Host, isOn: boolean) => void): Trouble {
  return ({ world }, host, forMs) => {
    set(host, true);
    world.after(forMs, () => set(host, false));
  };
}

const powerOff: Trouble = (_, host, forMs) => host.powerOff(forMs);
const stickDisk = lasting(({ server }, isOn) => server.setDiskStuck(isOn));
const hang = lasting(({ server }, isOn) => server.setHung(isOn));

const startSlowly: Trouble = (_, { server }, forMs) => {
  server.kill();
  server.start(forMs);
};

const isolate: Trouble = (ports, host, forMs) => {
  cutFromMembers(ports, host, forMs);
  ports.network.block(host.name, "coordinator", forMs);
  ports.network.block("coordinator", host.name, forMs);
};

const stopReplicator: Trouble = ({ world, coordinator }, { name: member }, forMs) => {
  coordinator.command({ kind: "replicator-offline", member });
  world.after(forMs, () => coordinator.command({ kind: "replicator-online", member }));
};

const OF_REPLICAS: readonly Trouble[] = [
  powerOff,
  startSlowly,
  startSlowly,
  stickDisk,
  hang,
  isolate,
  cutFromMembers,
  fillDisk,
  stopReplicator,
  (_, { server }) => server.kill(),
  (_, host, forMs) => host.agent?.isAlive && host.crashAgent(forMs),
  lasting(({ server }, isOn) => (server.withholdsAcks = isOn)),
  lasting(({ server }, isOn) => (server.receivesSlowly = isOn)),
];

const OF_THE_PRIMARY: readonly Trouble[] = [powerOff, powerOff, powerOff, isolate, stickDisk, hang, startSlowly];

export function overlapFailures(ports: FaultPorts): void {
  const { world, random, hosts, coordinator } = ports;
  const primary = hosts.find(({ server }) => server.accepts);
  if (!primary) return;
  const replicaMs = random.between(2_000, 45_000);
  for (const host of hosts) if (host !== primary) random.pick(OF_REPLICAS)(ports, host, replicaMs);
  // The primary fails just before, during, or soon after the replica's trouble.
  const afterMs = random.pick([0, random.between(0, replicaMs), replicaMs + random.between(0, 8_000)]);
  world.after(
    afterMs,
    () => world.chaos && random.pick(OF_THE_PRIMARY)(ports, primary, random.between(40_000, 110_000)),
  );
  // An operator tries a plain `failover`, and sometimes accepts the loss.
  const request = { kind: "failover", to: null, acceptLoss: random.chance(0.4) } as const;
  if (random.chance(0.4)) world.after(afterMs + random.between(20_000, 70_000), () => coordinator.command(request));
}
