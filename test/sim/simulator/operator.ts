/** An operator who types every command of the table, with every argument, at any moment, and is slow to answer questions. */
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { type CommandName, type CommandRow, OPERATOR_COMMANDS } from "#shared/domain/commands.ts";
import type { DatasourceRequest, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { typeAnyChange } from "./changes.ts";
import { anyEdit } from "./changing-config.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { DEFAULT_POLICY, type FaultKind, type Scenario } from "./scenario.ts";
import { SITES } from "./sites.ts";

const TYPING = Array.from({ length: 24 }, (): FaultKind => "operator-any");

export const COMMANDS: Partial<Scenario> = {
  hasConnectors: true,
  autoRejoin: true,
  chaosUntilMs: 60_000,
  hasLongTransactions: true,
  isUntimely: false,
  settings: { ...MEDIUM_SETTINGS, budget: 1_000, transactionWaitMs: 2_000, pollInOperationMs: 50 },
  faults: [
    ...TYPING,
    "operator-switch",
    "operator-switch",
    "operator-recover",
    "operator-recover",
    "operator-recover",
    "operator-recover",
    "operator-durability",
    "operator-hosts",
    "token-revoked",
    "server-crash",
    "machine-reboot",
    "agent-partition",
    "agent-crash",
    "agent-restart-announced",
    "coordinator-crash",
  ],
  faultEveryMs: 2_500,
  taskFailureP: 0.02,
};

export const COMMANDS_IN_SITES: Partial<Scenario> = {
  ...COMMANDS,
  ...SITES,
  faults: [...TYPING.slice(12), "site-lost", "site-lost", "site-left-behind", "server-partition", "server-partition"],
  faultEveryMs: 1_000,
};

/** It would end every operation for the rest of a run, so it is typed seldom. */
const RARE: ReadonlySet<string> = new Set(["coordinator-restored", "coordinator-takeover"]);

/** These need the state that the first command leaves, and would seldom succeed by chance. */
const SEQUELS: Partial<Record<CommandName, DatasourceRequest | "replicator-online">> = {
  "datasource-shun": "datasource-welcome",
  "datasource-offline": "datasource-online",
  "replicator-offline": "replicator-online",
};

type Field = CommandRow["takes"][number];

/** What each argument can add to a request. `force` is beside the request. */
const ARGUMENTS: Record<Field, (ports: FaultPorts, host: Host) => object> = {
  member: (_, { name }) => ({ member: name }),
  to: ({ random, hosts }) => ({ to: random.chance(0.5) ? null : random.pick(hosts).name }),
  from: ({ random, hosts }) => ({ from: random.chance(0.5) ? null : random.pick(hosts).name }),
  site: ({ random, scenario }) => {
    const { site } = random.pick(scenario.members);
    return site !== undefined && random.chance(0.6) ? { to: null, site } : {};
  },
  policy: ({ random }) => ({ policy: random.pick(["automatic", "automatic", "manual", "maintenance"]) }),
  durability: () => ({}),
  sync: ({ random }) => ({
    sync: random.chance(0.5)
      ? null
      : random.pick([DEFAULT_POLICY, { k: random.whole(1, 2), onLoss: random.pick(["block", "degrade"]) }]),
  }),
  drainMs: ({ random }) => random.pick([{}, {}, { drainMs: null }, { drainMs: 2_000 }]),
  onlyPending: ({ random }) => ({ onlyPending: random.chance(0.1) }),
  noKill: ({ random }) => ({ noKill: random.chance(0.3) }),
  acceptLoss: ({ random }) => ({ acceptLoss: random.chance(0.2) }),
  op: ({ random, coordinator }) => (random.chance(0.5) ? {} : { op: coordinator.stored.durable.op }),
  settings: ({ random }) => anyEdit(random),
  // The simulated disks always have room for a clone.
  inPlace: () => ({}),
  hba: () => ({}),
  restart: ({ random }) => ({ restart: random.chance(0.7) }),
  force: () => ({}),
  version: () => ({ version: 99 }),
  check: ({ random }) => ({ check: random.chance(0.2) }),
};

export function typeAnyCommand(ports: FaultPorts, host: Host): void {
  const { random, world, coordinator } = ports;
  if (random.chance(0.6)) world.after(random.between(0, 2_000), () => world.chaos && typeAnyChange(ports, host));
  const kind = chooseCommand(ports);
  const { takes }: CommandRow = OPERATOR_COMMANDS[kind];
  const given = takes.map((field) => ARGUMENTS[field](ports, host));
  const request = Object.assign({ kind, ...(kind === "coordinator-takeover" && { random: random.next() }) }, ...given);
  type(ports, request as OperatorRequest, takes.includes("force") && random.chance(0.3));
  const sequel = SEQUELS[kind];
  if (sequel)
    world.after(random.between(0, 2_500), () => world.chaos && type(ports, { kind: sequel, member: host.name }, false));
  if (random.chance(0.1)) world.after(random.between(0, 3_000), () => coordinator.command({ kind: "cancel" }));
}

/** While no server accepts writes, operators mostly try a failover. */
function chooseCommand({ random, hosts }: FaultPorts): CommandName {
  if (!hosts.some(({ server }) => server.accepts) && random.chance(0.6)) return "failover";
  // The operator of other-manager.ts types `adopt`.
  const names = (Object.keys(OPERATOR_COMMANDS) as CommandName[]).filter((name) => name !== "adopt");
  return random.pick(names.filter((name) => !RARE.has(name) || random.chance(0.1)));
}

/** A refusal that states a loss, or asks for force, is a question. What it was about may fail before the answer. */
function type(ports: FaultPorts, request: OperatorRequest, force: boolean): void {
  const { world, random, coordinator, checkers, hosts } = ports;
  const refusal = coordinator.ask(request, force);
  if (refusal?.code === "operation-under-way" && random.chance(0.5))
    world.after(random.between(100, 3_000), () => world.chaos && type(ports, request, force));
  if (!refusal?.loss && (refusal?.code !== "needs-force" || force)) return;
  const { loss } = refusal;
  const subject = hosts.find(({ name }) => name === loss?.member) ?? random.pick(hosts);
  if (loss) checkers.commands.shown(loss, subject.server.log);
  const thinksMs = random.between(100, 6_000);
  if (random.chance(0.5))
    world.after(
      random.between(0, thinksMs + 100),
      () => world.chaos && subject.powerOff(random.between(3_000, 15_000)),
    );
  const answer = loss && request.kind === "failover" ? { ...request, acceptLoss: loss } : request;
  world.after(thinksMs, () => world.chaos && type(ports, answer, force || !loss));
}
