/** Validates a new dataservice and builds its first state, and validates later changes of its settings. */
import { DEFAULT_SYNC_POLICY, bootstrapState, type DurableState } from "#shared/core/cluster/state/state.ts";
import {
  checkSettings,
  DEFAULT_SETTINGS,
  findConflicts,
  type Settings,
  type SettingProblem,
} from "#shared/domain/settings.ts";
import type { Create, Created, SettingsChange } from "#shared/protocol/api.ts";
import { settingsAfter } from "#shared/core/cluster/requests/settings.ts";
import { refuse, type Refused } from "../rpc-result.ts";
import { toSyncPolicy } from "./operations.ts";

/**
 * Returns why this dataservice cannot be created, or null if it can. Each detail names the field, its value and the
 * remedy. Spec: LEASE-9
 */
export function refuseCreation(create: Create): Refused | null {
  const members = create.members.map((member) => member.name);
  const hosts = [...members, ...create.routers];
  const duplicate = hosts.find((host, index) => hosts.indexOf(host) !== index);
  if (duplicate !== undefined) {
    return refuse(
      "invalid-request",
      `members, routers: '${duplicate}' is named twice: give every host a name of its own`,
    );
  }
  if (create.primary === undefined && !create.watch) {
    return refuse("invalid-request", `primary: it is missing: name one of ${members.join(", ")}, or give watch`);
  }
  if (create.primary !== undefined && !members.includes(create.primary)) {
    return refuse("invalid-request", `primary: '${create.primary}' is not a member: name one of ${members.join(", ")}`);
  }
  if (create.sync && create.durability !== "sync") {
    return refuse(
      "invalid-request",
      `sync: it means nothing with durability '${create.durability}': leave it out, or use durability 'sync'`,
    );
  }
  const { k } = create.sync ?? DEFAULT_SYNC_POLICY;
  if (create.durability === "sync" && k > members.length - 1) {
    return refuse(
      "invalid-request",
      `sync.k: ${k} of ${members.length - 1} replicas cannot acknowledge: use a smaller number, or name more members`,
    );
  }
  const [problem] = checkSettings(buildInitialSettings(create));
  return problem
    ? refuse("invalid-settings", `settings.${problem.key}: ${problem.value} is invalid: ${problem.remedy}`)
    : null;
}

/** Returns warnings for settings that contradict each other, which a creation accepts. Spec: SETTING-1 */
export function listCreationWarnings(create: Create): Pick<Created, "warnings"> {
  const warnings = findConflicts(buildInitialSettings(create)).map(({ key, value, remedy }) => ({
    code: "settings-conflict",
    detail: `settings.${key}: ${value} contradicts other settings`,
    remedy,
  }));
  return warnings.length === 0 ? {} : { warnings };
}

export function buildInitialSettings(create: Create): Settings {
  const defaults = { ...DEFAULT_SETTINGS, autoRejoin: create.autoRejoin };
  return settingsAfter(defaults, create.settings);
}

/**
 * Builds the first state of a new dataservice. One that is created with `restored`, after the coordinator's storage was
 * lost, first waits for every member's report. Spec: ID-12
 */
export function buildInitialState(create: Create, wallMs: number): DurableState {
  return bootstrapState({
    dataservice: create.name,
    members: create.members,
    primary: create.primary ?? create.members[0]?.name ?? "",
    routers: create.routers,
    settings: buildInitialSettings(create),
    durability: create.durability === "async" ? "async" : "sync",
    syncPolicy: toSyncPolicy(create) ?? DEFAULT_SYNC_POLICY,
    wallMs,
    isRestored: create.restored,
    isWatched: create.watch,
  });
}

/**
 * Returns a refusal if this change would make the settings invalid or contradictory, and null otherwise. A
 * contradiction that they have already refuses no other change. Spec: SETTING-1
 */
export function refuseSettingsChange(durable: Pick<DurableState, "settings">, change: SettingsChange): Refused | null {
  const before = new Set(findSettingProblems(durable.settings).map(({ key }) => key));
  const isNew = ({ key }: SettingProblem): boolean => Object.hasOwn(change, key) || !before.has(key);
  const problem = findSettingProblems(settingsAfter(durable.settings, change)).find(isNew);
  if (!problem) return null;
  const { key, value, remedy } = problem;
  if (Object.hasOwn(change, key)) return refuse("invalid-settings", `${key}: ${value} is invalid: ${remedy}`);
  const changed = Object.keys(change).join(", ");
  return refuse("invalid-settings", `${changed}: this conflicts with ${key}, which is ${value}. For ${key} ${remedy}`);
}

function findSettingProblems(settings: Settings): SettingProblem[] {
  return [...checkSettings(settings), ...findConflicts(settings)];
}
