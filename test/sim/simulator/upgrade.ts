/** An operator takes the dataservice through `pg_upgrade`, as docs/operate/upgrade-postgresql.md says, while other faults happen. */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { SYSTEM_ID } from "./log.ts";

const TRY_EVERY_MS = 500;
/** Then the operator gives up, and continues with the old cluster. */
const TRIES = 40;

export function upgrade(ports: FaultPorts): void {
  const { world, random, coordinator, hosts } = ports;
  const { phase, policy, durability } = coordinator.stored.durable;
  const host = phase.kind === "reigning" ? hosts.find(({ name }) => name === phase.primary) : undefined;
  if (!host?.server.accepts || policy === "maintenance" || durability === "sync" || underWay.has(world)) return;
  underWay.add(world);
  coordinator.command({ kind: "set-policy", policy: "maintenance" });
  world.after(random.between(1_000, 3_000), () => {
    host.server.stopInOrder();
    const { log } = host.server;
    const systemId = String(BigInt(SYSTEM_ID) + BigInt(Math.ceil(world.nowMs)));
    const isAccepted = (): boolean => coordinator.stored.durable.identities[host.name]?.systemId === systemId;
    const accept = (triesLeft: number): void => {
      if (isAccepted()) return fillOthers(ports, host);
      if (triesLeft === 0) {
        host.server.goBackTo(log);
        return end(ports);
      }
      if (isVacated(ports, host) && host.server.log.systemId !== systemId) host.server.upgrade(systemId);
      coordinator.command({ kind: "datasource-upgraded", member: host.name });
      world.after(TRY_EVERY_MS, () => accept(triesLeft - 1));
    };
    accept(TRIES);
  });
}

/** The worlds in which an upgrade is under way. */
const underWay = new WeakSet<FaultPorts["world"]>();

/** A command is lost while the coordinator is away. */
function end(ports: FaultPorts): void {
  const { world, coordinator } = ports;
  coordinator.command({ kind: "set-policy", policy: "automatic" });
  if (coordinator.stored.durable.policy === "automatic") underWay.delete(world);
  else world.after(TRY_EVERY_MS, () => end(ports));
}

function isVacated({ coordinator }: FaultPorts, { name }: Host): boolean {
  const { phase } = coordinator.stored.durable;
  return phase.kind === "vacant" && phase.deposed === name && phase.proof === "released";
}

/** All other members are copied from the upgraded one, until each streams. */
function fillOthers(ports: FaultPorts, upgraded: Host): void {
  const { world, coordinator, hosts } = ports;
  const others = hosts.filter((host) => host !== upgraded);
  for (const { server } of others) server.empty();
  const fill = (): void => {
    const next = others.find(({ server }) => server.isEmpty);
    if (!next) return end(ports);
    coordinator.command({ kind: "datasource-provision", member: next.name, from: null });
    world.after(TRY_EVERY_MS, fill);
  };
  fill();
}
