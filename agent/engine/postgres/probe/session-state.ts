/** Tells connectors whether a cancel could end a commit's wait for a replica, or has done so. Spec: COMMIT-2 */
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import type { SessionQuestion, SessionState } from "../../session-state.ts";
import { isServerError, type ServerConnection } from "../connection/connection.ts";
import { ACK_COLUMNS, numberOrNull, parseAckSample } from "./query.ts";

const TIMEOUT_MS = 2_000;
/** The connection is closed after this time without a question, because a smart shutdown would wait for it. */
const IDLE_MS = 3_000;

/**
 * The server warns of a cancelled wait just before the commit becomes visible. So a session that is busy with a
 * transaction id may have committed too. The first statement reads the sessions, before the second takes its snapshot.
 */
function buildSql({ session, since }: SessionQuestion): string {
  return `SELECT FROM pg_stat_get_activity(${session});
    SELECT ${ACK_COLUMNS}, client_port AS port, ssl OR gss_enc AS is_encrypted, now::text AS snapshot,
      extract(epoch FROM clock_timestamp() - query_start)::float8 * 1000 AS age_ms,
      CASE WHEN wait_event = 'SyncRep' THEN 'waiting' WHEN wait_event ~* '^(wal|commitdelay)' THEN 'flushing'
        WHEN state LIKE 'idle%' THEN 'idle' ELSE 'running' END AS activity,
      since IS NULL OR (backend_xid IS NOT NULL AND coalesce(wait_event_type, '') NOT IN ('Client', 'Lock', 'Timeout'))
        OR EXISTS (SELECT FROM (SELECT pg_snapshot_xip(since) UNION ALL SELECT
            generate_series(pg_snapshot_xmax(since)::text::int8, pg_snapshot_xmax(now)::text::int8 - 1)::text::xid8) AS t(x)
          WHERE pg_visible_in_snapshot(x, now) AND pg_xact_status(x) = 'committed')
        OR EXISTS (SELECT FROM pg_prepared_xacts WHERE prepared >= query_start) AS has_commits
    FROM pg_current_snapshot() AS now CROSS JOIN CAST(${since ? `'${since}'` : "NULL"} AS pg_snapshot) AS since
      LEFT JOIN pg_stat_get_activity(${session}) ON true`;
}

export class SessionInspector {
  readonly connection: ServerConnection;
  #last: Promise<unknown> = Promise.resolve();
  #idleTimer: NodeJS.Timeout | undefined;

  constructor(connection: ServerConnection) {
    this.connection = connection;
  }

  /** Questions take turns on one connection, so that cancels cannot use up the server's. */
  inspect(question: SessionQuestion): Promise<SessionState | null> {
    const deadline = new Deadline(TIMEOUT_MS);
    const answer = this.#last.then(() => this.#query(question, deadline));
    this.#last = answer.catch(() => {});
    return answer;
  }

  async #query(question: SessionQuestion, { remainingMs }: Deadline): Promise<SessionState | null> {
    if (remainingMs <= 0) throw new Error("too many questions are waiting");
    clearTimeout(this.#idleTimer);
    this.#idleTimer = setTimeout(() => this.connection.discard(), IDLE_MS).unref();
    const [row] = await withTimeout(this.connection.queryLast(buildSql(question)), TIMEOUT_MS, "the server").catch(
      (error: unknown) => {
        if (!isServerError(error)) this.connection.discard();
        throw error;
      },
    );
    if (!row?.["current_lsn"]) throw new Error("the server is no primary");
    const acks = parseAckSample(row);
    return (
      acks && {
        port: numberOrNull(row["port"]),
        isEncrypted: row["is_encrypted"] === true,
        activity: row["activity"] as SessionState["activity"],
        ageMs: numberOrNull(row["age_ms"]) ?? Number.MAX_SAFE_INTEGER,
        snapshot: String(row["snapshot"]),
        mark: String(acks.mark),
        isReplicated: row["has_commits"] === false || acks.hasPassed(BigInt(question.mark ?? acks.mark)),
      }
    );
  }
}
