/** Worlds in which an operator changes the servers' configuration, and something fails at one step of each change. */
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import type { ConfigChange } from "#shared/domain/config-change.ts";
import type { ConfigEdit } from "#shared/domain/config-rules.ts";
import { isSameVersion, NO_CONFIG } from "#shared/domain/server-config.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import type { Random } from "./random.ts";
import type { Scenario } from "./scenario.ts";
import { BAD_VALUES, isBad, READ_AT_START, RELOADED } from "./server-config.ts";

const LOOK_EVERY_MS = 10;

export const CHANGING_CONFIG: Partial<Scenario> = {
  chaosUntilMs: 90_000,
  autoRejoin: true,
  isUntimely: false,
  settings: { ...MEDIUM_SETTINGS, budget: 1_000, pollInOperationMs: 50 },
  faults: ["operator-config", "operator-config", "operator-config", "operator-recover"],
  faultEveryMs: 2_500,
};

export const CHANGING_CONFIG_AMONG_FAULTS: Partial<Scenario> = {
  ...CHANGING_CONFIG,
  taskFailureP: 0.03,
  faults: [
    ...Array.from({ length: 12 }, () => "operator-config" as const),
    "operator-recover",
    "operator-recover",
    "operator-switch",
    "operator-provision",
    "operator-hosts",
    "operator-datasource",
    "agent-partition",
    "machine-reboot",
    "coordinator-eviction",
    "coordinator-restore",
  ],
};

const STRIKES: Record<string, (ports: FaultPorts, hosts: { primary: Host; member: Host }) => void> = {
  "the primary's server dies": (_, { primary }) => primary.server.kill(),
  "the primary's host is lost": ({ random }, { primary }) => primary.powerOff(random.between(8_000, 20_000)),
  "the coordinator restarts": ({ random, coordinator }) => coordinator.crash(random.between(10, 2_000)),
  "the member's host reboots": ({ random }, { member }) => member.powerOff(random.between(500, 15_000)),
  "the operator cancels": ({ coordinator }) => coordinator.command({ kind: "cancel" }),
};

export function anyEdit(random: Random): ConfigEdit {
  const name = random.pick([RELOADED, READ_AT_START] as const);
  const value = random.chance(0.35) ? random.pick<string>(BAD_VALUES[name]) : String(random.whole(1, 9));
  return { settings: { [name]: random.chance(0.1) ? null : value } };
}

export function typeConfig(ports: FaultPorts): void {
  const { world, random, coordinator, hosts } = ports;
  const restart = random.chance(0.9);
  const request = random.chance(0.15)
    ? { kind: "config-undo" as const }
    : { kind: "config" as const, ...anyEdit(random) };
  if (coordinator.ask({ ...request, restart }, false) !== null || random.chance(0.3)) return;
  const op = coordinator.stored.durable.config?.change?.op;
  const [serial, delayMs] = [random.whole(0, 12), random.pick([0, 0, random.between(0, 1_000)])];
  const look = (): void => {
    const { config, phase } = coordinator.stored.durable;
    const change = config?.change;
    if (!world.chaos || !change || change.op !== op) return;
    if (change.serial < serial) return void world.after(LOOK_EVERY_MS, look);
    const primary = hosts.find(({ name }) => "primary" in phase && name === phase.primary);
    const member = hosts.find(({ name }) => "member" in change.step && name === change.step.member);
    const [what, strike] = random.pick(Object.entries(STRIKES));
    world.note("fault", `${what} at ${stepName(change, primary?.name)}`);
    if (primary)
      world.after(delayMs, () => world.chaos && strike(ports, { primary, member: member ?? random.pick(hosts) }));
  };
  look();
}

function stepName({ step, failure }: ConfigChange, primary: string | undefined): string {
  const where = "member" in step ? (step.member === primary ? " of the primary" : " of a replica") : "";
  return `${failure === null ? "step" : "undoing step"} ${step.kind}${where}`;
}

/** Why the members have not come to rest with one good version; null if they have. Spec: CONFIG-5 */
export function whyConfigUnsettled({ config }: DurableState, hosts: readonly Host[]): string | null {
  if (config?.change) return "the configuration is being changed";
  const current = config?.current ?? NO_CONFIG;
  const other = hosts.find(({ server }) => !isSameVersion(server.config.held, current));
  return other ? `${other.name} holds version ${other.server.config.held.number}, not ${current.number}` : null;
}

/** An undoing that could not restart a member has said so. The operator restarts its server on the host. */
export function restartUnconfirmed(hosts: readonly Host[]): void {
  for (const { server } of hosts)
    if (!server.config.streams && !server.accepts && !isBad(server.config.held)) server.kill();
}
