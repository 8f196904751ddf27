/** The settings that the sweep leaves out, and why. One that has values in `values.ts` is swept all the same. */
import type { EngineName } from "#shared/domain/position.ts";

type Row = { reason: string } & Partial<Record<EngineName, RegExp>>;

/** Names, separated by white space. `*` stands for any text. */
function named(names: string): RegExp {
  return new RegExp(`^(?:${names.trim().replaceAll("*", ".*").replaceAll(/\s+/g, "|")})$`);
}

function both(names: string): Pick<Row, "mariadb" | "mysql"> {
  return { mariadb: named(names), mysql: named(names) };
}

export const LEFT_OUT: readonly Row[] = [
  {
    reason: "a path, which has no list of values",
    postgres: named(`config_file data_directory hba_file ident_file external_pid_file log_directory log_filename
      dynamic_library_path extension_control_path extension_destdir stats_temp_directory promote_trigger_file`),
    ...both(`basedir datadir *tmpdir *_home_dir *_sets_dir *_messages_dir *_dir_path plugin_dir innodb_*_dir
      *dirs *_directory *_directories *_log_file *_file_path *_filename *_key_path log_error pid_file init_file
      relay_log relay_log_index relay_log_info_file log_bin_index log_slow_query_file ft_stopword_file secure_file_priv`),
  },
  {
    reason: "an address or a member's identity, which the harness gives each member",
    postgres: named("port listen_addresses unix_socket_directories unix_socket_group"),
    ...both(
      "port socket bind_address admin_address admin_port extra_port report_* server_id version proxy_protocol_networks",
    ),
  },
  {
    reason: "it needs certificates, keys or accounts that the harness has not",
    postgres: named(
      "ssl_*_file ssl_crl_dir ssl_ciphers ssl_tls13_ciphers ssl_groups ssl_ecdh_curve ssl_passphrase_command krb_server_keyfile",
    ),
    ...both(`*ssl_ca *ssl_capath *ssl_cert *ssl_cipher *ssl_crl *ssl_crlpath *ssl_key *tls_version *tls_ciphersuites
      authentication_policy mandatory_roles persist_only_admin_x509_subject`),
  },
  {
    reason: "a command, a library or an object of the operator's",
    postgres: named(`*_command *_library *_libraries jit_provider default_table_access_method default_text_search_config
      backtrace_functions`),
    ...both("innodb_ft_*_table log_error_services"),
  },
  {
    reason: "replication itself: the agent sets it, or it has its own check and tests",
    postgres: named(`primary_conninfo primary_slot_name synchronous_standby_names synchronized_standby_slots
      recovery_target recovery_target_lsn recovery_target_name recovery_target_time recovery_target_xid`),
    ...both(`replicate_do_* replicate_ignore_* replicate_wild_* replicate_rewrite_db gtid_binlog_state gtid_slave_pos
      gtid_purged gtid_pos_auto_engines clone_valid_donor_list *_skip_errors slave_transaction_retry_errors`),
  },
  {
    reason: "it follows from another setting that is swept, or the client chooses it when it connects",
    postgres: named("application_name transaction_isolation transaction_read_only transaction_deferrable"),
    ...both(`character_set_client character_set_connection character_set_database character_set_results collation_*
      default_collation_for_utf8mb4 storage_engine sql_log_bin rbr_exec_mode init_replica replica_type_conversions`),
  },
  {
    reason: "it needs a locale that need not be installed",
    postgres: named("lc_*"),
  },
  {
    reason: "a text or a set of flags for logs, query plans or features that the agent does not use",
    postgres: named("bonjour_name event_source syslog_ident createrole_self_grant debug_io_direct"),
    ...both(`*date_format *time_format ft_boolean_syntax innodb_monitor_* optimizer_switch optimizer_trace
      optimizer_trace_features optimizer_adjust_secondary_key_costs default_regex_flags *_disabled_statements
      log_slow_filter log_slow_verbosity note_verbosity log_error_suppression_list *_recover_options system_versioning_asof`),
  },
  {
    reason: "it is for Galera or Group Replication, which replace Interrex",
    ...both("wsrep_* group_replication_*"),
  },
];
