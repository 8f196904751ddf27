/**
 * Uses SHOW SESSION STATUS to detect session state that the server cannot list. Spec: KEEP-3
 *
 * The servers' session trackers are not used, because clients can see them and turn them off, and they report neither
 * temporary tables nor user variables.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { type MysqlQueries, toValueMap } from "./queries.ts";

const NO_SUCH_TABLE = 1_146;

/**
 * The counters of statements that leave state behind. A counter shows that the session once ran such a statement, not
 * that the state still exists.
 */
const STATEFUL_COUNTERS: Record<string, CutReason> = {
  Com_create_temporary_table: "temporary-objects",
  Com_create_sequence: "temporary-objects",
  Com_ha_open: "cursors",
  Com_flush: "locks",
  Com_backup: "locks",
  Com_backup_lock: "locks",
  Com_lock_instance: "locks",
  Com_set_resource_group: "hidden-state",
};
/** These statements can set user variables that their SQL text does not name. */
const INDIRECT_COUNTERS = ["Com_call_procedure", "Com_execute_sql", "Com_execute_immediate", "Com_get_diagnostics"];
const COUNTERS = [
  ...Object.keys(STATEFUL_COUNTERS),
  ...INDIRECT_COUNTERS,
  ..."create_table lock_tables prepare_sql dealloc_sql set_option select do stmt_reprepare"
    .split(" ")
    .map((name) => `Com_${name}`),
  "Bytes_received",
];
const SHOW_COUNTERS_SQL = `SHOW SESSION STATUS WHERE variable_name IN ('${COUNTERS.join("', '")}')`;

export interface CounterFindings {
  blocker: CutReason | null;
  /** A SET may have run that the connector has not seen, in a stored program or through EXECUTE. */
  hasUnseenSet: boolean;
  /** A statement that can set a user variable may have run without the connector seeing it. */
  hasUnseenStatement: boolean;
  hasPreparedAgain: boolean;
}

/** `setsAtLogin` is the number of SET statements in `init_connect`. */
export async function queryCounters(queries: MysqlQueries, setsAtLogin: number): Promise<CounterFindings> {
  const { tally } = queries;
  const counters = toValueMap((await queries.query("SHOW STATUS", [SHOW_COUNTERS_SQL]))[0]);
  if (!counters.has("Com_lock_tables")) throw new Error("the server does not show the session's counters");
  const count = (name: string): number => Number(counters.get(name) ?? 0);
  // Any session can reset all counters with FLUSH STATUS, including Bytes_received. If that is lower than what the
  // connector has sent, the other counters cannot be trusted. Spec: KEEP-3
  if (count("Bytes_received") < tally.bytes)
    return { blocker: "hidden-state", hasUnseenSet: true, hasUnseenStatement: true, hasPreparedAgain: true };
  const hasUnseenSet = count("Com_set_option") > tally.sets + setsAtLogin;
  // The server counts a statement twice if it prepares it again after DDL.
  const hasUnseenSelect = count("Com_select") + count("Com_do") > tally.selects + count("Com_stmt_reprepare");
  return {
    blocker: await findBlocker(queries, count),
    hasUnseenSet,
    hasUnseenStatement: hasUnseenSet || hasUnseenSelect || INDIRECT_COUNTERS.some((name) => count(name) > 0),
    hasPreparedAgain: count("Com_stmt_reprepare") > 0,
  };
}

async function findBlocker(queries: MysqlQueries, count: (name: string) => number): Promise<CutReason | null> {
  const { tally, dialect } = queries;
  const stateful = Object.entries(STATEFUL_COUNTERS).find(([name]) => count(name) > 0);
  if (stateful) return stateful[1];
  // MySQL counts temporary and permanent tables in the same counter.
  if (!dialect.isMariadb && count("Com_create_table") > tally.tables) return "temporary-objects";
  if (count("Com_prepare_sql") > Math.max(0, count("Com_dealloc_sql") - tally.unknownStatements))
    return "not-supported";
  if (count("Com_lock_tables") === 0) return null;
  // Under LOCK TABLES, the server reports that a table is not locked before it checks whether the table exists.
  const [probe] = await queries.tryQuery(["SELECT 1 FROM interrex_no_such_table"]);
  return probe?.error?.code === NO_SUCH_TABLE ? null : "locks";
}
