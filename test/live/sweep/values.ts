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
