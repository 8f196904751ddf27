/** Values that no list of the server's gives. */
import type { EngineName } from "#shared/domain/position.ts";

type Values = Readonly<Record<string, readonly string[]>>;

const MARIADB_AND_MYSQL: Values = {
  character_set_server: ["latin2", "utf16", "binary", "sjis"],
  character_set_filesystem: ["utf8mb4"],
  default_storage_engine: ["MyISAM", "MEMORY"],
  default_tmp_storage_engine: ["MyISAM"],
  init_connect: [
    "SET NAMES latin1, autocommit = 0",
    "SET character_set_results = utf16",
    "SET SESSION TRANSACTION READ ONLY",
  ],
  init_slave: ["SET NAMES latin1"],
  innodb_fast_shutdown: ["0", "2"],
  innodb_force_recovery: ["1"],
  lc_messages: ["de_DE", "ja_JP"],
  lc_time_names: ["de_DE"],
  log_output: ["TABLE", "NONE"],
  session_track_system_variables: ["", "*"],
  slave_type_conversions: ["ALL_LOSSY"],
  time_zone: ["+05:45"],
};

/** For texts and sets of flags, and for numbers whose unusual values are not their extremes. They replace the server's. */
export const GIVEN: Readonly<Record<EngineName, Values>> = {
  postgres: {
    client_encoding: ["LATIN1", "SJIS"],
    cluster_name: ["it's a name"],
    datestyle: ["SQL, DMY", "German", "Postgres, YMD"],
    default_tablespace: ["pg_default"],
    log_connections: ["on"],
    log_destination: ["csvlog"],
    log_line_prefix: [""],
    log_timezone: ["Asia/Kathmandu"],
    max_connections: ["1", "20"],
    post_auth_delay: ["1"],
    pre_auth_delay: ["1"],
    recovery_min_apply_delay: ["1000"],
    recovery_target_timeline: ["current"],
    restrict_nonsystem_relation_kind: ["view, foreign-table"],
    search_path: ["", "nowhere"],
    temp_tablespaces: ["pg_default"],
    timezone: ["Asia/Kathmandu"],
    timezone_abbreviations: ["India"],
    wal_consistency_checking: ["all"],
    wal_retrieve_retry_interval: ["1", "600000"],
  },
  mariadb: {
    ...MARIADB_AND_MYSQL,
    enforce_storage_engine: ["InnoDB"],
    max_statement_time: ["0.001", "1"],
    old_mode: ["", "NO_DUP_KEY_WARNINGS_WITH_IGNORE,NO_PROGRESS_INFO,ZERO_DATE_TIME_CAST,IGNORE_INDEX_ONLY_FOR_JOIN"],
    // In KiB a second: at 1 the replicas would fall behind the writer.
    read_binlog_speed_limit: ["100"],
    slave_max_statement_time: ["1"],
    sql_mode: [
      "",
      "ANSI,NO_BACKSLASH_ESCAPES,ONLY_FULL_GROUP_BY",
      "ORACLE",
      "EMPTY_STRING_IS_NULL,PAD_CHAR_TO_FULL_LENGTH",
      "MSSQL",
    ],
  },
  mysql: {
    ...MARIADB_AND_MYSQL,
    binlog_row_value_options: ["PARTIAL_JSON"],
    block_encryption_mode: ["aes-256-cbc"],
    // In MiB a second: at 1 a copy would outlast the trial.
    clone_max_data_bandwidth: ["50"],
    clone_max_network_bandwidth: ["50"],
    disabled_storage_engines: ["MyISAM"],
    // Choices that a running server cannot be led through.
    enforce_gtid_consistency: ["OFF", "WARN"],
    event_scheduler: ["OFF", "DISABLED"],
    gtid_mode: ["OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE"],
    innodb_doublewrite: ["OFF", "DETECT_ONLY", "DETECT_AND_RECOVER"],
    replica_parallel_type: ["DATABASE"],
    slave_parallel_type: ["DATABASE"],
    ssl_fips_mode: ["ON", "STRICT"],
    innodb_flush_method: ["fsync", "O_DSYNC", "littlesync", "nosync", "O_DIRECT_NO_FSYNC"],
    protocol_compression_algorithms: ["uncompressed", "zstd"],
    sql_mode: ["", "ANSI,NO_BACKSLASH_ESCAPES", "PAD_CHAR_TO_FULL_LENGTH,HIGH_NOT_PRECEDENCE"],
    thread_handling: ["no-threads"],
    transaction_isolation: ["READ-UNCOMMITTED", "READ-COMMITTED", "SERIALIZABLE"],
  },
};

/** Values that have broken the agent. Every sample has them. */
export const ALWAYS: Readonly<Record<EngineName, readonly string[]>> = {
  postgres: ["full_page_writes=off", "temp_file_limit=1", "work_mem=64"],
  mariadb: ["autocommit=OFF", "old_passwords=ON", "require_secure_transport=ON", "sql_select_limit=0"],
  mysql: ["autocommit=OFF", "replica_max_allowed_packet=1024", "sql_select_limit=0"],
};

const OTHER_OF_BOTH = {
  character_set_server: "latin2",
  collation_server: "latin2_bin",
  default_storage_engine: "MyISAM",
  ft_boolean_syntax: "+ -><()~*:$$&|",
  init_connect: "DO 1",
  optimizer_switch: "index_merge=off",
  optimizer_trace: "enabled=on",
  tls_version: "TLSv1.3",
};

/** For the sweep on one member: values of texts, and of settings whose next value no server would start with. */
export const OTHER: Readonly<Record<EngineName, Readonly<Record<string, string>>>> = {
  postgres: {
    backtrace_functions: "none",
    createrole_self_grant: "set",
    default_text_search_config: "pg_catalog.german",
    jit_provider: "none",
    lc_messages: "POSIX",
    lc_monetary: "POSIX",
    lc_numeric: "POSIX",
    lc_time: "POSIX",
    local_preload_libraries: " ",
    min_dynamic_shared_memory: "1",
    session_preload_libraries: "auto_explain",
    shared_preload_libraries: "pg_stat_statements",
    ssl_max_protocol_version: "TLSv1.3",
    ssl_ciphers: "HIGH",
    ssl_ecdh_curve: "secp384r1",
    ssl_groups: "secp384r1",
    ssl_tls13_ciphers: "TLS_AES_256_GCM_SHA384",
    unix_socket_permissions: "0770",
    wal_level: "logical",
  },
  mariadb: {
    ...OTHER_OF_BOTH,
    default_regex_flags: "DOTALL",
    log_slow_verbosity: "query_plan",
    myisam_recover_options: "FORCE",
    proxy_protocol_networks: "192.0.2.0/24",
  },
  mysql: {
    ...OTHER_OF_BOTH,
    authentication_policy: "caching_sha2_password,,",
    mandatory_roles: "nobody",
    ssl_cipher: "ECDHE-RSA-AES128-GCM-SHA256",
  },
};

/** Another value needs other data files, a key, a certificate or another build. Each would cost the sweep on one member a bisection. */
export const NO_START: Readonly<Record<EngineName, readonly string[]>> = {
  postgres: ["bonjour", "db_user_namespace", "log_statement_stats", "ssl"],
  mariadb:
    `aria_block_size aria_encrypt_tables encrypt_binlog encrypt_tmp_disk_tables encrypt_tmp_files ignore_builtin_innodb
    innodb_encrypt_log innodb_encrypt_tables innodb_encrypt_temporary_tables innodb_force_recovery innodb_page_size innodb_read_only
    innodb_undo_tablespaces log_bin require_secure_transport thread_handling`.split(/\s+/),
  mysql:
    `binlog_encryption binlog_rotate_encryption_master_key_at_startup default_table_encryption innodb_force_recovery innodb_page_size
    innodb_read_only innodb_redo_log_encrypt innodb_undo_log_encrypt log_bin lower_case_table_names
    persist_sensitive_variables_in_plaintext replica_parallel_type slave_parallel_type ssl_fips_mode thread_handling`.split(
      /\s+/,
    ),
};
