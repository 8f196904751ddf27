/**
 * The values that MariaDB's and MySQL's variables must have. This table is the source of the start arguments, of what
 * setup writes and requires, of what the agent watches continuously, and of the lines of `rex agent --check` and
 * `validate`.
 *
 * Some numeric limits, such as that of `sql_select_limit`, come from tests that tried extreme values of the settings.
 * They are estimates between a value that failed and the default.
 */
import type { Guarantee } from "#shared/domain/messages.ts";
import { isBelow, type SettingLimit } from "../requirements.ts";
import { hasValue } from "./connection/connection.ts";

export interface Setting extends Pick<SettingLimit, "wanted" | "harm"> {
  /** Whether a value is unacceptable. By default, every value except `wanted` is. */
  isBroken?: SettingLimit["isBroken"];
  /** Replaces the default remedy, where the usual way to change a variable does not work. */
  remedy?: string;
  /**
   * The guarantees that depend on the setting. If there are any, the agent checks the setting continuously. It reports
   * a wrong value but does not correct it, because an operator may have changed it on purpose.
   */
  guarantees?: Guarantee[];
  /**
   * What setup does about a wrong value: set it on the running server (`live`), restart the server with it (`restart`),
   * or refuse the server (`stops`).
   */
  setup?: "live" | "restart" | "stops";
  /** Whether the agent passes the setting as an argument at each start. */
  isGiven?: true;
}

type SettingRules = Readonly<Record<string, Setting>>;

/** The highest `max_connect_errors` that MariaDB accepts. */
export const MAX_CONNECT_ERRORS = 4_294_967_295;
const MB = 1_048_576;
const NO_SESSION = "agents and replicas do not all get a session";
const NO_ROLE = "the server can neither replicate nor become the primary";
const UNSYNCED = "after a crash of the host, tables and binary log can differ, or lack acknowledged commits";

const LIVE = { setup: "live", isGiven: true } as const;
const DURABLE: Guarantee[] = ["G2", "G5"];

const LOGS_UPDATES: Setting = {
  wanted: "1",
  harm: "it does not log what it replicates",
  setup: "restart",
  isGiven: true,
};
const EXEC_MODE: Setting = { wanted: "STRICT", harm: "a replica hides that its rows differ", guarantees: ["G5"] };

function restartOnlySetting(name: string, wanted: string, harm: string, guarantees: Guarantee[]): SettingRules {
  const remedy = `Remove ${name} from the server's option files, and restart it.`;
  return { [name]: { wanted, harm, guarantees, remedy } };
}

/**
 * A replica must accept large packets, because the server writes events of its own, regardless of what clients may
 * send.
 */
const PACKETS: Setting = {
  wanted: "1G",
  isBroken: (value, all) => Number(value) < Math.max(MB, Number(all["max_allowed_packet"])),
  harm: "a replica cannot receive every event of the binary log",
};

/** `sql_select_limit` has its own remedy, because no option file can set it. */
function selectLimit(minimum: number): Setting {
  return {
    wanted: "DEFAULT",
    isBroken: (value) => Number(value) < minimum,
    harm: "replicas or backups get no whole answer to their first queries",
    remedy: "SET GLOBAL sql_select_limit = DEFAULT; and remove it from init_file, or from what else sets it",
  };
}

/** A limit that must be at least `minimum`, unless it is 0, which disables it. */
function atLeast(minimum: number, wanted: string, harm: string): Setting {
  return { wanted, isBroken: isBelow(minimum), harm };
}

const COMMON: SettingRules = {
  log_bin: {
    wanted: "binlog",
    isBroken: (value) => value === "OFF",
    harm: "the server can neither become the primary nor report its position",
    setup: "restart",
  },
  binlog_format: { wanted: "ROW", harm: "members can come to differ", guarantees: ["G5"], ...LIVE },
  sync_binlog: { wanted: "1", harm: UNSYNCED, guarantees: DURABLE, ...LIVE },
  innodb_flush_log_at_trx_commit: { wanted: "1", harm: UNSYNCED, guarantees: DURABLE, ...LIVE },
  skip_networking: { wanted: "OFF", harm: "no replica and no connector reaches the server" },
  innodb_read_only: { wanted: "OFF", harm: NO_ROLE },
  thread_handling: {
    wanted: "one-thread-per-connection",
    isBroken: (value) => value === "no-threads",
    harm: "the server serves one session at a time",
  },
  // Even a single replica needs three connections: one for its stream, one with which its agent watches the primary,
  // and one for queries.
  max_connections: atLeast(3, "151", NO_SESSION),
  max_user_connections: atLeast(3, "0", NO_SESSION),
  init_connect: {
    wanted: '""',
    isBroken: (value) => /character_set_results\W+(?:ucs2|utf16|utf32)/i.test(value),
    harm: "a replica cannot read the answers of its primary",
  },
  slave_max_allowed_packet: PACKETS,
  require_secure_transport: { wanted: "OFF", harm: "replicas are refused unless server.password_file gives them TLS" },
};

const UNLIMITED = "18446744073709551615";

/**
 * Some of these limits matter because `mariadb-backup` reads all variables and the status with the server's session
 * defaults.
 */
const MARIADB: SettingRules = {
  ...COMMON,
  log_slave_updates: LOGS_UPDATES,
  gtid_strict_mode: { wanted: "1", harm: "a replica applies transactions out of order", guarantees: ["G5"], ...LIVE },
  slave_exec_mode: EXEC_MODE,
  ...restartOnlySetting("slave_skip_errors", "OFF", "a replica leaves transactions out", ["G5"]),
  relay_log_recovery: {
    wanted: "0",
    harm: "a start discards what a replica has received and not applied",
    isGiven: true,
  },
  encrypt_binlog: { wanted: "0", harm: "the agent cannot read the binary log and the relay log", setup: "stops" },
  sql_select_limit: selectLimit(1_000),
  max_join_size: atLeast(1_000, UNLIMITED, "the server refuses the queries with which a replica begins to stream"),
  max_statement_time: atLeast(1, "0", "the server cancels statements of replicas and backups"),
  tx_read_only: {
    wanted: "OFF",
    harm: "a replica's SQL thread cannot apply anything",
    remedy:
      "SET GLOBAL tx_read_only = OFF; and remove it from init_file, or transaction_read_only from the option file",
  },
  tmp_disk_table_size: atLeast(MB, UNLIMITED, "mariadb-backup cannot read the server's variables"),
  max_session_mem_used: atLeast(16 * MB, "9223372036854775807", "the server cancels statements of mariadb-backup"),
};

const MYSQL: SettingRules = {
  ...COMMON,
  log_replica_updates: LOGS_UPDATES,
  ...restartOnlySetting("persisted_globals_load", "1", "a start by hand is not read-only", ["G6"]),
  binlog_error_action: { wanted: "ABORT_SERVER", harm: "it may serve without a log", guarantees: DURABLE, ...LIVE },
  gtid_mode: {
    wanted: "ON",
    harm: "the members' positions cannot be compared",
    remedy: "Raise gtid_mode there one step at a time, up to `SET GLOBAL gtid_mode = ON`.",
    guarantees: DURABLE,
    isGiven: true,
  },
  replica_preserve_commit_order: {
    wanted: "1",
    harm: "the number of a server's transactions does not say how far its log reaches",
    remedy:
      "Run `STOP REPLICA SQL_THREAD; SET GLOBAL replica_preserve_commit_order = 1; START REPLICA SQL_THREAD` there.",
    guarantees: DURABLE,
    isGiven: true,
  },
  replica_exec_mode: EXEC_MODE,
  ...restartOnlySetting("replica_skip_errors", "OFF", "a replica leaves transactions out", ["G5"]),
  offline_mode: { wanted: "OFF", harm: "the server lets in neither clients nor replicas" },
  sql_select_limit: selectLimit(1),
  replica_max_allowed_packet: PACKETS,
  transaction_read_only: { wanted: "OFF", harm: "a replica can neither store its position nor apply anything" },
  max_allowed_packet: atLeast(2 * MB, "64M", "CLONE refuses to copy the server"),
  relay_log_space_limit: atLeast(MB, "0", "a replica receives too slowly for a switch"),
  innodb_force_recovery: { wanted: "0", harm: NO_ROLE },
  replica_parallel_type: {
    wanted: "LOGICAL_CLOCK",
    isBroken: (value, all) => value === "DATABASE" && all["replica_parallel_workers"] !== "0",
    harm: "replication does not start while it preserves the order of commits",
  },
  replica_compressed_protocol: {
    wanted: "OFF",
    isBroken: (value, all) => value === "ON" && !all["protocol_compression_algorithms"]?.includes("zlib"),
    harm: "a replica needs zlib, which such a primary does not offer",
  },
  protocol_compression_algorithms: {
    wanted: "zlib,zstd,uncompressed",
    isBroken: (value) => !/uncompressed/i.test(value),
    harm: "the server refuses agents and replicas, whose sessions are not compressed",
  },
};

/** Only setup requires this, and checks it last. */
const CONNECT_ERRORS: Setting = {
  wanted: String(MAX_CONNECT_ERRORS),
  isBroken: (value, all) => all["skip_name_resolve"] !== "ON" && Number(value) < MAX_CONNECT_ERRORS,
  harm: "the server refuses a connector's whole host, whose abandoned attempts count as errors",
  setup: "live",
};

export type BinlogEngine = "mariadb" | "mysql";
type NamedSetting = Required<Pick<SettingLimit, "name" | "isBroken">> & Setting;

export function listRequiredSettings(engine: BinlogEngine): NamedSetting[] {
  return Object.entries({ ...(engine === "mysql" ? MYSQL : MARIADB), max_connect_errors: CONNECT_ERRORS }).map(
    ([name, row]) => Object.assign({ name, isBroken: (value: string) => !hasValue(value, row.wanted) }, row),
  );
}

/** Returns the settings that the agent passes at each start, by option name. */
export function startupOptions(engine: BinlogEngine): Record<string, string> {
  const given = listRequiredSettings(engine).filter(({ isGiven }) => isGiven);
  return Object.fromEntries(given.map(({ name, wanted }) => [name.replaceAll("_", "-"), wanted]));
}

/** The variables that must be on for the binary log to have all that the server writes and applies. */
export function loggingSettings(engine: BinlogEngine): NamedSetting[] {
  return listRequiredSettings(engine).filter(({ setup }) => setup === "restart");
}

/** Returns the column `logs_all`, which says whether all of `loggingSettings` are on. */
export function logsAllSql(engine: BinlogEngine): string {
  const variables = loggingSettings(engine).map(({ name }) => `@@global.${name}`);
  return `${variables.join(" AND ")} AS logs_all`;
}
