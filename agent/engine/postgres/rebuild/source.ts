/** The server that a data directory is rebuilt from, and what pg_rewind needs of it. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { codeOf, isServerRefusal, ServerConnection, type Row } from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { parseConninfo, renderConninfo } from "../connection/conninfo-params.ts";
import { tlsOf } from "../connection/tls.ts";
import { homeOf, savedConninfoParams } from "../connection/upstream-login.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { nameFor, type PostgresOptions } from "../options.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { Refusal } from "../../refusal.ts";
import { majorOfCluster } from "../server/version.ts";
import { withSessionOptions } from "../server/targets.ts";

const QUESTION_MS = 10_000;

/** The functions that pg_rewind calls on its source (its manual, "Notes"). */
export const FUNCTIONS = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];
const QUALIFIED = FUNCTIONS.map((name) => `pg_catalog.${name}`);

const SOURCE_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    ${QUALIFIED.map((name) => `has_function_privilege('${name}', 'execute')`).join(" AND ")} AS may_read`;

/** The connection string for pg_rewind: that of the stream, with a database and the settings of the agent's sessions. */
export function sourceConninfo(upstream: Endpoint, options: PostgresOptions): string {
  const { applicationName, database, dataDirectory } = options;
  const words = parseConninfo(
    primaryConninfo(upstream, { ...options, applicationName: nameFor(applicationName, "rewind") }),
  );
  words.set("dbname", database);
  words.set("options", withSessionOptions(words, dataDirectory));
  return renderConninfo(words);
}

/**
 * Checks that the source is a primary, and has it write a checkpoint, from which pg_rewind learns its timeline. It does
 * not matter if the role may not do that, because every promotion is followed by a checkpoint. Throws a Refusal
 * `rewind-not-possible`.
 */
export async function prepareSource(upstream: Endpoint, options: PostgresOptions, deadline: Deadline): Promise<void> {
  const { replicationUser: user, database } = options;
  const connection = connectionTo(upstream, options, "rewind");
  try {
    const [source] = await ask(connection, SOURCE_SQL, Math.min(QUESTION_MS, deadline.remainingMs));
    if (source?.["in_recovery"] !== false) throw impossible(`${nameOf(upstream)} is no primary`);
    if (source["may_read"] !== true) throw impossible(lacksRights(user));
    await checkpoint(connection, deadline);
  } catch (error) {
    if (error instanceof Refusal) throw error;
    const remedy = `role ${user} must be let into database ${database} there`;
    throw impossible(`${nameOf(upstream)}: ${codeOf(error)} ${(error as Error).message}: ${remedy}`);
  } finally {
    connection.discard();
  }
}

/**
 * The locations of the source's tablespaces, by oid. Empty when the source lets the replicas' role into no database:
 * most clusters have the same directories on all hosts.
 */
export async function tablespacesOf(upstream: Endpoint, options: PostgresOptions): Promise<Map<string, string>> {
  const connection = connectionTo(upstream, options, "clone");
  try {
    const sql = "SELECT oid::text, pg_tablespace_location(oid) AS location FROM pg_tablespace";
    const rows = await ask(connection, sql, QUESTION_MS);
    return new Map(rows.map((row) => [String(row["oid"]), String(row["location"])]));
  } catch {
    return new Map();
  } finally {
    connection.discard();
  }
}

export function connectionTo(upstream: Endpoint, options: PostgresOptions, purpose: string): ServerConnection {
  const { replicationUser: user, database, passwordFile, applicationName } = options;
  const session = {
    applicationName: nameFor(applicationName, purpose),
    options: () => sessionOptions(majorOfCluster(options.dataDirectory)),
  };
  // As the stream does: the source may want a certificate.
  const tls = tlsOf(savedConninfoParams(options.dataDirectory), homeOf(options.runAs));
  return new ServerConnection({ ...upstream, user, database, passwordFile, tls, ...session });
}

async function checkpoint(connection: ServerConnection, deadline: Deadline): Promise<void> {
  try {
    await ask(connection, "CHECKPOINT", deadline.remainingMs);
  } catch (error) {
    if (!isServerRefusal(error)) throw error;
  }
}

function ask(connection: ServerConnection, sql: string, ms: number): Promise<Row[]> {
  return connection.askWithin(sql, ms);
}

/** The remedy when the source does not let pg_rewind read its files. */
function lacksRights(role: string): string {
  return `role ${role} may not read the primary's files: make it a superuser, or, on the primary, in that database: GRANT EXECUTE ON FUNCTION ${QUALIFIED.join(", ")} TO ${role}`;
}

function nameOf({ host, port }: Endpoint): string {
  return `${host}:${port}`;
}

function impossible(detail: string): Refusal {
  return new Refusal("rewind-not-possible", detail);
}
