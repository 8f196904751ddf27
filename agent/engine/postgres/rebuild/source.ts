/** Queries the source of a rebuild, which is the server that is copied from, and prepares it for pg_rewind. */
import type { Endpoint, LogPoint } from "#shared/domain/messages.ts";
import type { Position, TimelineEnd } from "#shared/domain/position.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  isServerError,
  ServerConnection,
  type Row,
} from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { parseConninfo, renderConninfo } from "../connection/conninfo-params.ts";
import { buildTls } from "../connection/tls.ts";
import { getServerHome, readSavedConninfoParams } from "../connection/upstream-login.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { buildApplicationName, type PostgresOptions } from "../options.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { parseIdentifySystem } from "../probe/query.ts";
import { Refusal } from "../../refusal.ts";
import { readMajorVersion } from "../server/version.ts";
import { withSessionOptions } from "../server/targets.ts";
import { historyFile, parseHistory } from "../wal/history.ts";

const QUERY_TIMEOUT_MS = 10_000;

/** The functions that pg_rewind calls on its source (see "Notes" in its manual). */
export const REWIND_FUNCTIONS = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];
const QUALIFIED_FUNCTIONS = REWIND_FUNCTIONS.map((name) => `pg_catalog.${name}`);

const SOURCE_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    ${QUALIFIED_FUNCTIONS.map((name) => `has_function_privilege('${name}', 'execute')`).join(" AND ")} AS may_read`;

const END_SQL = "SELECT lsn::text, left(pg_walfile_name(lsn), 8) AS timeline FROM pg_current_wal_lsn() AS lsn";

/** A file that is deleted during the listing has no size, and is left out. */
const FILES_SQL = `
  WITH RECURSIVE tree(path, size, isdir) AS (
    SELECT '.', 0::bigint, true
    UNION ALL
    SELECT parent.path || '/' || name, file.size, file.isdir
    FROM (SELECT path FROM tree WHERE isdir OFFSET 0) AS parent, pg_ls_dir(parent.path, true, false) AS name,
      pg_stat_file(parent.path || '/' || name, true) AS file
    WHERE name !~ '^pgsql_tmp')
  SELECT substr(path, 3) AS path, size FROM tree WHERE NOT isdir AND size > 0`;

/** Where the source's WAL ends, and the sizes of its files by their paths in the data directory. */
export interface SourceFiles extends LogPoint {
  history: TimelineEnd[];
  sizes: Map<string, number>;
}

/**
 * Builds the connection string for pg_rewind from the stream's `primary_conninfo`, plus a database and the settings of
 * the agent's sessions.
 */
export function sourceConninfo(upstream: Endpoint, options: PostgresOptions): string {
  const { applicationName, database, dataDirectory } = options;
  const params = parseConninfo(
    primaryConninfo(upstream, { ...options, applicationName: buildApplicationName(applicationName, "rewind") }),
  );
  params.set("dbname", database);
  params.set("options", withSessionOptions(params, dataDirectory));
  return renderConninfo(params);
}

/**
 * Checks that the source is a primary whose files the replication role may read. Then requests a checkpoint, from which
 * pg_rewind learns the timeline. It is not an error if the role may not run CHECKPOINT, because every promotion is
 * followed by one anyway. Throws the Refusal `rewind-not-possible`.
 */
export async function prepareSource(upstream: Endpoint, options: PostgresOptions, deadline: Deadline): Promise<void> {
  const { replicationUser: user, database } = options;
  using connection = createSourceConnection(upstream, options, "rewind");
  try {
    const [source] = await query(connection, SOURCE_SQL, Math.min(QUERY_TIMEOUT_MS, deadline.remainingMs));
    if (source?.["in_recovery"] !== false) throw impossible(`${formatEndpoint(upstream)} is no primary`);
    if (source["may_read"] !== true) throw impossible(describeMissingPrivileges(user));
    await checkpoint(connection, deadline);
  } catch (error) {
    if (error instanceof Refusal) throw error;
    const remedy = `role ${user} must be let into database ${database} there`;
    throw impossible(`${formatEndpoint(upstream)}: ${getErrorCode(error)} ${(error as Error).message}: ${remedy}`);
  }
}

/** Lists the source's files and the end of its WAL. This needs only the privileges that pg_rewind needs. */
export async function listSource(
  upstream: Endpoint,
  options: PostgresOptions,
  deadline: Deadline,
): Promise<SourceFiles> {
  using connection = createSourceConnection(upstream, options, "rewind");
  const [end] = await query(connection, END_SQL, QUERY_TIMEOUT_MS);
  const timeline = Number.parseInt(String(end?.["timeline"]), 16);
  const historySql = `SELECT encode(pg_read_binary_file('pg_wal/${historyFile(timeline)}'), 'escape') AS text`;
  const [history] = timeline === 1 ? [] : await query(connection, historySql, QUERY_TIMEOUT_MS);
  const files = await query(connection, FILES_SQL, deadline.remainingMs);
  return {
    timeline,
    lsn: String(end?.["lsn"]),
    history: parseHistory(String(history?.["text"])),
    sizes: new Map(files.map((row) => [String(row["path"]), Number(row["size"])])),
  };
}

/**
 * Returns the locations of the source's tablespaces, by OID. The map is empty if the replication role cannot connect to
 * a database. That is tolerable, because most clusters use the same directories on all hosts.
 */
export async function readSourceTablespaces(
  upstream: Endpoint,
  options: PostgresOptions,
): Promise<Map<string, string>> {
  using connection = createSourceConnection(upstream, options, "clone");
  try {
    const sql = "SELECT oid::text, pg_tablespace_location(oid) AS location FROM pg_tablespace";
    const rows = await query(connection, sql, QUERY_TIMEOUT_MS);
    return new Map(rows.map((row) => [String(row["oid"]), String(row["location"])]));
  } catch {
    return new Map();
  }
}

/** Returns the source's timeline, or null if the query fails. This needs only the privileges that streaming needs. */
export async function readSourceTimeline(upstream: Endpoint, options: PostgresOptions): Promise<number | null> {
  const connection = createSourceConnection(upstream, options, "check", {
    database: "replication",
    replication: "true",
  });
  return (
    parseIdentifySystem(await connection.queryOnce("IDENTIFY_SYSTEM", QUERY_TIMEOUT_MS).catch(() => []))?.timeline ??
    null
  );
}

/** Returns the end of the source's WAL with its timeline history, or null if a query fails. */
export async function readSourcePosition(upstream: Endpoint, options: PostgresOptions): Promise<Position | null> {
  using connection = createSourceConnection(upstream, options, "check", {
    database: "replication",
    replication: "true",
  });
  try {
    const identity = await connection.queryWithin("IDENTIFY_SYSTEM", QUERY_TIMEOUT_MS);
    const end = parseIdentifySystem(identity);
    if (!end) return null;
    const [file] =
      end.timeline === 1 ? [] : await connection.queryWithin(`TIMELINE_HISTORY ${end.timeline}`, QUERY_TIMEOUT_MS);
    const history = file ? parseHistory(String(file["content"])) : [];
    return { engine: "postgres", systemId: String(identity[0]?.["systemid"]), ...end, history };
  } catch {
    return null;
  }
}

export function createSourceConnection(
  upstream: Endpoint,
  options: PostgresOptions,
  purpose: string,
  overrides: Partial<ConnectionTarget> = {},
): ServerConnection {
  const { replicationUser: user, database, passwordFile, applicationName } = options;
  const session = {
    applicationName: buildApplicationName(applicationName, purpose),
    options: () => sessionOptions(readMajorVersion(options.dataDirectory)),
  };
  // This uses the stream's TLS settings, because the source may require a client certificate.
  const { dataDirectory, runAs, keys } = options;
  const tls = buildTls(readSavedConninfoParams(dataDirectory), getServerHome(runAs), keys?.guard(upstream));
  return new ServerConnection({ ...upstream, user, database, passwordFile, tls, ...session, ...overrides });
}

/**
 * Runs CHECKPOINT only if the last checkpoint is on an older timeline. An unnecessary one could remove the WAL that the
 * rewind needs.
 */
async function checkpoint(connection: ServerConnection, deadline: Deadline): Promise<void> {
  try {
    const sql = `SELECT FROM pg_control_checkpoint(), (${END_SQL}) AS now WHERE left(redo_wal_file, 8) = now.timeline`;
    if ((await query(connection, sql, QUERY_TIMEOUT_MS).catch(() => [])).length > 0) return;
    await query(connection, "CHECKPOINT", deadline.remainingMs);
  } catch (error) {
    if (!isServerError(error)) throw error;
  }
}

function query(connection: ServerConnection, sql: string, ms: number): Promise<Row[]> {
  return connection.queryWithin(sql, ms);
}

/** The remedy when the source does not let pg_rewind read its files. */
function describeMissingPrivileges(role: string): string {
  return `role ${role} may not read the primary's files: make it a superuser, or, on the primary, in that database: GRANT EXECUTE ON FUNCTION ${QUALIFIED_FUNCTIONS.join(", ")} TO ${role}`;
}

function formatEndpoint({ host, port }: Endpoint): string {
  return `${host}:${port}`;
}

function impossible(detail: string): Refusal {
  return new Refusal("rewind-not-possible", detail);
}
