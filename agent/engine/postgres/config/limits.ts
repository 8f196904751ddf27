/** Rejects values that work on a scratch cluster but would harm this server, which has sessions, slots and replicas. */
import { changedNames, type ConfigTask } from "../../config/configurer.ts";
import { assertFitsMemory } from "../../config/scratch.ts";
import { Refusal } from "../../refusal.ts";
import { LAST_WAL_WARNING, cutsLastWal } from "../server/sender-shutdown.ts";
import type { Row, ServerConnection } from "../connection/connection.ts";
import { readRequiredSettings } from "../files/control-file.ts";
import type { ConfigTrial } from "./trial.ts";
import { parseAmount, CONFIG_QUERY_TIMEOUT_MS, type SettingsSnapshot } from "./values.ts";

const MEMORY = /^(?:shared_buffers|temp_buffers|wal_buffers|min_dynamic_shared_memory|\w*work_mem)$/;
/**
 * The minimum for each timeout in milliseconds. The value 0, which turns a timeout off, is allowed too. A smaller value
 * is nearly always a number of seconds without its unit.
 */
const MIN_TIMEOUTS = new Map([
  ...["statement", "transaction", "idle_session", "idle_in_transaction_session"].map(
    (kind) => [`${kind}_timeout`, 1_000] as const,
  ),
  ["lock_timeout", 100],
  ["tcp_user_timeout", 1_000],
]);
/** The connections reserved for the agent's sessions, with some to spare. */
const SPARE_CONNECTIONS = 10;

// Reads what the server currently uses. `logical` lists the slots that need `wal_level = logical`. From version 19 on,
// which has `effective_wal_level`, a primary's logical slots and their synchronized copies do not.
const USAGE_SQL = `SELECT (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend')::int AS sessions,
  (SELECT count(*) FROM pg_replication_slots)::int AS slots,
  (SELECT string_agg(slot_name, ', ') FROM pg_replication_slots s WHERE slot_type = 'logical'
    AND (current_setting('effective_wal_level', true) IS NULL OR pg_is_in_recovery() AND to_jsonb(s) ->> 'synced' <> 'true')) AS logical,
  (SELECT min(version) FROM pg_stat_ssl WHERE ssl) AS tls,
  current_setting('archive_mode') <> 'off' AS is_archiving,
  EXISTS (SELECT FROM pg_settings WHERE name IN ('archive_command', 'archive_library') AND reset_val <> '') AS has_archiver,
  (SELECT json_agg(spcname) FROM pg_tablespace) AS tablespaces`;

type SettingCheck = (
  value: string,
  usage: Row,
  readValue: (name: string) => Promise<number>,
) => Promise<string | false> | string | false;

const checkConnectionLimit: SettingCheck = async (_, { sessions }, readValue) => {
  const reserved = (await readValue("superuser_reserved_connections")) + (await readValue("reserved_connections"));
  const available = (await readValue("max_connections")) - reserved;
  return (
    available < Number(sessions) + SPARE_CONNECTIONS &&
    `it leaves ${available} connections, and the server has ${Number(sessions)} sessions`
  );
};

const checkTablespacesExist: SettingCheck = (value, { tablespaces }) => {
  const names = value.split(",").map((name) => name.trim().replace(/^"(.*)"$/, "$1"));
  const known = new Set((tablespaces as string[]).map((name) => name.toLowerCase()));
  const missing = names.find((name) => name !== "" && !known.has(name.toLowerCase()));
  return missing !== undefined && `there is no tablespace ${missing}`;
};

/** Each check describes the harm that a value would do, or returns false. */
const SETTING_CHECKS = new Map(
  Object.entries<SettingCheck>({
    max_connections: checkConnectionLimit,
    superuser_reserved_connections: checkConnectionLimit,
    reserved_connections: checkConnectionLimit,
    max_replication_slots: (value, { slots }) =>
      Number(value) < Number(slots) && `the server has ${Number(slots)} slots, and would not start`,
    wal_level: (value, { logical }) =>
      value !== "logical" &&
      typeof logical === "string" &&
      `the server has the logical slots ${logical}, which need the level logical`,
    wal_sender_shutdown_timeout: (value) => cutsLastWal(value) && `${LAST_WAL_WARNING}. Give -1, or 10s or more`,
    default_transaction_isolation: (value) =>
      value === "serializable" && "a replica then refuses every query. Set it for the roles that write, by ALTER ROLE",
    ssl: (value, { tls }) => value === "off" && tls !== null && "clients or replicas are connected with TLS",
    ssl_min_protocol_version: (value, { tls }) =>
      typeof tls === "string" && tls < value && `clients are connected with ${tls}`,
    archive_mode: (value, { is_archiving, has_archiver }) =>
      value === "off"
        ? is_archiving === true && has_archiver === true && "the server archives its WAL, and its backups need that"
        : has_archiver !== true && "the server has no archive_command, and would keep its WAL until the disk is full",
    default_tablespace: checkTablespacesExist,
    temp_tablespaces: checkTablespacesExist,
  }),
);

/**
 * Checks the new value of each changed setting. Throws the Refusal `harmful-value`, or `limit-not-lowered` if a limit
 * such as `max_connections` would fall below what a standby needs.
 */
export async function assertWithinLimits(
  task: ConfigTask,
  server: { dataDirectory: string; shown: SettingsSnapshot["shown"]; connection: ServerConnection },
  trial: ConfigTrial,
): Promise<void> {
  const [usage = {}] = await server.connection.queryWithin(USAGE_SQL, CONFIG_QUERY_TIMEOUT_MS);
  usage["has_archiver"] ||= ["archive_command", "archive_library"].some((name) => !!task.content.settings[name]);
  const required = new Map(Object.entries(readRequiredSettings(server.dataDirectory) ?? {}));
  for (const name of changedNames(task)) {
    if (!MEMORY.test(name) && ![MIN_TIMEOUTS, SETTING_CHECKS, required].some((table) => table.has(name))) continue;
    const value = await trial.readValue(name);
    if (value === null) continue;
    const amount = parseAmount(value, server.shown.get(name)?.unit ?? null);
    if (MEMORY.test(name)) assertFitsMemory(name, amount);
    if (amount < (required.get(name) ?? Number.NEGATIVE_INFINITY))
      throw new Refusal(
        "limit-not-lowered",
        `${name} cannot fall from ${required.get(name)} to ${value}: every server starts as a standby, which needs as much as the primary before it had. To lower it, start the primary once in single-user mode: see "Lower a limit" in the manual`,
      );
    const isShort = name in task.content.settings && amount > 0 && amount < (MIN_TIMEOUTS.get(name) ?? 0);
    const harm = isShort
      ? `${amount} ms would interrupt normal work. Give a unit, such as ${amount}s, or set it for one role by ALTER ROLE`
      : await SETTING_CHECKS.get(name)?.(value, usage, async (other) => Number(await trial.readValue(other)));
    if (harm) throw new Refusal("harmful-value", `${name} = ${task.content.settings[name] ?? value}: ${harm}`);
  }
}
