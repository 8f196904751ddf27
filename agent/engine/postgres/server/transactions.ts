/** Lists and terminates the open transactions of a server's clients. */
import type { Deadline } from "../../../os/deadline.ts";
import type { OpenTransactions } from "../../driver.ts";
import type { ServerConnection } from "../connection/connection.ts";

const LIST_SQL = `
  SELECT pid, coalesce(usename, '') AS role, coalesce(datname, '') AS database, state LIKE 'idle%' AS is_idle,
    coalesce(nullif(application_name, ''), host(client_addr), 'local') AS client,
    greatest(0, extract(epoch FROM clock_timestamp() - coalesce(xact_start, state_change)) * 1000)::float8 AS age_ms
  FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
    AND (xact_start IS NOT NULL OR state = 'idle in transaction (aborted)')`;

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
