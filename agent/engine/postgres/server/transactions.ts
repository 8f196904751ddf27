/** Lists and terminates the open transactions of a server's clients, and the jobs that run inside it. */
import type { Deadline } from "../../../os/deadline.ts";
import type { OpenTransactions } from "../../driver.ts";
import type { ServerConnection } from "../connection/connection.ts";

/**
 * True if a row of `pg_stat_activity` is a job of pg_cron, in a background worker or on a connection. Such a process
 * lasts only as long as its job. It counts as one transaction, because nobody repeats the rest of a job that was cut.
 * Spec: SWITCH-10
 */
export const IS_JOB_SQL =
  "(backend_type = 'pg_cron' OR backend_type = 'client backend' AND application_name = 'pg_cron')";

/**
 * True for any other background worker that is in a transaction. It may be permanent, so only the transaction counts.
 * Left out are the server's own work, logical replication, which resumes by itself, and the processes that start jobs,
 * which may not restart once they are terminated. Spec: SWITCH-10
 */
export const IS_BUSY_WORKER_SQL = `(xact_start IS NOT NULL AND datname IS NOT NULL AND backend_type <> 'client backend'
  AND backend_type !~* '^(pg_cron|parallel worker|walsender)$|^auto(vacuum|prewarm)|slot ?sync|logical|launcher|scheduler')`;

const LIST_SQL = `
  SELECT pid, coalesce(usename, '') AS role, coalesce(datname, '') AS database, state LIKE 'idle%' AS is_idle,
    coalesce(nullif(application_name, ''), host(client_addr), nullif(backend_type, 'client backend'), 'local') AS client,
    greatest(0, extract(epoch FROM clock_timestamp() -
      CASE WHEN ${IS_JOB_SQL} THEN backend_start ELSE coalesce(xact_start, state_change) END) * 1000)::float8 AS age_ms
  FROM pg_stat_activity
  WHERE pid <> pg_backend_pid() AND (${IS_JOB_SQL} OR ${IS_BUSY_WORKER_SQL}
    OR backend_type = 'client backend' AND (xact_start IS NOT NULL OR state = 'idle in transaction (aborted)'))`;

/** `own` returns the agent's other connections, whose transactions are excluded. */
export function openTransactions(
  { connection, own }: { connection: ServerConnection; own: () => ServerConnection[] },
  deadline: Deadline,
): OpenTransactions {
  return {
    list: async () => {
      const rows = await connection.queryWithin(LIST_SQL, deadline.remainingMs);
      const spared = new Set(own().map(({ backendPid }) => backendPid));
      return rows
        .map((row) => ({
          session: Number(row["pid"]),
          user: String(row["role"]),
          database: String(row["database"]),
          client: String(row["client"]),
          ageMs: Number(row["age_ms"]),
          isIdle: row["is_idle"] === true,
        }))
        .filter(({ session }) => !spared.has(session));
    },
    terminate: async (session) => {
      await connection.queryWithin(`SELECT pg_terminate_backend(${session})`, deadline.remainingMs);
    },
  };
}
