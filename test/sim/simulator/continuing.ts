/**
 * The coordinator and a member are gone, and an operator types `rex agent continue`: at any moment, and on any host. What the operator
 * vouches for is true: that member has not succeeded this one, and stays down for as long as its promise is waived.
 * Spec: ALONE-9
 */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Scenario } from "./scenario.ts";

export const CONTINUED: Partial<Scenario> = {
  chaosUntilMs: 70_000,
  faults: [
    "operator-continue",
    "operator-continue",
    "operator-continue",
    "operator-continue",
    "operator-switch",
    "operator-recover",
    "server-crash",
    "agent-crash",
    "agent-partition",
    "server-partition",
    "machine-reboot",
    "wall-step",
  ],
  faultEveryMs: 5_000,
  isUntimely: false,
};

/** The worlds in which a member is kept down. */
const underWay = new WeakSet<FaultPorts["world"]>();

export function continueWithout(ports: FaultPorts): void {
  const { world, random, hosts, coordinator, network } = ports;
  const gone = random.pick(hosts);
  if (underWay.has(world) || !gone.isOn || gone.server.accepts) return;
  underWay.add(world);
  const forMs = random.between(8_000, 40_000);
  const endMs = world.nowMs + forMs;
  // The operator may be wrong about the coordinator: it lives, and others reach it.
  if (random.chance(0.6)) coordinator.crash(forMs);
  else
    for (const { name, server } of hosts) {
      if (!server.accepts && random.chance(0.4)) continue;
      network.block("coordinator", name, forMs);
      if (random.chance(0.8)) network.block(name, "coordinator", forMs);
    }
  gone.powerOff(Infinity);
  const look = (): void => {
    if (!world.chaos) return;
    if (world.nowMs < endMs) type(ports, gone);
    else if (!hosts.some(({ disk, agent }) => disk.synced.waived ?? agent?.state?.live.continuing)) {
      underWay.delete(world);
      return gone.powerOn();
    }
    world.after(random.between(500, 8_000), look);
  };
  world.after(random.between(0, 6_000), look);
}

function type({ hosts, random }: FaultPorts, gone: Host): void {
  for (const { disk, agent } of hosts)
    if (disk.written.attempted > gone.disk.written.attempted && random.chance(0.8)) agent?.continueWithout([gone.name]);
}
