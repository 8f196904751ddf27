/**
 * Classifies a server's settings by whether they may differ between members. A setting that is in no list here must be
 * the same on all members, because a list of the settings that matter would never be complete.
 */
import type { EngineName } from "./position.ts";

/**
 * The kinds of setting. The first three are neither compared between members nor copied to a new one.
 * - `host`: a path, an address, an id, or a value that an operator chooses for one member.
 * - `agent`: the agent sets it according to the member's role.
 * - `state`: a fact about the running server or its build, rather than a setting.
 * - `size`: memory, workers, costs, background work and logging. A different value affects only speed or logs, and
 *   causes a warning.
 * - `shared`: everything else. A different value may change results or logins.
 */
export type SettingKind = "host" | "agent" | "state" | "size" | "shared";

type SettingPatterns = Record<Exclude<SettingKind, "shared"> | "secret", RegExp>;

/** Compiles a whitespace-separated list of names to a regular expression. `*` matches any text. */
function compileNameList(names: string): RegExp {
  return new RegExp(`^(?:${names.trim().replaceAll(".", "\\.").replaceAll("*", ".*").replaceAll(/\s+/g, "|")})$`);
}

const POSTGRES: SettingPatterns = {
  host: compileNameList(`*_file *_dir *_directory *_directories log_filename krb_server_keyfile dynamic_library_path extension_control_path
    extension_destdir port listen_addresses unix_socket_group cluster_name bonjour_name syslog_ident event_source
    archive_command restore_command archive_cleanup_command recovery_end_command ssl_passphrase_command recovery_min_apply_delay`),
  agent:
    compileNameList(`interrex.* primary_conninfo primary_slot_name synchronous_standby_names synchronized_standby_slots recovery_target*
    restart_after_crash hot_standby wal_retrieve_retry_interval wal_receiver_timeout`),
  state:
    compileNameList(`server_version* in_hot_standby shared_memory_size* huge_pages_status num_os_semaphores data_directory_mode ssl_library
    debug_assertions effective_wal_level application_name transaction_isolation transaction_read_only transaction_deferrable`),
  size: compileNameList(`*_buffers *_mem *_size *_cost *_workers* *_concurrency *_flush_after *_combine_limit *_collapse_limit *_memory*
    max_connections *reserved_connections max_worker_processes max_wal_senders max_replication_slots max_active_replication_origins
    max_*locks_per_* max_files_per_process max_stack_depth max_notify_queue_pages max_standby_* hash_mem_multiplier huge_pages io_method
    autovacuum_* vacuum_* bgwriter_* checkpoint_* commit_delay commit_siblings archive_timeout file_*_method gin_pending_list_limit
    wal_compression wal_init_zero wal_recycle wal_skip_threshold wal_sync_method wal_writer_* wal_receiver_* wal_sender_timeout
    hot_standby_feedback data_checksums recovery_prefetch recovery_init_sync_method sync_replication_slots tcp_* enable_* geqo* jit* default_statistics_target
    log_* logging_collector syslog_* debug_pr* trace_* track_activities track_*_timing track_functions update_process_title
    auto_explain.* pg_stat_statements.*`),
  // The settings of extensions (`*.*`) count as secret, because their content is unknown.
  secret: compileNameList("*_command *conninfo* *.*"),
};

/** MariaDB and MySQL. Where MySQL has two names for a variable, both are listed. */
const BINLOG: SettingPatterns = {
  host: compileNameList(`*dir *dirs *_directory *_directories *_path *_file *_filename *_basename log_bin_index log_error relay_log relay_log_index
    secure_file_priv *socket port *_port *_address hostname report_* server_id server_uid server_uuid wsrep_node_* *ssl_ca *ssl_capath
    *ssl_cert *ssl_key *ssl_crl *ssl_crlpath keyring_file_data keyring_encrypted_file_* file_key_management_filekey`),
  agent:
    compileNameList(`read_only super_read_only offline_mode event_scheduler rpl_semi_sync_* sync_relay_log skip_slave_start skip_replica_start
    innodb_fast_shutdown slave_connections_needed_for_purge clone_valid_donor_list gtid_strict_mode gtid_mode enforce_gtid_consistency log_slave_updates log_replica_updates
    binlog_format binlog_error_action sync_binlog innodb_flush_log_at_trx_commit relay_log_recovery *_preserve_commit_order mysqlx*`),
  state:
    compileNameList(`version* innodb_version build_id license have_* gtid_executed gtid_owned gtid_purged gtid_*_pos gtid_binlog_state
    *_skip_counter *_now innodb_buffer_pool_load_abort innodb_monitor_* innodb_ft_aux_table innodb_max_purge_lag_wait`),
  size: compileNameList(`*_size *_size_* *_cache *_cache_* *_threads *_workers *_instances *_capacity* *_concurrency* *open_files* back_log
    max_connections extra_max_connections read_binlog_speed_limit large_pages locked_in_memory thread_* temptable_* tcp_* sync_*_info *expire_logs_* clone_*
    innodb_adaptive_* innodb_buffer_pool_* innodb_change_buffer* innodb_dedicated_server innodb_doublewrite_* innodb_flush_method
    innodb_flush_neighbors innodb_log_* innodb_lru_* innodb_max_dirty_* innodb_numa_* innodb_page_cleaners innodb_purge_* innodb_*spin_*
    innodb_stats_* innodb_*_aio innodb_use_* innodb_print_* innodb_status_* innodb_undo_tablespaces optimizer_* performance_schema* userstat
    general_log log_output log_warnings log_error_* log_timestamps *slow_* log_*queries_not_using_indexes long_query_time`),
  secret: compileNameList(
    "init_connect init_slave init_replica *_password *_pwd *secret* *_token *_auth wsrep_provider_options",
  ),
};

/**
 * These settings match one of the patterns for paths or sizes above, but are neither, and must be the same on all
 * members.
 */
const SHARED =
  compileNameList(`max_join_size large_files_support innodb_page_size innodb_ft_m*_token_size ngram_token_size *core_file
  aria_sync_log_dir block_size segment_size wal_block_size wal_segment_size`);

const LISTS: Record<EngineName, SettingPatterns> = { postgres: POSTGRES, mariadb: BINLOG, mysql: BINLOG };

/** Classifies a setting. `name` may be spelled as in a configuration file. */
export function settingKind(engine: EngineName, name: string): SettingKind {
  const variable = toVariableName(name);
  if (SHARED.test(variable)) return "shared";
  return (["agent", "state", "host", "size"] as const).find((kind) => LISTS[engine][kind].test(variable)) ?? "shared";
}

/**
 * Whether members should have the same value for this setting. It is then compared, and copied to a host that joins.
 */
export function isCommonSetting(engine: EngineName, name: string): boolean {
  const kind = settingKind(engine, name);
  return kind === "shared" || kind === "size";
}

/** Whether the setting's value can contain a password or a key. Such a value is never printed. */
export function canHoldSecret(engine: EngineName, name: string): boolean {
  const variable = toVariableName(name);
  return (
    LISTS[engine].secret.test(variable) &&
    !/^(?:auto_explain|pg_stat_statements|plpgsql)\.|^secure_auth$|_expired_password$/.test(variable)
  );
}

/** Converts an option name, as spelled in a configuration file, to the name of the server variable. */
export function toVariableName(name: string): string {
  return name
    .toLowerCase()
    .replaceAll("-", "_")
    .replace(/^loose_/, "");
}
