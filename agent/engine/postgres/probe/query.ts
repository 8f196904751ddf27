/** The probe's query, and the functions that parse its result. */
import { type Lsn, normalizeLsn, parseLsn } from "#shared/domain/position.ts";
import type { AckSample } from "../../ack-timer.ts";
import type { Row } from "../connection/connection.ts";
import type { LogFacts, LogPoint } from "../wal/end-of-log.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/**
 * A WAL receiver that has received no message counts as streaming only after this time, because until then its upstream
 * may still reject it. A stream starts at a segment boundary, so only an idle upstream whose WAL ends exactly there
 * sends nothing.
 */
const SILENT_STREAM_MS = 2_000;

/** The columns that `parseAckSample` needs. */
export const ACK_COLUMNS = `current_setting('synchronous_standby_names') AS standby_names,
    CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_current_wal_flush_lsn()::text END AS current_lsn,
    ARRAY(SELECT w.flush_lsn::text FROM pg_stat_get_wal_senders() w WHERE w.sync_priority > 0
      AND w.flush_lsn IS NOT NULL ORDER BY w.flush_lsn DESC) AS acknowledged`;

/**
 * Every column works on every supported version, on a primary and on a standby, even if a promotion completes in the
 * middle of the query.
 *
 * A WAL receiver reports `streaming` as soon as it starts, even if it is rejected a moment later. `last_msg_send_time`
 * and `last_msg_receipt_time` are equal until its first message arrives.
 */
export const PROBE_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    current_setting('server_version') AS version,
    current_setting('primary_conninfo') AS conninfo,
    current_setting('primary_slot_name') AS slot,
    current_setting('ssl') AS ssl,
    current_setting('ssl_cert_file') AS ssl_cert_file,
    current_setting('listen_addresses') AS listen_addresses,
    current_setting('port') AS port,
    current_setting('archive_mode') AS archive_mode,
    current_setting('restore_command') AS restore_command,
    extract(epoch FROM current_setting('wal_retrieve_retry_interval')::interval)::float8 * 1000 AS retry_ms,
    current_setting('hba_file') AS hba_file,
    pg_conf_load_time()::text AS loaded,
    (SELECT system_identifier::text FROM pg_control_system()) AS system_id,
    ${ACK_COLUMNS},
    CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_current_wal_insert_lsn()::text END AS inserted_lsn,
    CASE WHEN pg_is_in_recovery() THEN NULL ELSE substr(pg_walfile_name(pg_current_wal_flush_lsn()), 1, 8) END AS current_timeline,
    pg_last_wal_receive_lsn()::text AS received,
    pg_last_wal_replay_lsn()::text AS replayed,
    greatest(0, extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()) * 1000)::float8 AS replay_age_ms,
    greatest((SELECT timeline_id FROM pg_control_checkpoint()),
             (SELECT min_recovery_end_timeline FROM pg_control_recovery())) AS control_timeline,
    current_setting('max_connections')::int AS max_connections,
    current_setting('superuser_reserved_connections')::int
      + coalesce(current_setting('reserved_connections', true), '0')::int AS reserved_connections,
    current_setting('max_worker_processes')::int AS max_worker_processes,
    current_setting('max_wal_senders')::int AS max_wal_senders,
    current_setting('max_prepared_transactions')::int AS max_prepared_transactions,
    current_setting('max_locks_per_transaction')::int AS max_locks_per_transaction,
    (SELECT json_agg(json_build_object('value', split_part(line, '=', 2), 'role', nullif(setrole, 0)::regrole::text,
        'database', (SELECT quote_ident(datname) FROM pg_database WHERE oid = setdatabase)) ORDER BY setdatabase, setrole)
      FROM pg_db_role_setting, unnest(setconfig) AS line WHERE line LIKE 'synchronous_commit=%') AS commit_defaults,
    EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS line
      WHERE line ~* '^default_transaction_read_only=(of|f|n|0)') AS has_writing_default,
    current_setting('recovery_min_apply_delay') <> '0' AS is_delayed,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots s WHERE slot_type = 'logical' AND NOT temporary
      AND wal_status IS DISTINCT FROM 'lost' AND (NOT pg_is_in_recovery() OR to_jsonb(s) ->> 'synced' = 'true')
      ORDER BY 1 LIMIT ${MAX_HEALTH_REPORT.names}) AS logical_slots,
    a.clients, a.startup_waits_for, a.senders, a.waiting,
    r.status = 'streaming' AND (r.last_msg_send_time <> r.last_msg_receipt_time
      OR a.receiver_start < clock_timestamp() - interval '${SILENT_STREAM_MS} ms') AS streams,
    r.received_tli AS stream_timeline, r.flushed_lsn::text AS stream_lsn
  FROM (SELECT count(*) FILTER (WHERE backend_type = 'client backend')::int AS clients,
      array_agg(concat(pid, ' ', backend_xid)) FILTER (WHERE wait_event = 'SyncRep') AS waiting,
      max(wait_event) FILTER (WHERE backend_type = 'startup') AS startup_waits_for,
      string_agg(lower(application_name), E'\\n') FILTER (WHERE backend_type = 'walsender') AS senders,
      max(backend_start) FILTER (WHERE backend_type = 'walreceiver') AS receiver_start
    FROM pg_stat_activity) a LEFT JOIN pg_stat_wal_receiver r ON true`;

export function parseLogFacts(row: Row, identified: LogPoint | null): LogFacts {
  const inRecovery = row["in_recovery"] === true;
  const currentLsn = lsnOrNull(row["current_lsn"]);
  const streamLsn = lsnOrNull(row["stream_lsn"]);
  return {
    inRecovery,
    identified,
    current: currentLsn ? { timeline: Number.parseInt(String(row["current_timeline"]), 16), lsn: currentLsn } : null,
    received: lsnOrNull(row["received"]),
    replayed: lsnOrNull(row["replayed"]),
    controlTimeline: Number(row["control_timeline"]),
    startupWaitsFor: textOrNull(row["startup_waits_for"]),
    stream: streamLsn ? { timeline: Number(row["stream_timeline"]), lsn: streamLsn } : null,
  };
}

/** Whether the probe's row already contains the end of the WAL, as it does on a primary. */
export function hasEndOfWal(row: Row): boolean {
  return row["in_recovery"] === false && lsnOrNull(row["current_lsn"]) !== null;
}

/** Parses the result of `IDENTIFY_SYSTEM`. */
export function parseIdentifySystem([row]: Row[]): LogPoint | null {
  const lsn = lsnOrNull(row?.["xlogpos"]);
  return lsn ? { timeline: Number(row?.["timeline"]), lsn } : null;
}

/** Returns a primary's WAL insert and flush positions, or null for a standby. */
export function parseWritePositions(row: Row): { inserted: Lsn; flushed: Lsn } | null {
  const [inserted, flushed] = [lsnOrNull(row["inserted_lsn"]), lsnOrNull(row["current_lsn"])];
  return inserted !== null && flushed !== null ? { inserted, flushed } : null;
}

/**
 * Returns what the probe's row says about acknowledgements, or null if commits wait for no standby. The positions decide
 * whether one has arrived, because a waiting session also disappears when it is terminated.
 */
export function parseAckSample(row: Row): AckSample | null {
  const flushed = lsnOrNull(row["current_lsn"]);
  const k = Number(/^ANY (\d+) /.exec(String(row["standby_names"]))?.[1] ?? 0);
  if (flushed === null || k === 0) return null;
  const acknowledged = lsnOrNull((row["acknowledged"] as string[])[k - 1]);
  return {
    isBlocked: acknowledged === null || Array.isArray(row["waiting"]),
    mark: parseLsn(flushed),
    hasPassed: (mark) => acknowledged !== null && parseLsn(acknowledged) >= mark,
  };
}

function lsnOrNull(value: unknown): Lsn | null {
  return typeof value === "string" && value !== "" ? normalizeLsn(value) : null;
}

export function textOrNull(value: unknown): string | null {
  return typeof value === "string" ? value : null;
}

export function numberOrNull(value: unknown): number | null {
  return typeof value === "number" ? value : null;
}
