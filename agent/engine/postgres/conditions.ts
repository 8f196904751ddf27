/**
 * The conditions that a PostgreSQL server must meet for the guarantees to hold. `../conditions.ts` evaluates them, and
 * docs/reference/conditions.md lists them.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint, SyncSet } from "#shared/domain/messages.ts";
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import type { Condition, ConditionTable, Deviation, DesiredState } from "../conditions.ts";
import { suggestRemoval, setWithReload } from "./check/remedies.ts";
import { parseConninfoEndpoint, saveOperatorConninfo } from "./connection/conninfo.ts";
import { parseConninfo } from "./connection/conninfo-params.ts";
import { configuredSetting, writeSetting, ensureStandbySignal, hasStandbySignal } from "./files/configuration.ts";
import { isSameDirectory } from "./files/packaging.ts";
import { type CommitDefault, type ProbeFacts, findRecoveryTarget, waitsForReplicas } from "./probe/facts.ts";
import { WRITING_SESSIONS } from "./probe/session-defaults.ts";
import { buildAlterStatement, type Subscription } from "./probe/subscriptions.ts";
import { countRequiredAcks } from "./probe/foreign-standbys.ts";
import { isMemberSlot, memberSlotName } from "./replication/slots.ts";
import { renderStandbyNames, STANDBY_NAMES } from "./replication/sync.ts";

/** The engine tasks that restore a condition. Each rejects if it fails. */
export interface PostgresRestoreActions {
  sync(set: SyncSet): Promise<void>;
  follow(upstream: Endpoint): Promise<void>;
  freeze(): Promise<void>;
  /** Writes all settings that the agent owns and that are the same on every member. */
  settle(): Promise<void>;
  reload(): Promise<void>;
  terminateReaders(): Promise<void>;
  makeWait(subscriptions: readonly Subscription[]): Promise<void>;
}

type PostgresCondition = Condition<ProbeFacts, PostgresRestoreActions>;
/** `sources` holds the file and line of each setting. Only `rex agent --check` queries it. */
type LoadedSettingsWithSources = {
  settings: ProbeFacts["loaded"]["settings"];
  sources?: ProbeFacts["loaded"]["settings"];
};
type SettingsCondition = Condition<
  Pick<ProbeFacts, "dataDirectory" | "isInRecovery"> & { loaded: LoadedSettingsWithSources },
  PostgresRestoreActions
>;

const REMEDY_ALWAYS_RESTORED = "The agent restores it, unless the server's command line sets it.";
const REMEDY_RESTORED_OUTSIDE_MAINTENANCE = "The agent restores it, except in MAINTENANCE.";

const STANDBY_NAMES_KEPT: PostgresCondition = {
  code: "standby-names-changed",
  guarantees: ["G2"],
  must: "`synchronous_standby_names` names the sync set",
  evaluate({ standbyNames }, { sync }) {
    if (!sync?.k || parseAckCount(standbyNames, sync) >= sync.k) return null;
    const found = `synchronous_standby_names is '${standbyNames}' instead of '${renderStandbyNames(sync)}'`;
    return { found, remedy: REMEDY_ALWAYS_RESTORED };
  },
  restore: async (actions, _, { sync }) => (sync ? actions.sync(sync) : undefined),
  isRestoredInMaintenance: true,
};

const STRANGERS_NOT_COUNTED: PostgresCondition = {
  code: "acknowledgements-miscounted",
  guarantees: ["G2"],
  must: "a commit waits for one more acknowledgement for each stranger that streams under a name of the sync set",
  evaluate({ standbyNames, contested }, { sync }) {
    if (!sync?.k) return null;
    const [count, needed] = [parseAckCount(standbyNames, sync), countRequiredAcks(sync, contested)];
    if (count < sync.k || count === needed) return null;
    const why = count < needed ? "a stranger streams under a member's name" : "no stranger needs to be outnumbered";
    const found = `commits wait for ${count} instead of ${needed} acknowledgements: ${why}`;
    return { found, remedy: REMEDY_ALWAYS_RESTORED, breaks: count < needed ? ["G2"] : [] };
  },
  // This writes the setting directly. `actions.sync` would terminate the streams when only the number of
  // acknowledgements changes, and those are the streams being counted.
  async restore(actions, { dataDirectory, contested }, { sync }) {
    if (!sync) return;
    const value = renderStandbyNames({ ...sync, k: countRequiredAcks(sync, contested) });
    writeSetting(dataDirectory, { name: STANDBY_NAMES, value });
    await actions.reload();
  },
  isRestoredInMaintenance: true,
};

const NO_STRANGER: PostgresCondition = {
  code: "stranger-streams",
  guarantees: ["G2"],
  must: "only the member itself streams under a name of the sync set",
  evaluate({ contested }, { sync }) {
    const first = contested.find(({ member }) => !!sync?.k && sync.members.includes(member));
    if (!first) return null;
    const { member, streams } = first;
    const from = streams.map(({ address, pid }) => `${address} (pid ${pid})`).join(" and ");
    return {
      found: `the name ${member} is used from ${from}, and not by that member alone: commits wait for the stranger too`,
      remedy: `On the standby that was copied from ${member}, take application_name out of primary_conninfo, empty primary_slot_name, and reload it.`,
      breaks: [],
    };
  },
};

/**
 * Returns `["off"]` if any of the `synchronous_commit` values means off, and otherwise an empty list. With `off`, a
 * server crash can lose acknowledged commits that were not yet written to the WAL. Spec: LOSS-3
 */
function listOffValue(values: readonly string[]): string[] {
  return values.some((value) => /^(?:off|false|no|0)$/i.test(value)) ? ["off"] : [];
}

const COMMITS_WAIT: PostgresCondition = {
  code: "commits-do-not-wait",
  guarantees: ["G2"],
  must: "`synchronous_commit` is `on` or `remote_apply` for the server, each database and each role",
  evaluate({ loaded, commitDefaults, isInRecovery }, { role }) {
    const server = loaded.settings["synchronous_commit"] ?? "on";
    // A replica has the primary's catalogs and cannot change them, so only the primary reports these defaults.
    const isCopy = isInRecovery && role === "replica";
    const others = commitDefaults.filter(({ value }) => !isCopy && !waitsForReplicas(value));
    const scopes = others.map((each) => ({
      found: `${each.value} for ${describeScope(each)}`,
      remedy: buildResetStatement(each),
    }));
    if (!waitsForReplicas(server))
      scopes.unshift({ found: `${server} for the server`, remedy: setWithReload("synchronous_commit", "on") });
    // A poll has room to name only two of these places. The others are named once those two are fixed.
    const named = scopes.slice(0, 2);
    if (named.length === 0) return null;
    const more = scopes.length > named.length ? `, and not on in ${scopes.length - named.length} more places` : "";
    return {
      found: `synchronous_commit is ${named.map(({ found }) => found).join(" and ")}${more}: such commits wait for no replica's disk`,
      remedy: named.map(({ remedy }) => remedy).join(" "),
      // The server's own value is no client's opt-out. Spec: SYNC-15
      names: [
        ...listOffValue([server, ...others.map(({ value }) => value)]),
        ...(waitsForReplicas(server) ? [] : ["server"]),
      ],
    };
  },
};

const SESSIONS_WAIT: PostgresCondition = {
  code: "sessions-do-not-wait",
  guarantees: ["G2"],
  must: "no session is older than the reset of such a default for its role or database",
  evaluate({ staleDefaults: [first, ...others], isInRecovery }) {
    // A replica's sessions commit nothing until it is promoted.
    if (!first || isInRecovery) return null;
    const more = others.length > 0 ? `, and so may sessions of ${others.length} more roles or databases` : "";
    return {
      found: `open sessions of ${describeScope(first)} may still use synchronous_commit = ${first.value}, their former default${more}`,
      remedy: `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE ${first.filter} AND ${WRITING_SESSIONS};`,
      names: listOffValue([first, ...others].map(({ value }) => value)),
    };
  },
};

function listUnsafeSubscriptions({ subscriptions }: ProbeFacts): Subscription[] {
  return subscriptions.filter(({ value }) => !waitsForReplicas(value));
}

/** Spec: WATCH-5 */
const SUBSCRIPTIONS_WAIT: PostgresCondition = {
  code: "subscriptions-do-not-wait",
  guarantees: ["G2"],
  must: "`synchronous_commit` is `on` or `remote_apply` for each subscription",
  evaluate(facts, { sync }) {
    const [first, ...others] = listUnsafeSubscriptions(facts);
    if (!first || !sync?.k) return null;
    const { name, database, value, isEnabled } = first;
    const more = others.length > 0 ? `, and is not on for ${others.length} more` : "";
    return {
      found: `synchronous_commit is ${value} for subscription ${name} in database ${database}${more}: its publisher is told of rows that no replica may have, and does not send them again after a failover`,
      remedy: `${buildAlterStatement(first)} -- in database ${database}`,
      breaks: isEnabled ? ["G2"] : [],
    };
  },
  restore: (actions, facts) => actions.makeWait(listUnsafeSubscriptions(facts)),
  isRestoredInMaintenance: true,
};

const FSYNC: SettingsCondition = {
  code: "fsync-off",
  line: "fsync",
  alias: "fsync-off",
  guarantees: ["G2", "G5"],
  must: "`fsync` is on",
  evaluate: ({ loaded }) =>
    loaded.settings["fsync"] === "off"
      ? {
          found: "fsync is off: a crash of its host loses what it has acknowledged",
          remedy: setWithReload("fsync", "on"),
        }
      : null,
};

const NO_RESTART: PostgresCondition = {
  code: "restarts-after-crash",
  guarantees: ["G1", "G6"],
  must: "`restart_after_crash` is off, so that only the agent starts the server",
  evaluate: ({ loaded }, desired) =>
    isConfigured(desired) && loaded.settings["restart_after_crash"] === "on"
      ? { found: "restart_after_crash is on", remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE }
      : null,
  restore: (actions) => actions.settle(),
};

const STARTS_READ_ONLY: PostgresCondition = {
  code: "standby-signal-missing",
  guarantees: ["G1", "G6"],
  must: "`standby.signal` is in the data directory",
  evaluate({ dataDirectory }) {
    // A server that is recovering from a backup is not a standby, and must not be treated as one.
    if (hasStandbySignal(dataDirectory) || existsSync(join(dataDirectory, "recovery.signal"))) return null;
    return {
      found: "standby.signal is missing: a start by hand would be writable",
      remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE,
    };
  },
  restore: async (_, { dataDirectory }) => ensureStandbySignal(dataDirectory),
};

const STAYS_FROZEN: PostgresCondition = {
  code: "frozen-replica-follows",
  guarantees: ["G1", "G2"],
  must: "a frozen replica has no `primary_conninfo`",
  evaluate: ({ conninfo, isInRecovery }, { isFrozen }) =>
    isFrozen && isInRecovery && conninfo !== ""
      ? {
          found: "it is frozen for a failover, and has a primary_conninfo again",
          remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE,
        }
      : null,
  restore: (actions) => actions.freeze(),
};

const OWN_NAME: PostgresCondition = {
  code: "stream-misnamed",
  guarantees: ["G2"],
  must: "a replica streams under its own name, and by no other member's slot",
  evaluate({ conninfo, slot, member, streamTag, isInRecovery }, { upstream }) {
    const configured = parseConninfoEndpoint(conninfo);
    // If the replica follows another server, or none, the coordinator sees that and decides what to do.
    if (!isInRecovery || !upstream || configured?.host !== upstream.host || configured.port !== upstream.port)
      return null;
    const name = parseConninfo(conninfo).get("application_name") ?? "";
    if (name !== buildStreamName(member, streamTag))
      return { found: `it streams under the name '${name}'`, remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE };
    const isOtherMembersSlot = isMemberSlot(slot) && slot !== memberSlotName(member);
    return isOtherMembersSlot
      ? { found: `it streams by the slot ${slot}`, remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE }
      : null;
  },
  restore: async (actions, _, { upstream }) => (upstream ? actions.follow(upstream) : undefined),
};

const NO_TARGET: SettingsCondition = {
  code: "recovery-target-set",
  line: "recovery target",
  alias: "recovery-target-set",
  guarantees: ["G1", "G6"],
  must: "a replica runs without a recovery target",
  evaluate({ loaded, isInRecovery }) {
    const [name, value] = findRecoveryTarget(loaded) ?? [];
    if (name === undefined) return null;
    // The agent overrides the recovery target whenever it starts the server. So on a primary, the target matters only
    // for a later start by hand.
    const who = isInRecovery ? "the replica" : "if somebody starts it by hand as a replica, it";
    return {
      found: `${name} is '${value}': ${who} stops replaying there, or becomes writable`,
      remedy: `${suggestRemoval(name, loaded.sources)}; then restart the server`,
      isLatent: !isInRecovery,
    };
  },
};

const SAME_DIRECTORY: SettingsCondition = {
  code: "other-data-directory",
  guarantees: ["G1", "G5", "G6"],
  must: "the server that answers runs in the agent's `data_directory`",
  evaluate({ loaded, dataDirectory }): Deviation | null {
    const serverDirectory = loaded.settings["data_directory"] ?? dataDirectory;
    if (isSameDirectory(serverDirectory, dataDirectory)) return null;
    return {
      found: `the server runs in ${serverDirectory}, and its agent would fence the one in ${dataDirectory}`,
      remedy: "set data_directory, socket_directory and port of one server",
    };
  },
};

const FILE_KEPT: PostgresCondition = {
  code: "settings-file-changed",
  guarantees: ["G2"],
  must: "`postgresql.auto.conf` holds the sync set, for the next reload or start",
  evaluate({ dataDirectory, standbyNames }, { sync }) {
    if (!sync?.k || parseAckCount(standbyNames, sync) < sync.k) return null;
    if (parseAckCount(configuredSetting(dataDirectory, STANDBY_NAMES) ?? "", sync) >= sync.k) return null;
    const found = "postgresql.auto.conf has lost the sync set, which the server still uses";
    return { found, remedy: REMEDY_ALWAYS_RESTORED, breaks: [] };
  },
  // This is restored even in MAINTENANCE, because someone may reload the server at any moment.
  restore: async (actions, _, { sync }) => (sync ? actions.sync(sync) : undefined),
  isRestoredInMaintenance: true,
};

const NO_UPSTREAM: PostgresCondition = {
  code: "primary-has-upstream",
  guarantees: ["G5"],
  must: "a primary has no `primary_conninfo`, by which its next start would follow a server unchecked",
  evaluate: ({ dataDirectory }, { role }) =>
    role === "primary" && parseConninfoEndpoint(configuredSetting(dataDirectory, "primary_conninfo") ?? "") !== null
      ? { found: "the primary has a primary_conninfo", remedy: REMEDY_RESTORED_OUTSIDE_MAINTENANCE, breaks: [] }
      : null,
  async restore(actions, { dataDirectory }) {
    saveOperatorConninfo(dataDirectory, configuredSetting(dataDirectory, "primary_conninfo") ?? "");
    writeSetting(dataDirectory, { name: "primary_conninfo", value: "" });
    await actions.reload();
  },
};

/**
 * Reports queries that hold up the replay on a synchronous replica. A replica connects to its primary only after it has
 * replayed all that it has, so such a query can keep the primary's commits waiting. Spec: SYNC-12
 */
const NO_BLOCKING_READER: PostgresCondition = {
  code: "reader-blocks-stream",
  guarantees: ["G2"],
  must: "no query keeps a synchronous replica from connecting to its primary",
  evaluate: ({ blockingReaders = [] }, { upstream }) =>
    upstream && blockingReaders.length > 0
      ? {
          found: `a query (pid ${blockingReaders.join(", ")}) must be terminated: it holds up the replay, so this replica cannot reconnect to acknowledge commits`,
          remedy: "The agent terminates it, except in MAINTENANCE. There, use pg_terminate_backend().",
          breaks: [],
        }
      : null,
  restore: (actions) => actions.terminateReaders(),
};

/** The conditions that need only the server's settings, and no probe. */
export const SETTINGS_CONDITIONS = [FSYNC, NO_TARGET, SAME_DIRECTORY];

/** The periodic conditions read files or query the primary, so they are not evaluated at every probe. */
export const POSTGRES_CONDITIONS: ConditionTable<ProbeFacts, ProbeFacts, PostgresRestoreActions> = {
  everyProbe: [
    STANDBY_NAMES_KEPT,
    STRANGERS_NOT_COUNTED,
    NO_STRANGER,
    COMMITS_WAIT,
    SESSIONS_WAIT,
    SUBSCRIPTIONS_WAIT,
    FSYNC,
    NO_RESTART,
    STARTS_READ_ONLY,
    STAYS_FROZEN,
    OWN_NAME,
    NO_TARGET,
  ],
  periodic: [SAME_DIRECTORY, FILE_KEPT, NO_UPSTREAM, NO_BLOCKING_READER],
};

/**
 * Returns how many members of the sync set the `synchronous_standby_names` value waits for, or 0 if it names other
 * standbys.
 */
function parseAckCount(names: string, set: SyncSet): number {
  const k = Number(/^ANY (\d+) /.exec(names)?.[1] ?? 0);
  return renderStandbyNames({ ...set, k }) === names ? k : 0;
}

/**
 * Whether the agent has written its settings to this server. An adopted replica gets them only with its first command.
 */
function isConfigured({ role, upstream, isFrozen }: DesiredState): boolean {
  return role === "primary" || upstream !== null || isFrozen;
}

function describeScope({ role, database }: CommitDefault): string {
  if (role === null) return database === null ? "all roles" : `database ${database}`;
  return database === null ? `role ${role}` : `role ${role} in database ${database}`;
}

function buildResetStatement({ role, database }: CommitDefault): string {
  if (role === null && database !== null) return `ALTER DATABASE ${database} RESET synchronous_commit;`;
  return `ALTER ROLE ${role ?? "ALL"}${database === null ? "" : ` IN DATABASE ${database}`} RESET synchronous_commit;`;
}
