/**
 * An operator replaces hosts, whether they are lost or not. The old machine lives on beside the new one, with a dead token: with its
 * memory and its lease if it was running, otherwise from its disk. Spec: HOSTS-3
 */
import { freshDurable } from "#shared/core/member/state.ts";
import { buildCopyIncarnation, buildStreamName } from "#shared/domain/host-replacement.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Scenario } from "./scenario.ts";

export const REPLACED_HOSTS: Partial<Scenario> = {
  isUntimely: false,
  reignStays: null,
  faults: [
    "host-replaced",
    "host-replaced",
    "host-replaced",
    "machine-reboot",
    "machine-sleep",
    "server-crash",
    "agent-partition",
    "server-partition",
    "coordinator-crash",
    "operator-switch",
    "operator-recover",
  ],
  chaosUntilMs: 60_000,
  faultEveryMs: 3_000,
};

const TYPE_EVERY_MS = 400;

/** Often the host is only cut off, and the command is typed again and again: it meets every step of a failover. */
export function replaceHost(ports: FaultPorts, host: Host): void {
  const { world, random, network, hosts } = ports;
  if (random.chance(0.6)) {
    const forMs = random.between(3_000, 15_000);
    const others = random.chance(0.5) ? hosts.map(({ name }) => name) : [];
    for (const other of ["coordinator", ...others.filter((name) => name !== host.name)]) {
      network.block(host.name, other, forMs);
      network.block(other, host.name, forMs);
    }
  }
  const [force, untilMs] = [random.chance(0.5), world.nowMs + random.between(0, 15_000)];
  const type = (): void => {
    if (world.chaos && !isReplaced(ports, host, force) && world.nowMs < untilMs) world.after(TYPE_EVERY_MS, type);
  };
  type();
}

function isReplaced(ports: FaultPorts, host: Host, force: boolean): boolean {
  const { coordinator, hosts } = ports;
  const { name } = host;
  // A setup before the bootstrap is the owner's business.
  if (!hosts.every(({ isManaged }) => isManaged)) return false;
  const before = coordinator.stored.durable.identities[name];
  coordinator.changeHosts({ kind: "replace-member", name, force });
  // Also without an answer.
  const { identities, phase } = coordinator.stored.durable;
  if (identities[name]?.losses === before?.losses || identities[name]?.startCount !== 0) return false;
  for (const dead of [before?.incarnation, host.disk.written.incarnation]) if (dead) coordinator.deadTokens.add(dead);
  const source = hosts.find((each) => "primary" in phase && each.name === phase.primary);
  exchange(ports, host, source ?? host);
  return true;
}

function exchange(ports: FaultPorts, host: Host, source: Host): void {
  const { world, random, checkers, coordinator } = ports;
  const { name, server } = host;
  const old = ports.copy(host, true) ?? ports.copy(host, false);
  host.scrap();
  // Unlike a copy that nobody knows of, it is excused from no guarantee.
  if (old) old.isLiveImage = false;
  // Its agent hears no refusal, so its server continues to acknowledge.
  if (old) old.server.streamName = server.streamName ?? name;
  server.streamTag = Math.round(world.nowMs).toString(16).padStart(6, "0");
  server.streamName = buildStreamName(name, server.streamTag);
  server.becomeCopyOf(source.server);
  server.follow(source.server.endpoint);
  host.disk.write(
    freshDurable({ dataservice: "alpha", host: name }, buildCopyIncarnation(`${name}-${world.nowMs}`)),
    true,
  );
  checkers.forgot(name);
  world.after(random.between(100, 5_000), () => {
    host.powerOn();
    server.start(200);
  });
  const watch = (): void => {
    if (coordinator.stored.durable.identities[name]?.isStray)
      checkers.fail("healthy", `${name} is a copy, and is said to be of a lost past`);
    else if (world.chaos) world.after(1_000, watch);
  };
  watch();
}
