/** Reports why a replica has stopped applying its relay log. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { problemReport } from "../../engine.ts";
import { type QueryFn, isServerError, quoteString, type Row, columnText } from "../connection/connection.ts";
import { describeApplierError } from "../replication/applier-error.ts";

/**
 * MySQL's replica status only says that one of the parallel workers has failed. This query finds the worker's error.
 */
const WORKER_SQL = `SELECT last_error_message AS message FROM performance_schema.replication_applier_status_by_worker
  WHERE last_error_number > 0 ORDER BY last_error_timestamp LIMIT 1`;

/**
 * Reports the SQL thread's error, if there is one. If the error is a missing row in a MEMORY table, the report's
 * `names` contains that table, because a clone would not restore its rows.
 */
export async function findReplayFailure(query: QueryFn, replica: Row | undefined): Promise<ProblemReport[]> {
  const code = Number(replica?.["Last_SQL_Errno"] ?? 0);
  if (code === 0) return [];
  const queryIfAllowed = (sql: string): Promise<Row[]> =>
    query(sql).catch((error: unknown) => (isServerError(error) ? [] : Promise.reject(error as Error)));
  const general = columnText(replica?.["Last_SQL_Error"]);
  const [worker] = general.startsWith("Coordinator stopped") ? await queryIfAllowed(WORKER_SQL) : [];
  const message = columnText(worker?.["message"]) || general;
  const [, database, table = ""] = / on table ([^.]+)\.(.+?); Can't find record/.exec(message) ?? [];
  const inMemory =
    database === undefined
      ? []
      : await queryIfAllowed(`SELECT 1 FROM information_schema.tables
          WHERE table_schema = ${quoteString(database)} AND table_name = ${quoteString(table)} AND engine = 'MEMORY'`);
  const names = inMemory.length > 0 ? [`${database}.${table}`] : undefined;
  return [problemReport("replay-failed", describeApplierError(code, message), names)];
}
