/**
 * The conditions that a PostgreSQL server must meet for the guarantees to hold. `../conditions.ts` evaluates them, and
 * docs/reference/conditions.md lists them.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint, SyncSet } from "#shared/domain/messages.ts";
import { streamNameOf } from "#shared/domain/successor.ts";
import type { Condition, ConditionTable, Deviation, Orders } from "../conditions.ts";
import { removal, setting } from "./check/remedies.ts";
import { endpointOfConninfo, keepConninfo } from "./connection/conninfo.ts";
import { parseConninfo } from "./connection/conninfo-params.ts";
import { configuredSetting, writeSetting, ensureStandbySignal, hasStandbySignal } from "./files/configuration.ts";
import { isSameDirectory } from "./files/packaging.ts";
import { type CommitDefault, type Facts, recoveryTargetOf, waitsForReplicas } from "./probe/facts.ts";
import { WRITING_SESSIONS } from "./probe/session-defaults.ts";
import { neededOf } from "./probe/foreign-standbys.ts";
import { isMemberSlot, slotOf } from "./replication/slots.ts";
import { renderStandbyNames, STANDBY_NAMES } from "./replication/sync.ts";

/** The engine tasks that restore a condition. Each rejects if it fails. */
export interface Means {
  sync(set: SyncSet): Promise<void>;
  follow(upstream: Endpoint): Promise<void>;
  freeze(): Promise<void>;
  /** Writes all settings that the agent owns and that are the same on every member. */
  settle(): Promise<void>;
  reload(): Promise<void>;
  terminateReaders(): Promise<void>;
}

type Row = Condition<Facts, Means>;
/** `sources` holds the file and line of each setting. Only `rex agent --check` queries it. */
type Loaded = { settings: Facts["loaded"]["settings"]; sources?: Facts["loaded"]["settings"] };
type SettingsRow = Condition<Pick<Facts, "dataDirectory" | "isInRecovery"> & { loaded: Loaded }, Means>;

const AGENTS_OWN = "The agent restores it, unless the server's command line sets it.";
const AFTER_MAINTENANCE = "The agent restores it, except in MAINTENANCE.";

const STANDBY_NAMES_KEPT: Row = {
  code: "standby-names-changed",
  guarantees: ["G2"],
  must: "`synchronous_standby_names` names the sync set",
  judge({ standbyNames }, { sync }) {
    if (!sync?.k || countIn(standbyNames, sync) >= sync.k) return null;
    const found = `synchronous_standby_names is '${standbyNames}' instead of '${renderStandbyNames(sync)}'`;
    return { found, remedy: AGENTS_OWN };
  },
  restore: async (means, _, { sync }) => (sync ? means.sync(sync) : undefined),
  isRestoredInMaintenance: true,
};

const STRANGERS_NOT_COUNTED: Row = {
  code: "acknowledgements-miscounted",
  guarantees: ["G2"],
  must: "a commit waits for one more acknowledgement for each stranger that streams under a name of the sync set",
  judge({ standbyNames, contested }, { sync }) {
    if (!sync?.k) return null;
    const [count, needed] = [countIn(standbyNames, sync), neededOf(sync, contested)];
    if (count < sync.k || count === needed) return null;
    const why = count < needed ? "a stranger streams under a member's name" : "no stranger needs to be outnumbered";
    const found = `commits wait for ${count} instead of ${needed} acknowledgements: ${why}`;
    return { found, remedy: AGENTS_OWN, breaks: count < needed ? ["G2"] : [] };
  },
  // This does not call `sync`, which would terminate the streams that are being counted.
  async restore(means, { dataDirectory, contested }, { sync }) {
    if (!sync) return;
    const value = renderStandbyNames({ ...sync, k: neededOf(sync, contested) });
    writeSetting(dataDirectory, { name: STANDBY_NAMES, value });
    await means.reload();
  },
  isRestoredInMaintenance: true,
};

const NO_STRANGER: Row = {
  code: "stranger-streams",
  guarantees: ["G2"],
  must: "only the member itself streams under a name of the sync set",
  judge({ contested }, { sync }) {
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
 * Returns `["off"]` if any of the `synchronous_commit` values means off. With that value, a server crash loses commits
 * that are in no WAL. Spec: LOSS-3
 */
function nameOff(values: readonly string[]): string[] {
  return values.some((value) => /^(?:off|false|no|0)$/i.test(value)) ? ["off"] : [];
}

const COMMITS_WAIT: Row = {
  code: "commits-do-not-wait",
  guarantees: ["G2"],
  must: "`synchronous_commit` is `on` or `remote_apply` for the server, each database and each role",
  judge({ loaded, commitDefaults, isInRecovery }, { role }) {
    const server = loaded.settings["synchronous_commit"] ?? "on";
    // A replica has the primary's catalogs and cannot change them, so only the primary reports these defaults.
    const isCopy = isInRecovery && role === "replica";
    const others = commitDefaults.filter(({ value }) => !isCopy && !waitsForReplicas(value));
    const places = others.map((each) => ({ found: `${each.value} for ${placeOf(each)}`, remedy: resetOf(each) }));
    if (!waitsForReplicas(server))
      places.unshift({ found: `${server} for the server`, remedy: setting("synchronous_commit", "on") });
    // Only two fit into a poll. The others are named once these are fixed.
    const named = places.slice(0, 2);
    if (named.length === 0) return null;
    const more = places.length > named.length ? `, and not on in ${places.length - named.length} more places` : "";
    return {
      found: `synchronous_commit is ${named.map(({ found }) => found).join(" and ")}${more}: such commits wait for no replica's disk`,
      remedy: named.map(({ remedy }) => remedy).join(" "),
      names: nameOff([server, ...others.map(({ value }) => value)]),
    };
  },
};

const SESSIONS_WAIT: Row = {
  code: "sessions-do-not-wait",
  guarantees: ["G2"],
  must: "no session is older than the reset of such a default for its role or database",
  judge({ keptDefaults: [first, ...others], isInRecovery }) {
    // A replica's sessions commit nothing until it is promoted.
    if (!first || isInRecovery) return null;
    const more = others.length > 0 ? `, and so may sessions of ${others.length} more roles or databases` : "";
    return {
      found: `open sessions of ${placeOf(first)} may still use synchronous_commit = ${first.value}, their former default${more}`,
      remedy: `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE ${first.filter} AND ${WRITING_SESSIONS};`,
      names: nameOff([first, ...others].map(({ value }) => value)),
    };
  },
};

const SUBSCRIPTIONS_WAIT: Row = {
  code: "subscriptions-do-not-wait",
  guarantees: ["G2"],
  must: "`synchronous_commit` is `on` or `remote_apply` for each enabled subscription",
  judge({ subscriptions }) {
    const [first, ...others] = subscriptions.filter(({ value }) => !waitsForReplicas(value));
    if (!first) return null;
    const { name, database, value } = first;
    const more = others.length > 0 ? `, and is not on for ${others.length} more` : "";
    return {
      found: `synchronous_commit is ${value} for subscription ${name} in database ${database}${more}: its publisher is told of rows that no replica may have, and does not send them again after a failover`,
      remedy: `ALTER SUBSCRIPTION ${name} SET (synchronous_commit = on); -- in database ${database}`,
    };
  },
};

const FSYNC: SettingsRow = {
  code: "fsync-off",
  line: "fsync",
  alias: "fsync-off",
  guarantees: ["G2", "G5"],
  must: "`fsync` is on",
  judge: ({ loaded }) =>
    loaded.settings["fsync"] === "off"
      ? { found: "fsync is off: a crash of its host loses what it has acknowledged", remedy: setting("fsync", "on") }
      : null,
};

const NO_RESTART: Row = {
  code: "restarts-after-crash",
  guarantees: ["G1", "G6"],
  must: "`restart_after_crash` is off, so that only the agent starts the server",
  judge: ({ loaded }, orders) =>
    isConfigured(orders) && loaded.settings["restart_after_crash"] === "on"
      ? { found: "restart_after_crash is on", remedy: AFTER_MAINTENANCE }
      : null,
  restore: (means) => means.settle(),
};

const STARTS_READ_ONLY: Row = {
  code: "standby-signal-missing",
  guarantees: ["G1", "G6"],
  must: "`standby.signal` is in the data directory",
  judge({ dataDirectory }) {
    // A server that is recovering from a backup is not a standby, and must not be treated as one.
    if (hasStandbySignal(dataDirectory) || existsSync(join(dataDirectory, "recovery.signal"))) return null;
    return { found: "standby.signal is missing: a start by hand would be writable", remedy: AFTER_MAINTENANCE };
  },
  restore: async (_, { dataDirectory }) => ensureStandbySignal(dataDirectory),
};

const STAYS_FROZEN: Row = {
  code: "frozen-replica-follows",
  guarantees: ["G1", "G2"],
  must: "a frozen replica has no `primary_conninfo`",
  judge: ({ conninfo, isInRecovery }, { isFrozen }) =>
    isFrozen && isInRecovery && conninfo !== ""
      ? { found: "it is frozen for a failover, and has a primary_conninfo again", remedy: AFTER_MAINTENANCE }
      : null,
  restore: (means) => means.freeze(),
};

const OWN_NAME: Row = {
  code: "stream-misnamed",
  guarantees: ["G2"],
  must: "a replica streams under its own name, and by no other member's slot",
  judge({ conninfo, slot, member, streamTag, isInRecovery }, { upstream }) {
    const configured = endpointOfConninfo(conninfo);
    // If the replica follows another server, or none, the coordinator sees that and decides what to do.
    if (!isInRecovery || !upstream || configured?.host !== upstream.host || configured.port !== upstream.port)
      return null;
    const name = parseConninfo(conninfo).get("application_name") ?? "";
    if (name !== streamNameOf(member, streamTag))
      return { found: `it streams under the name '${name}'`, remedy: AFTER_MAINTENANCE };
    const isOthers = isMemberSlot(slot) && slot !== slotOf(member);
    return isOthers ? { found: `it streams by the slot ${slot}`, remedy: AFTER_MAINTENANCE } : null;
  },
  restore: async (means, _, { upstream }) => (upstream ? means.follow(upstream) : undefined),
};

const NO_TARGET: SettingsRow = {
  code: "recovery-target-set",
  line: "recovery target",
  alias: "recovery-target-set",
  guarantees: ["G1", "G6"],
  must: "a replica runs without a recovery target",
  judge({ loaded, isInRecovery }) {
    const [name, value] = recoveryTargetOf(loaded) ?? [];
    if (name === undefined) return null;
    // The recovery target is overridden only when the agent starts the server.
    const who = isInRecovery ? "the replica" : "if somebody starts it by hand as a replica, it";
    return {
      found: `${name} is '${value}': ${who} stops replaying there, or becomes writable`,
      remedy: `${removal(name, loaded.sources)}; then restart the server`,
      isLatent: !isInRecovery,
    };
  },
};

const SAME_DIRECTORY: SettingsRow = {
  code: "other-data-directory",
  guarantees: ["G1", "G5", "G6"],
  must: "the server that answers runs in the agent's `data_directory`",
  judge({ loaded, dataDirectory }): Deviation | null {
    const serves = loaded.settings["data_directory"] ?? dataDirectory;
    if (isSameDirectory(serves, dataDirectory)) return null;
    return {
      found: `the server runs in ${serves}, and its agent would fence the one in ${dataDirectory}`,
      remedy: "set data_directory, socket_directory and port of one server",
    };
  },
};

const FILE_KEPT: Row = {
  code: "settings-file-changed",
  guarantees: ["G2"],
  must: "`postgresql.auto.conf` holds the sync set, for the next reload or start",
  judge({ dataDirectory, standbyNames }, { sync }) {
    if (!sync?.k || countIn(standbyNames, sync) < sync.k) return null;
    if (countIn(configuredSetting(dataDirectory, STANDBY_NAMES) ?? "", sync) >= sync.k) return null;
    const found = "postgresql.auto.conf has lost the sync set, which the server still uses";
    return { found, remedy: AGENTS_OWN, breaks: [] };
  },
  // This is restored even in MAINTENANCE, because someone may reload the server at any moment.
  restore: async (means, _, { sync }) => (sync ? means.sync(sync) : undefined),
  isRestoredInMaintenance: true,
};

const NO_UPSTREAM: Row = {
  code: "primary-has-upstream",
  guarantees: ["G5"],
  must: "a primary has no `primary_conninfo`, by which its next start would follow a server unchecked",
  judge: ({ dataDirectory }, { role }) =>
    role === "primary" && endpointOfConninfo(configuredSetting(dataDirectory, "primary_conninfo") ?? "") !== null
      ? { found: "the primary has a primary_conninfo", remedy: AFTER_MAINTENANCE, breaks: [] }
      : null,
  async restore(means, { dataDirectory }) {
    keepConninfo(dataDirectory, configuredSetting(dataDirectory, "primary_conninfo") ?? "");
    writeSetting(dataDirectory, { name: "primary_conninfo", value: "" });
    await means.reload();
  },
};

/** Spec: SYNC-12 */
const NO_BLOCKING_READER: Row = {
  code: "reader-blocks-stream",
  guarantees: ["G2"],
  must: "no query keeps a synchronous replica from connecting to its primary",
  judge: ({ blockingReaders = [] }, { upstream }) =>
    upstream && blockingReaders.length > 0
      ? {
          found: `a query (pid ${blockingReaders.join(", ")}) must be terminated: it holds up the replay, so this replica cannot reconnect to acknowledge commits`,
          remedy: "The agent terminates it, except in MAINTENANCE. There, use pg_terminate_backend().",
          breaks: [],
        }
      : null,
  restore: (means) => means.terminateReaders(),
};

/** The conditions that need only the server's settings, and no probe. */
export const OF_SETTINGS = [FSYNC, NO_TARGET, SAME_DIRECTORY];

/** The periodic conditions read files or query the primary, so they are not evaluated at every probe. */
export const POSTGRES_CONDITIONS: ConditionTable<Facts, Facts, Means> = {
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
function countIn(names: string, set: SyncSet): number {
  const k = Number(/^ANY (\d+) /.exec(names)?.[1] ?? 0);
  return renderStandbyNames({ ...set, k }) === names ? k : 0;
}

/**
 * Whether the agent has written its settings to this server. An adopted replica gets them only with its first command.
 */
function isConfigured({ role, upstream, isFrozen }: Orders): boolean {
  return role === "primary" || upstream !== null || isFrozen;
}

function placeOf({ role, database }: CommitDefault): string {
  if (role === null) return database === null ? "all roles" : `database ${database}`;
  return database === null ? `role ${role}` : `role ${role} in database ${database}`;
}

function resetOf({ role, database }: CommitDefault): string {
  if (role === null && database !== null) return `ALTER DATABASE ${database} RESET synchronous_commit;`;
  return `ALTER ROLE ${role ?? "ALL"}${database === null ? "" : ` IN DATABASE ${database}`} RESET synchronous_commit;`;
}
