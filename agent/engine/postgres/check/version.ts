/**
 * Checks that this PostgreSQL version has the settings, functions and file formats that the agent relies on.
 * Spec: FOUND-7
 */
import { join } from "node:path";
import { lsnDistance } from "#shared/domain/position.ts";
import { runForOutput } from "../../../os/programs.ts";
import type { Requirement, CheckFinding } from "../../requirements.ts";
import { missingFeatures, untestedVersion, unusableVersion } from "../../versions.ts";
import { readControlFile } from "../files/control-file.ts";
import type { PostgresOptions } from "../options.ts";
import { readMajorVersion, UNREADABLE_CONTROL_FILE_REASON } from "../server/version.ts";
import { WalEndScanner } from "../wal/end-scanner.ts";

const PROGRAM_TIMEOUT_MS = 2_000;

/** The settings that the agent changes, or reads in every probe. */
const REQUIRED_SETTINGS =
  `archive_mode hba_file hot_standby max_connections max_locks_per_transaction max_prepared_transactions
  max_wal_senders max_worker_processes primary_conninfo primary_slot_name recovery_target_timeline restore_command ssl ssl_cert_file
  superuser_reserved_connections synchronous_commit synchronous_standby_names unix_socket_directories wal_level wal_log_hints
  wal_retrieve_retry_interval`.split(/\s+/);

const REQUIRED_FUNCTIONS =
  `pg_conf_load_time pg_control_checkpoint pg_control_recovery pg_control_system pg_create_physical_replication_slot
  pg_current_wal_flush_lsn pg_current_wal_insert_lsn pg_current_wal_lsn pg_current_xact_id pg_drop_replication_slot pg_is_in_recovery
  pg_is_wal_replay_paused pg_last_wal_receive_lsn pg_last_wal_replay_lsn pg_last_xact_replay_timestamp pg_logical_emit_message
  pg_promote pg_reload_conf pg_replication_slot_advance pg_switch_wal pg_terminate_backend pg_wal_lsn_diff pg_wal_replay_resume
  pg_walfile_name`.split(/\s+/);

/** Returns the missing functions as a JSON array, or null if none is missing. */
export const MISSING_FUNCTIONS_SQL = `SELECT json_agg(name) FROM unnest('{${REQUIRED_FUNCTIONS.join()}}'::name[]) AS name
  WHERE NOT EXISTS (SELECT FROM pg_proc WHERE proname = name)`;

export const SERVER_FUNCTIONS: Requirement<{ major: number; missingFunctions: string[] }> = {
  code: "server-functions",
  line: "server functions",
  must: "the server has the functions that the agent calls",
  evaluate({ major, missingFunctions }) {
    const missing = missingFunctions.map((name) => `the function ${name}`);
    return missing.length === 0 ? [] : missingFeatures("postgres", `PostgreSQL ${major}`, missing);
  },
};

/**
 * Checks a version that the agent was not tested with. It runs `postgres --describe-config` and reads the data
 * directory, so the server need not be running. `found` names the version in messages.
 */
export async function checkUntestedVersion(
  { binDirectory, dataDirectory }: Pick<PostgresOptions, "binDirectory" | "dataDirectory">,
  found: string,
): Promise<CheckFinding> {
  const command = { file: join(binDirectory, "postgres"), args: ["--describe-config"] };
  const described = await runForOutput(command, { timeoutMs: PROGRAM_TIMEOUT_MS, cwd: "/" });
  const known = new Set(described.split("\n").map((line) => line.split("\t")[0]));
  const missing = REQUIRED_SETTINGS.filter((name) => !known.has(name)).map((name) => `the setting ${name}`);
  if (missing.length > 0) return missingFeatures("postgres", found, missing);
  const unreadable = readMajorVersion(dataDirectory) === null ? null : whyUnreadable(dataDirectory);
  return unreadable === null
    ? untestedVersion("postgres", found)
    : unusableVersion("postgres", `${found}: ${unreadable}`);
}

/**
 * Returns why the agent cannot read the control file or the WAL, or null if it can. WAL in an unknown format would seem
 * to end early, and a failover would then lose the last commits of a dead primary.
 */
function whyUnreadable(dataDirectory: string): string | null {
  const file = readControlFile(dataDirectory);
  if (file === null) return UNREADABLE_CONTROL_FILE_REASON;
  const end = file.isBackup ? null : new WalEndScanner(dataDirectory).findEnd(file.checkpoint);
  const isShort = end !== null && lsnDistance(end.lsn, file.checkpoint.lsn) <= 0n;
  return isShort ? "the agent cannot read the record of the newest checkpoint in its WAL" : null;
}
