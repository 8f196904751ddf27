/** Worlds in which an operator types `upgrade to`, and something fails at one of its steps. Spec: UPGRADE-3 */
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Scenario } from "./scenario.ts";

const LOOK_EVERY_MS = 10;
export const STRUCK_STEPS = ["checking", "pausing", "entering", "converting", "starting", "opening", "moving"];

export const UPGRADING: Partial<Scenario> = {
  engine: "postgres",
  // Slower streams often miss the end of the log, and the switch is then undone before anything else can happen.
  streamsTakeMs: 5,
  chaosUntilMs: 120_000,
  autoRejoin: true,
  isUntimely: false,
  settings: { ...MEDIUM_SETTINGS, budget: 1_000, pollInOperationMs: 50 },
  faults: ["operator-upgrade-to", "operator-upgrade-to", "operator-upgrade-to", "operator-recover"],
  faultEveryMs: 3_000,
};

export const UPGRADING_AMONG_FAULTS: Partial<Scenario> = {
  ...UPGRADING,
  taskFailureP: 0.03,
  faults: [
    ...Array.from({ length: 12 }, () => "operator-upgrade-to" as const),
    "operator-recover",
    "operator-switch",
    "agent-crash",
    "agent-partition",
    "server-partition",
    "machine-reboot",
    "coordinator-eviction",
  ],
};

const STRIKES: Record<string, (ports: FaultPorts, hosts: { primary: Host; member: Host }) => void> = {
  "the primary's server dies": (_, { primary }) => primary.server.kill(),
  "the primary's agent dies": ({ random }, { primary }) => primary.crashAgent(random.between(100, 3_000)),
  "the primary's host is lost": ({ random }, { primary }) => primary.powerOff(random.between(2_000, 40_000)),
  "the primary's host is lost for long": ({ random }, { primary }) => primary.powerOff(random.between(60_000, 90_000)),
  "the coordinator restarts": ({ random, coordinator }) => coordinator.crash(random.between(10, 5_000)),
  "the coordinator is away": ({ random, coordinator }) => coordinator.crash(random.between(20_000, 70_000)),
  "a member's host reboots": ({ random }, { member }) => member.powerOff(random.between(500, 15_000)),
  "the operator cancels": ({ coordinator }) => coordinator.command({ kind: "cancel" }),
};

export function typeUpgrade(ports: FaultPorts): void {
  const { world, random, coordinator, hosts } = ports;
  if (coordinator.stored.durable.upgrade) {
    if (random.chance(0.3)) coordinator.command({ kind: "upgrade-undo" });
    return goOnWithUpgrade(ports);
  }
  const version = Math.max(...hosts.map(({ server }) => server.major)) + 1;
  if (coordinator.ask({ kind: "upgrade", version, check: random.chance(0.1) }, false) !== null) return;
  if (random.chance(0.2)) return;
  const [step, delayMs] = [random.pick(STRUCK_STEPS), random.pick([0, 0, random.between(0, 2_000)])];
  const look = (): void => {
    const { upgrade } = coordinator.stored.durable;
    if (!world.chaos || !upgrade?.operation) return;
    if (upgrade.step.kind !== step) return void world.after(LOOK_EVERY_MS, look);
    const primary = hosts.find(({ name }) => name === upgrade.primary);
    const [what, strike] = random.pick(Object.entries(STRIKES));
    world.note("fault", `${what} at step ${step}`);
    if (primary) world.after(delayMs, () => world.chaos && strike(ports, { primary, member: random.pick(hosts) }));
  };
  look();
}

/** The operator does what the upgrade's last lines say. */
export function goOnWithUpgrade({ coordinator }: Pick<FaultPorts, "coordinator">): void {
  const { upgrade } = coordinator.stored.durable;
  if (!upgrade || upgrade.operation) return;
  if (upgrade.waiting.length === 0) coordinator.command({ kind: "upgrade-finish" });
  else coordinator.command({ kind: "upgrade", version: upgrade.to, check: false });
}

/** Why the members have not come to rest on one version; null if they have. */
export function whyUpgradeUnsettled({ upgrade }: DurableState, hosts: readonly Host[]): string | null {
  if (upgrade) return `an upgrade is at the step ${upgrade.step.kind}`;
  return new Set(hosts.map(({ server }) => server.major)).size > 1 ? "the hosts have different versions" : null;
}
