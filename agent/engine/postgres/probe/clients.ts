import { LASTING } from "#shared/domain/direct-sessions.ts";

/**
 * The query for ClientWatch. It leaves out pg_cron's jobs, the agents of other members, and the agent's role on the Unix
 * socket, which backup tools and administrators use too.
 */
export const CLIENTS_SQL = `
  SELECT coalesce(host(client_addr), '') AS address, string_agg(DISTINCT usename::text, ',') AS users, count(*) AS count,
    count(*) FILTER (WHERE backend_start < clock_timestamp() - interval '${LASTING.minAgeMs} ms'
      AND state_change > clock_timestamp() - interval '${LASTING.maxIdleMs} ms') AS lasting
  FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND usename IS NOT NULL AND (client_addr IS NOT NULL OR usename <> session_user)
    AND application_name !~ '^(pg_cron|pgBackRest|interrex)|-(ask|backup|check|clone|rewind|slot|watch)$'
  GROUP BY 1`;
