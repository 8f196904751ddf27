/** What the backups of MariaDB and MySQL servers have in common. */
import { Deadline } from "../../os/deadline.ts";
import type { BackupDriver } from "../driver.ts";
import { Refusal } from "../../engine/refusal.ts";
import { Archive } from "./archive/read.ts";
import type { Row, ServerConnection, QueryFn } from "../../engine/binlog/connection/connection.ts";
import { describeServer } from "./describe.ts";
import type { Dialect } from "../../engine/binlog/dialect.ts";
import { type BinlogOptions, getSocketPath } from "../../engine/binlog/options.ts";
import {
  findEmptiedTables,
  TABLES_TIMEOUT_MS,
  formatVolatileWarning,
  whyCopyIncomplete,
} from "../../engine/binlog/rebuild/tables.ts";
import { until } from "../../os/wait.ts";
import type { Job } from "../../os/job.ts";
import { withSession } from "../../engine/binlog/local-session.ts";

const KILL_TIMEOUT_MS = 10_000;
const POLL_EVERY_MS = 20;

/** Calls `use` with a query function. Its session is closed when `signal` is aborted. */
function withQuery<T>(options: BinlogOptions, signal: AbortSignal, use: (query: QueryFn) => Promise<T>): Promise<T> {
  return withSession(options, (connection) => {
    const end = () => connection.discard();
    signal.addEventListener("abort", end);
    const query: QueryFn = async (sql) => {
      signal.throwIfAborted();
      return connection.query(sql, TABLES_TIMEOUT_MS);
    };
    return use(query).finally(() => signal.removeEventListener("abort", end));
  });
}

/**
 * Checks that the engine's backup tool would copy the rows of every table. Throws a Refusal that names the tables whose
 * durable rows it would leave out. Returns a warning about tables whose rows are not durable anyway, or null if there
 * are none. It runs before and after a backup. Spec: PROVISION-3
 */
export async function assertCopiesAll(
  job: Job,
  options: BinlogOptions,
  engine: Dialect["engine"],
): Promise<string | null> {
  const tables = await withQuery(options, job.signal, (query) => findEmptiedTables(query, engine, true));
  const reason = whyCopyIncomplete(tables);
  if (reason !== null) throw new Refusal("not-whole", reason);
  return formatVolatileWarning(tables);
}

/** `toolCondition` is the SQL condition that finds the backup tool's sessions in the process list. */
export function binlogBackups(
  options: BinlogOptions,
  engine: Dialect["engine"],
  toolCondition: string,
): Omit<BackupDriver, "tool"> {
  const endSessions = async (connection: ServerConnection): Promise<void> => {
    const deadline = new Deadline(KILL_TIMEOUT_MS);
    const ids = (await listSessions(connection, toolCondition)).map(({ id }) => Number(id));
    // The session may have ended already.
    for (const id of ids) await connection.query(`KILL CONNECTION ${id}`).catch(() => {});
    // Until its session has ended, a clone keeps writing into the directory that is deleted next.
    const haveEnded = async () => (await listSessions(connection, `id IN (${ids.join()})`)).length === 0;
    if (ids.length > 0) await until({ everyMs: POLL_EVERY_MS, deadline }, haveEnded);
  };
  const blockedCondition = `state = 'Waiting for backup lock' AND NOT COALESCE(${toolCondition}, 0)`;
  return {
    runAs: options.runAs,
    variables: { MYSQL_UNIX_PORT: getSocketPath(options) },
    describe: ({ signal }) => withQuery(options, signal, (query) => describeServer(query, engine)),
    pruneArchive: ({ signal }, backupDirectory, kept) =>
      new Archive({ engine, backupDirectory, runAs: options.runAs }, signal).prune(kept),
    endSessions: () => withSession(options, endSessions),
    isBlocking: () =>
      withSession(options, async (connection) => (await listSessions(connection, blockedCondition)).length > 0),
  };
}

function listSessions(connection: ServerConnection, condition: string): Promise<Row[]> {
  return connection.query(`SELECT id AS id FROM information_schema.processlist WHERE ${condition}`);
}
