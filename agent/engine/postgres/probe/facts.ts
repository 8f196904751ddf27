/**
 * The facts that the conditions in `../conditions.ts` are evaluated against. The probe reads them along with its other
 * facts.
 */
import type { Row } from "../connection/connection.ts";
import { operatorSetting } from "../files/operator-arguments.ts";
import type { Subscription } from "./subscriptions.ts";
import { textOrNull } from "./query.ts";
import type { ContestedName } from "./foreign-standbys.ts";
import { RECOVERY_TARGET_SETTINGS } from "../server/recovery-target.ts";

/** A `synchronous_commit` default for a role, a database or both. If both are null, it applies to all sessions. */
export interface CommitDefault {
  /** The role and the database are quoted as SQL identifiers. */
  role: string | null;
  database: string | null;
  value: string;
}

/** Whether this value of `synchronous_commit` makes a commit wait until a standby has flushed it. */
export function waitsForReplicas(value: string): boolean {
  return /^(?:on|true|yes|1|remote_apply)$/i.test(value);
}

/** Facts that change only when the server reloads its configuration files. */
export interface LoadedSettings {
  /** The time of the last reload, from `pg_conf_load_time()`. */
  at: string;
  /** The comma-separated names of the settings that need a restart to take effect. */
  pending: string;
  /** Whether the configuration files turn on `default_transaction_read_only`. */
  isReadOnlyByDefault?: boolean;
  settings: Readonly<Record<string, string>>;
}

export interface ProbeFacts {
  dataDirectory: string;
  member: string;
  streamTag?: string | undefined;
  isInRecovery: boolean;
  standbyNames: string;
  conninfo: string;
  slot: string;
  loaded: LoadedSettings;
  commitDefaults: CommitDefault[];
  staleDefaults: readonly StaleDefault[];
  subscriptions: readonly Subscription[];
  contested: readonly ContestedName[];
  /** The wait event of the startup process on a standby that is not streaming. */
  replayWait: string | null;
  /** The sessions that keep a synchronous replica from streaming. Only the periodic survey queries them. */
  blockingReaders?: readonly number[];
}

const WATCHED_SETTINGS = [
  "data_directory",
  "fsync",
  "restart_after_crash",
  "synchronous_commit",
  ...RECOVERY_TARGET_SETTINGS,
];

/**
 * Reads the `LoadedSettings`. `pending` leaves out settings from the command line, which override the files at the next
 * start too. `is_masked` means that a role or database default for `synchronous_commit` hides the server's value from
 * this session.
 */
export const LOADED_SQL = `
  SELECT string_agg(name, ', ' ORDER BY name) FILTER (WHERE pending_restart AND source <> 'command line') AS pending,
    json_object_agg(name, setting) FILTER (WHERE name IN ('${WATCHED_SETTINGS.join("', '")}')) AS settings,
    bool_or(name = 'default_transaction_read_only' AND setting = 'on' AND source = 'configuration file') AS is_read_only,
    bool_or(name = 'synchronous_commit' AND source IN ('global', 'database', 'user', 'database user')) AS is_masked
  FROM pg_settings`;

export function parseLoadedSettings(row: Row | undefined, at: string, dataDirectory: string): LoadedSettings {
  const settings = { ...(row?.["settings"] as Record<string, string> | null) };
  if (row?.["is_masked"] === true)
    settings["synchronous_commit"] = operatorSetting({ dataDirectory }, "synchronous_commit") ?? "on";
  const isReadOnlyByDefault = row?.["is_read_only"] === true;
  return { at, pending: textOrNull(row?.["pending"]) ?? "", isReadOnlyByDefault, settings };
}

/** Returns the name and value of the recovery target that the server runs with, if any. */
export function findRecoveryTarget({ settings }: Pick<LoadedSettings, "settings">): [string, string] | undefined {
  return Object.entries(settings).find(([name, value]) => RECOVERY_TARGET_SETTINGS.includes(name) && value !== "");
}

/**
 * Removes the connection options that only matter for writing. The probe writes nothing, and must see the server's own
 * defaults.
 */
export function withServerDefaults(options: string): string {
  return options.replaceAll(/ ?-c (?:synchronous_commit=\S+|default_transaction_read_only=off)/g, "");
}

/** The sessions of one role in one database that may still use a default that has since been reset. */
export interface StaleDefault extends CommitDefault {
  /** The SQL condition that selects these sessions in `pg_stat_activity`. */
  filter: string;
}
