/**
 * Brings the state that any release up to 0.7.0 has stored to the format of 0.8.0. Those releases only added fields, so
 * each gets the value that describes how the release behaved.
 */
import {
  DEFAULT_SYNC_POLICY,
  type DurableState,
  FIRST_INSTALLATION,
  type Identity,
  type LeaseRecord,
  NEW_IDENTITY,
  type Phase,
  type Plan,
  type Restoration,
  type Upgrade,
} from "#shared/core/cluster/state/state.ts";
import { NO_FAILOVERS } from "#shared/domain/failover-times.ts";
import type { Command } from "#shared/domain/messages.ts";
import { SETTINGS } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { settingsAfter } from "#shared/core/cluster/requests/settings.ts";
import { zUpgradeOrder } from "#shared/domain/wire/jobs.ts";

type StoredState = Omit<DurableState, "reigns">;

export function completeState(sql: SqlStorage): void {
  for (const [table, complete] of Object.entries({ state: upgradeState, lease: upgradeLease })) {
    for (const { body } of sql.exec<{ body: string }>(`SELECT body FROM ${table} WHERE body IS NOT NULL`).toArray())
      sql.exec(`UPDATE ${table} SET body = ?`, JSON.stringify(complete(JSON.parse(body) as never)));
  }
}

/** Formats 1 and 2 stored `autoRejoin` outside of the settings. */
export function upgradeState({ autoRejoin = false, ...stored }: StoredState & { autoRejoin?: boolean }): StoredState {
  // Before version 0.7.0, `silentMs` also limited how long commits waited with `degrade`.
  const degradeMs = Math.max(settingsAfter(MEDIUM_SETTINGS, stored.settings).silentMs, SETTINGS.degradeMs.min ?? 0);
  return {
    ...stored,
    settings: settingsAfter({ ...MEDIUM_SETTINGS, autoRejoin, degradeMs }, stored.settings),
    members: mapValues(stored.members, (member) => ({ ...NEW_IN_MEMBER, ...member })),
    identities: mapValues(stored.identities, (identity): Identity => ({ ...NEW_IDENTITY, ...identity })),
    phase: upgradePhase(stored.phase),
    commands: upgradeCommands(stored),
    plan: upgradePlan(stored.plan ?? null),
    durabilityChange: stored.durabilityChange ?? null,
    electorate: { ...NEW_IN_ELECTORATE, ...stored.electorate },
    endlessBelow: stored.endlessBelow ?? 0,
    failoverTimes: stored.failoverTimes ?? NO_FAILOVERS,
    syncPolicy: stored.syncPolicy ?? DEFAULT_SYNC_POLICY,
    syncVersion: stored.syncVersion ?? 0,
    syncTold: stored.syncTold ?? {},
    syncSets: stored.syncSets ?? [],
    restoration: upgradeRestoration(stored.restoration ?? null),
    installation: stored.installation ?? FIRST_INSTALLATION,
    ...(stored.upgrade && { upgrade: { ...stored.upgrade, jobs: mapValues(stored.upgrade.jobs, upgradeJob) } }),
  };
}

/** Release 0.7.0 stored only the id of a major upgrade's job, which spells its order. */
function upgradeJob(stored: Upgrade["jobs"][string] | string): Upgrade["jobs"][string] {
  if (typeof stored !== "string") return stored;
  const [job, to, , ...primary] = stored.split(".");
  return { id: stored, order: zUpgradeOrder.parse({ job, to: Number(to), primary: primary.join(".") }) };
}

function upgradeLease(stored: LeaseRecord): LeaseRecord {
  return { ...NEW_IN_LEASE, ...stored };
}

function upgradeRestoration(stored: Restoration | null): Restoration | null {
  return stored?.kind === "reporting" ? { ...stored, known: { ...NEW_IN_VOUCHER, ...stored.known } } : stored;
}

const NEW_IN_VOUCHER = { installation: 0 };
const NEW_IN_MEMBER = { neverPrimary: false, drain: null };
const NEW_IN_ELECTORATE = { unconfirmed: [] };

const NEW_IN_LEASE = {
  // Agents of earlier versions have no lease firewall, and do not report where their state is located.
  hasLeaseDoor: false,
  place: null,
  // Earlier versions count all bytes before a position as log records, and none as padding.
  paddingBytes: 0,
  grantedWallMs: 0,
  // Zero is safe, because the current setting `marginMs` is used instead whenever it is larger.
  marginMs: 0,
};

const NEW_IN_PHASE = {
  collecting: { inquiry: { kind: "clear" }, salvage: { kind: "none" }, isForced: false, mayLose: false },
  vacant: { cause: "retry", welcomed: null },
  reigning: { isSuspected: false },
  founding: { isForced: false },
} as const;

const NEW_IN_FENCE = { patienceMs: 0 };

function upgradePhase(phase: Phase): Phase {
  switch (phase.kind) {
    case "collecting":
      return { ...NEW_IN_PHASE.collecting, ...phase };
    case "vacant":
      // An exhausted budget only delays a failover now, so the next attempt may begin, as after `no-candidate`.
      return {
        ...NEW_IN_PHASE.vacant,
        ...phase,
        ...((phase.code as string) === "failover-budget-spent" && { code: "no-candidate" }),
      };
    case "reigning":
      return { ...NEW_IN_PHASE.reigning, ...phase };
    case "founding":
      return { ...NEW_IN_PHASE.founding, ...phase };
    case "deposing":
      return phase;
  }
}

/**
 * Upgrades a recovery that is waiting for its member to follow the primary. It gets no position to reach (`until`),
 * because earlier versions end a recovery as soon as the member streams.
 */
function upgradePlan(plan: Plan | null): Plan | null {
  if (plan?.kind !== "recover" || plan.step.kind !== "following" || "until" in plan.step) return plan;
  return { ...plan, step: { kind: "following", until: null, isRebuilt: false } };
}

/**
 * Drops a command that cannot be upgraded, because an agent that cannot parse one command rejects the whole reply,
 * including its lease. Spec: SWITCH-8
 */
function upgradeCommands({ commands, plan }: StoredState): Record<string, Command> {
  return Object.fromEntries(
    Object.entries(commands).flatMap(([member, command]) => {
      const complete = upgradeCommand(command, plan ?? null);
      return complete === null ? [] : [[member, complete]];
    }),
  );
}

function upgradeCommand(command: Command, plan: Plan | null): Command | null {
  if (command.kind === "fence") return { ...NEW_IN_FENCE, ...command };
  return command.kind === "shut" && !Object.hasOwn(command, "heir") ? withSuccessor(command, plan) : command;
}

type ShutCommand = Extract<Command, { kind: "shut" }>;

/**
 * Adds the next primary (`heir`) to a `shut` command, because earlier versions left it out. It is the target of the
 * switch. Returns null if that switch is over, because the command is then useless.
 */
function withSuccessor(command: Omit<ShutCommand, "heir">, plan: Plan | null): ShutCommand | null {
  return plan?.kind === "switch" && plan.op === command.op ? { ...command, heir: plan.target } : null;
}

function mapValues<T>(record: Record<string, T>, upgrade: (value: T) => T): Record<string, T> {
  return Object.fromEntries(Object.entries(record).map(([name, value]) => [name, upgrade(value)]));
}
