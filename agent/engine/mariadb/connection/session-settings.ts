/**
 * Settings for the agent's own sessions, whatever the server's defaults, an account's limits or `init_connect` say.
 * None needs a privilege, because the replication account uses them too.
 */

const UNLIMITED = "18446744073709551615";

const BOTH = {
  // Other modes change what quotes and backslashes mean, or how the server quotes names.
  sql_mode: "'TRADITIONAL'",
  sql_quote_show_create: 1,
  // A transaction that stays open holds back InnoDB's purge, and the server refuses to change replication in one.
  autocommit: 1,
  completion_type: "'NO_CHAIN'",
  // What an answer holds.
  sql_select_limit: UNLIMITED,
  sql_auto_is_null: 0,
  div_precision_increment: 4,
  group_concat_max_len: 1_048_576,
  time_zone: "'+00:00'",
  lc_messages: "'en_US'",
  // Which statements are refused.
  max_join_size: UNLIMITED,
  sql_big_selects: 1,
  sql_safe_updates: 0,
  // Temporary tables on disk would fail when that is full.
  sql_buffer_result: 0,
  tmp_table_size: 16_777_216,
  max_heap_table_size: 16_777_216,
  // The agent has its own deadlines.
  wait_timeout: 28_800,
  net_read_timeout: 30,
  net_write_timeout: 60,
  lock_wait_timeout: 86_400,
};

const MARIADB = {
  tx_isolation: "'REPEATABLE-READ'",
  tx_read_only: 0,
  max_statement_time: 0,
  idle_transaction_timeout: 0,
  idle_readonly_transaction_timeout: 0,
  idle_write_transaction_timeout: 0,
  max_session_mem_used: "9223372036854775807",
  tmp_disk_table_size: UNLIMITED,
};

const MYSQL = {
  transaction_isolation: "'REPEATABLE-READ'",
  transaction_read_only: 0,
  max_execution_time: 0,
};

function assignments(settings: Readonly<Record<string, string | number>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `, SESSION ${name} = ${value}`)
    .join("");
}

/**
 * The first statement of a session. It is one for both engines, so that it costs one round trip: only MariaDB from 10.3 on
 * executes the first comment, and only MySQL from 8.0 on the second.
 * Spec: LOGIN-1
 */
export const SESSION_SQL = `SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci${assignments(BOTH)} /*M!100300 ${assignments(MARIADB)} */ /*!80000 ${assignments(MYSQL)} */`;
