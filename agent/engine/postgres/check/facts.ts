/** Queries the running server once for the facts that all checks use. */
import type { OtherMember, ClusterContext } from "../../engine.ts";
import type { CheckFinding } from "../../requirements.ts";
import type { PostgresOptions } from "../options.ts";
import { getErrorCode, type ConnectionTarget, type Row, type ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import { REWIND_FUNCTIONS } from "../rebuild/source.ts";
import type { HbaRule } from "./hba.ts";
import { MISSING_FUNCTIONS_SQL } from "./version.ts";

/** The timeout for a connection or query to another member's server. */
export const MEMBER_TIMEOUT_MS = 2_000;
/** The timeout for all queries together. Starting a backend on a busy host can take seconds. */
const FACTS_TIMEOUT_MS = 8_000;
const SIZE_TIMEOUT_MS = 1_000;

export interface SlotFacts {
  name: string;
  isLogical: boolean;
  isActive: boolean;
  /** How many bytes of WAL the slot retains, or null if it has not reserved any yet. */
  heldBytes: number | null;
  /** The slot's `wal_status`. It is `lost` if WAL that the slot needs was already removed. */
  walStatus: string | null;
  /** Whether this is a failover slot, which the standbys synchronize. Null on versions without failover slots. */
  survivesFailover: boolean | null;
}

export interface CheckedServerFacts {
  major: number;
  missingFunctions: string[];
  /** The value of each setting, in the base units of `pg_settings`. */
  settings: Readonly<Record<string, string>>;
  /** The `file:line` of each setting that comes from a file. */
  sources: Readonly<Record<string, string>>;
  /** Settings that were changed in the files, and take effect at the server's next start. */
  pendingRestart: string[];
  /** Invalid lines of the configuration files, or null if the agent's role may not read `pg_file_settings`. */
  badLines: { location: string; name: string; error: string }[] | null;
  isSuperuser: boolean;
  /** For each role that may replicate, whether it may also call the functions with which pg_rewind reads files. */
  readers: Readonly<Record<string, boolean>>;
  isInRecovery: boolean;
  systemId: string;
  /** The number of unlogged tables in the database that the agent connects to. */
  unloggedTables: number;
  /** The segment that last failed to be archived, or null if one was archived since. */
  unarchived: { segment: string; failures: number; since: string } | null;
  /** The wall-clock time at which the last segment was archived, or null if none was. */
  archivedMs: number | null;
  slots: SlotFacts[];
  /** The address of each replication client that is connected over TCP, by `application_name`. */
  streams: Record<string, string>;
  /** The size of all databases, or null if the query timed out or failed. */
  databaseBytes: number | null;
  /**
   * The rules now in `pg_hba.conf`, which apply from the next reload on. Null if the agent's role may not read them.
   */
  rules: HbaRule[] | null;
}

/** Another member's server that accepted a replication connection from this host. */
export interface ReachedMember
  extends Pick<OtherMember, "name" | "role">, Pick<CheckedServerFacts, "systemId" | "settings"> {
  /** The target for an ordinary connection to a database, as pg_rewind and the slot synchronization worker make. */
  target: ConnectionTarget;
  /** The result of logging in at `target`. Null if rebuilds use a clone, so that no login was tried. */
  databaseLogin: Pick<CheckedServerFacts, "readers"> | { error: unknown } | null;
}

export interface OtherServers {
  others: readonly OtherMember[];
  replicationUser: string;
  /** `reached` lists the servers that responded, and `unreached` says why each of the others did not. */
  responses: Promise<{ reached: ReachedMember[]; unreached: CheckFinding[] }>;
}

/** Everything that the requirements of a running server are evaluated against. */
export type CheckedServer = CheckedServerFacts &
  OtherServers & { options: PostgresOptions; among: ClusterContext | null };

export const CAN_READ_FILES_SQL = REWIND_FUNCTIONS.map(
  (f) => `has_function_privilege(oid, 'pg_catalog.${f}', 'execute')`,
).join(" AND ");
/** Lists the roles that a member could replicate as, and whether each may call the functions that pg_rewind needs. */
export const READERS_SQL = `SELECT json_object_agg(rolname, ${CAN_READ_FILES_SQL}) AS readers FROM pg_roles WHERE rolcanlogin AND (rolreplication OR rolsuper)`;

/**
 * Reads the settings, their sources, and those that wait for a restart. `pg_settings` shows `pending_restart` even for
 * a setting on the command line. Such a setting does not count as pending, because the command line overrides the files
 * at the next start too.
 */
const SETTINGS_SQL = `
  SELECT json_object_agg(name, setting) AS settings,
    json_object_agg(name, sourcefile || ':' || sourceline) FILTER (WHERE sourcefile IS NOT NULL) AS sources,
    coalesce(json_agg(name) FILTER (WHERE pending_restart AND source <> 'command line'), '[]') AS pending
  FROM pg_settings WHERE setting IS NOT NULL`;

const STATE_SQL = `
  SELECT current_setting('server_version_num')::int / 10000 AS major, pg_is_in_recovery() AS in_recovery,
    (${MISSING_FUNCTIONS_SQL}) AS lacking,
    (SELECT system_identifier::text FROM pg_control_system()) AS system_id,
    (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) AS is_superuser, (${READERS_SQL}) AS readers,
    (SELECT count(*)::int FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r') AS unlogged,
    (SELECT coalesce(json_object_agg(application_name, host(client_addr)), '{}')
      FROM pg_stat_replication WHERE client_addr IS NOT NULL) AS streams,
    (SELECT extract(epoch FROM last_archived_time)::float8 * 1000 FROM pg_stat_archiver) AS archived_ms,
    (SELECT json_build_object('segment', last_failed_wal, 'failures', failed_count, 'since', last_failed_time::text)
      FROM pg_stat_archiver WHERE last_failed_time > coalesce(last_archived_time, '-infinity')) AS unarchived`;

const SLOTS_SQL = `
  SELECT to_jsonb(s) AS slot, pg_wal_lsn_diff(
    CASE WHEN pg_is_in_recovery() THEN coalesce(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
      ELSE pg_current_wal_lsn() END, s.restart_lsn)::float8 AS held
  FROM pg_replication_slots s`;

const SIZE_SQL = "SELECT sum(pg_database_size(oid))::float8 AS bytes FROM pg_database WHERE datallowconn";

/**
 * Lists the errors in the configuration files. `pg_file_settings` also shows changes that only need a restart as
 * errors, so these are left out. If such a setting was removed from the files, its name appears only in the error text.
 */
const BAD_LINES_SQL = `
  SELECT sourcefile || ':' || sourceline AS location, coalesce(name, '') AS name, error FROM pg_file_settings f
  WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM pg_settings s WHERE s.name = f.name AND s.pending_restart
    OR f.sourcefile IS NULL AND s.context = 'postmaster' AND strpos(f.error, s.name) > 0)`;

const RULES_SQL = "SELECT to_jsonb(r) AS rule FROM pg_hba_file_rules r";

/** Rejects with the PostgreSQL or socket error if the server does not answer. */
export async function queryServerFacts(connection: ServerConnection): Promise<CheckedServerFacts> {
  const deadline = new Deadline(FACTS_TIMEOUT_MS);
  const query = (sql: string): Promise<Row[]> => connection.queryWithin(sql, deadline.remainingMs);
  const [state = {}] = await query(STATE_SQL);
  const [settings = {}] = await query(SETTINGS_SQL);
  const slots = await query(SLOTS_SQL);
  const rules = await unlessForbidden(query(RULES_SQL).then((rows) => rows.map((row) => parseHbaRow(row))));
  const badLines = await unlessForbidden(query(BAD_LINES_SQL) as Promise<NonNullable<CheckedServerFacts["badLines"]>>);
  // This query comes last because it can be slow, and a timeout closes the connection.
  const [size] = await connection.queryWithin(SIZE_SQL, SIZE_TIMEOUT_MS).catch(() => []);
  return {
    major: Number(state["major"]),
    missingFunctions: (state["lacking"] ?? []) as string[],
    settings: settings["settings"] as Record<string, string>,
    sources: (settings["sources"] ?? {}) as Record<string, string>,
    pendingRestart: settings["pending"] as string[],
    badLines,
    isSuperuser: state["is_superuser"] === true,
    readers: (state["readers"] ?? {}) as Record<string, boolean>,
    isInRecovery: state["in_recovery"] === true,
    systemId: String(state["system_id"]),
    unloggedTables: Number(state["unlogged"]),
    unarchived: state["unarchived"] as CheckedServerFacts["unarchived"],
    archivedMs: typeof state["archived_ms"] === "number" ? state["archived_ms"] : null,
    slots: slots.map(parseSlotRow),
    streams: state["streams"] as Record<string, string>,
    rules,
    databaseBytes: typeof size?.["bytes"] === "number" ? size["bytes"] : null,
  };
}

function parseSlotRow({ slot, held }: Row): SlotFacts {
  const { slot_name, slot_type, active, wal_status, failover } = slot as Record<string, unknown>;
  return {
    name: String(slot_name),
    isLogical: slot_type === "logical",
    isActive: active === true,
    heldBytes: typeof held === "number" ? held : null,
    walStatus: typeof wal_status === "string" ? wal_status : null,
    survivesFailover: typeof failover === "boolean" ? failover : null,
  };
}

function parseHbaRow({ rule }: Row): HbaRule {
  const { file_name, line_number, type, database, user_name, address, netmask, auth_method, options, error } =
    rule as Record<string, string | string[] | number | null>;
  return {
    location: [file_name ?? "pg_hba.conf", line_number].join(":"),
    type: String(type),
    databases: (database ?? []) as string[],
    users: (user_name ?? []) as string[],
    address: address as string | null,
    netmask: netmask as string | null,
    method: String(auth_method),
    options: (options ?? []) as string[],
    error: error as string | null,
  };
}

/**
 * Returns null if the query fails with insufficient_privilege. Another check reports that the role is not a superuser.
 */
async function unlessForbidden<T>(query: Promise<T>): Promise<T | null> {
  try {
    return await query;
  } catch (error) {
    if (getErrorCode(error) === "42501") return null;
    throw error;
  }
}
