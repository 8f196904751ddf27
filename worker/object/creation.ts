/** Validates a new dataservice and builds its first state, and validates later changes of its settings. */
import { DEFAULT_SYNC_POLICY, bootstrapState, type DurableState } from "#shared/core/cluster/state/state.ts";
import {
  checkSettings,
  DEFAULT_SETTINGS,
  findConflicts,
  type Settings,
  type SettingProblem,
} from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS, TIMINGS } from "#shared/domain/timing.ts";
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

/**
 * Returns warnings for settings that contradict each other. Such settings are still accepted, because the first release
 * accepts them. Spec: SETTING-1
 */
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
  return settingsAfter(defaults, withRoomForMargin(defaults, create.settings));
}

/**
 * Maps the lease durations of the timing presets `default` and `distant` to the shorter ones that they had in version
 * 0.4.0.
 */
const EARLIER_TTL_MS = new Map([
  [TIMINGS.default.ttlMs, 5_000],
  [TIMINGS.distant.ttlMs, 10_000],
]);

/**
 * Adds the shorter lease of version 0.4.0 to a settings change, if the change is valid only with that lease. This is
 * the case for a `marginMs` of nearly an hour. Spec: SETTING-1
 */
export function withRoomForMargin(settings: Settings, change: SettingsChange): SettingsChange {
  const ttlMs = EARLIER_TTL_MS.get(settings.ttlMs);
  if (change.ttlMs !== undefined || ttlMs === undefined) return change;
  const isValid = (tried: SettingsChange): boolean => checkSettings(settingsAfter(settings, tried)).length === 0;
  const shorter = { ...change, ttlMs };
  return !isValid(change) && isValid(shorter) ? shorter : change;
}

/**
 * Returns the conflicts that these settings would have with the defaults of version 0.4.0. Version 0.4.0 does not
 * refuse a later change of settings because of such an existing conflict, so this version must not either.
 */
function earlierConflicts(settings: Settings): SettingProblem[] {
  const keys = (["silentMs", "suspicionMs"] as const).filter((key) => settings[key] === DEFAULT_SETTINGS[key]);
  return findConflicts({ ...settings, ...Object.fromEntries(keys.map((key) => [key, MEDIUM_SETTINGS[key]])) });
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
 * contradiction that the defaults of version 0.4.0 would have had already refuses no change, because that version
 * accepts it. Spec: SETTING-1
 */
export function refuseSettingsChange(durable: Pick<DurableState, "settings">, change: SettingsChange): Refused | null {
  const before = new Set(
    [...findSettingProblems(durable.settings), ...earlierConflicts(durable.settings)].map(({ key }) => key),
  );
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
