/** Lists and terminates client sessions. Replication, the server's own threads and the agent's sessions are spared. */
import {
  type ServerConnection,
  getErrorCode,
  quoteString,
  type Row,
  columnText,
  TOO_MANY_CONNECTIONS,
} from "../connection/connection.ts";
import { isAcknowledgerSql } from "../replication/acknowledgers.ts";
import { IS_EVENT_SQL } from "./running-events.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { type Control, taskPollOptions } from "../control.ts";
import type { Transaction } from "#shared/domain/messages.ts";

/** ER_NO_SUCH_THREAD: the session has already ended. */
const NO_SUCH_THREAD = 1_094;

export interface SessionContext {
  connection: ServerConnection;
  /** The account of replicas, and of the agents that watch this server. */
  replicationUser: string;
  ownSessionIds: () => number[];
}

export interface ClientSession {
  id: number;
  /** A running event counts as one statement without a transaction, so that it is never taken to be between two. */
  isEvent: boolean;
  isExecuting: boolean;
  /** The session has been waiting for its client for at least this long. */
  sleepMs: number;
  /**
   * The session's open transaction: InnoDB's id if it has changed rows, and otherwise the empty string. Null if there
   * is none, if its commit is waiting for a replica, or if transactions were not queried.
   */
  transaction: string | null;
}

/** The process list commands of threads that are not clients. */
const NON_CLIENT_COMMANDS = "('Binlog Dump', 'Binlog Dump GTID', 'Daemon', 'Slave_IO', 'Slave_SQL', 'Slave_worker')";
const COLUMNS = `p.id AS id, p.command IN ('Query', 'Execute') AS executes, IF(p.command = 'Sleep', p.time, 0) AS slept,
  ${IS_EVENT_SQL} AS is_event`;
export const IS_AWAITING_REPLICA_SQL = "state LIKE 'Waiting for semi-sync ACK%'";
const SESSIONS_SQL = `SELECT ${COLUMNS} FROM information_schema.processlist p`;
const SESSIONS_WITH_TRANSACTIONS_SQL = `
  SELECT ${COLUMNS}, t.trx_id AS trx, t.trx_rows_modified > 0 AS writes, p.state = 'Commit' OR ${IS_AWAITING_REPLICA_SQL} AS commits
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id`;

/** The columns that identify the session in row `p` of the process list. */
export const SESSION_COLUMNS =
  "p.id AS id, p.user AS user, COALESCE(p.db, '') AS db, p.host AS host, p.command = 'Sleep' AS idle";

export const AWAITING_REPLICA_SQL = `SELECT id AS id FROM information_schema.processlist WHERE ${IS_AWAITING_REPLICA_SQL}`;

/**
 * `information_schema.innodb_trx` is served from a cache, which InnoDB refreshes only if nobody has read it for 100 ms.
 */
export const TRANSACTIONS_EVERY_MS = 110;

/** Returns an SQL condition that is true if row `p` of the process list is a client session. */
export function isClientSql(replicationUser: string): string {
  return `p.command NOT IN ${NON_CLIENT_COMMANDS} AND p.user NOT IN ('system user', 'event_scheduler', ${quoteString(replicationUser)})
    AND NOT ${isAcknowledgerSql("p.user", replicationUser)} AND p.id <> CONNECTION_ID()`;
}

/**
 * Lists all client sessions, including those that have connected but not yet logged in. Set `includesTransactions` at
 * most once every TRANSACTIONS_EVERY_MS. A session that waits for a replica comes last: on MariaDB its end would report
 * success to those that commit with it. Spec: ACK-1
 */
export async function listClientSessions(
  { connection, replicationUser, ownSessionIds }: SessionContext,
  { ms, includesTransactions }: { ms: number; includesTransactions: boolean },
): Promise<ClientSession[]> {
  const rows = await connection.query(
    `${includesTransactions ? SESSIONS_WITH_TRANSACTIONS_SQL : SESSIONS_SQL} WHERE ${isClientSql(replicationUser)} ORDER BY ${IS_AWAITING_REPLICA_SQL}`,
    ms,
  );
  const spared = new Set(ownSessionIds());
  return rows.map(parseSession).filter(({ id }) => !spared.has(id));
}

function parseSession({ id, executes, slept, trx = null, writes, commits, ...row }: Row): ClientSession {
  const isEvent = Number(row["is_event"]) === 1;
  const isOpen = !isEvent && trx !== null && Number(commits) !== 1;
  const transaction = Number(writes) === 1 ? String(trx) : "";
  const sleepMs = Math.max(0, Number(slept) - 1) * 1_000;
  return {
    id: Number(id),
    isEvent,
    isExecuting: isEvent || Number(executes) === 1,
    sleepMs,
    transaction: isOpen ? transaction : null,
  };
}

/**
 * Terminates a session. `KILL QUERY` is never used, because a commit that waits for a replica would then be reported as
 * successful.
 */
export async function killSession(
  { connection }: Pick<SessionContext, "connection">,
  id: number,
  ms: number,
): Promise<void> {
  try {
    await connection.query(`KILL CONNECTION ${id}`, ms);
  } catch (error) {
    if (getErrorCode(error) !== NO_SUCH_THREAD) throw error;
  }
}

/** Terminates all client sessions, without waiting until they are gone. */
export async function killClientSessions(sessions: SessionContext, ms: number): Promise<void> {
  for (const { id } of await listClientSessions(sessions, { ms, includesTransactions: false }))
    await killSession(sessions, id, ms);
}

/**
 * How long the replica may apply before its readers are suspected of blocking it and are terminated, and the interval
 * at which that repeats.
 */
const READERS_TIMEOUT_MS = 100;

/**
 * Returns the progress callback for a replica that is applying its relay log. The callback keeps extending the
 * deadline, because a single transaction can take minutes, and would start over after a restart. It also terminates
 * client sessions, whose locks could block the SQL thread. It does so repeatedly, because the clients reconnect.
 * Spec: CHOOSE-8
 */
export function createApplyProgressCallback(control: Control, connection = control.connection): () => Promise<void> {
  const { deadline } = control;
  const sessions = createSessionContext(control, connection);
  const readersTimeout = new Deadline(READERS_TIMEOUT_MS);
  return async () => {
    deadline.restart();
    if (!readersTimeout.isExpired) return;
    await killClientSessions(sessions, deadline.remainingMs);
    readersTimeout.restart();
  };
}

/** Connects `opener`, and terminates all client sessions that began before it. Fails with `not-in-time`. */
export async function killOlderSessions(control: Control, opener: ServerConnection): Promise<void> {
  const { deadline } = control;
  await connectMakingRoom(control, opener);
  const first = opener.id ?? 0;
  const sessions = createSessionContext(control, opener);
  for (;;) {
    const older = (
      await listClientSessions(sessions, { ms: deadline.remainingMs, includesTransactions: false })
    ).filter(({ id }) => id < first);
    if (older.length === 0) return;
    await recordTerminated(control, opener, older);
    for (const { id } of older) await killSession(sessions, id, deadline.remainingMs);
    if (deadline.isExpired) throw new Refusal("not-in-time", "sessions of readers did not end in time");
  }
}

/**
 * Records the details of sessions that are about to be terminated, while they still exist. Errors are ignored, because
 * this must not fail a promotion.
 */
async function recordTerminated(
  { terminated, deadline }: Control,
  opener: ServerConnection,
  sessions: ClientSession[],
): Promise<void> {
  const ids = sessions.map(({ id }) => id).filter((id) => !terminated?.some(({ session }) => session === id));
  if (!terminated || ids.length === 0) return;
  const sql = `SELECT ${SESSION_COLUMNS}, p.time AS age FROM information_schema.processlist p WHERE p.id IN (${ids.join()})`;
  terminated.push(...(await opener.query(sql, deadline.remainingMs).catch(() => [])).map(describeSession));
}

/**
 * Converts a row with SESSION_COLUMNS and `age`. The server counts whole seconds, so the smallest possible age is
 * reported.
 */
export function describeSession(row: Row): Transaction {
  return {
    session: Number(row["id"]),
    user: columnText(row["user"]),
    database: columnText(row["db"]),
    client: columnText(row["host"]),
    ageMs: Math.max(0, Number(row["age"]) - 1) * 1_000,
    isIdle: Number(row["idle"]) === 1,
  };
}

/**
 * Connects `opener`. If readers have used up all connections, it terminates them, as their sessions are about to end
 * anyway.
 */
export async function connectMakingRoom(control: Control, opener: ServerConnection): Promise<void> {
  const { deadline, connection } = control;
  const sessions = createSessionContext(control, connection);
  await waitFor("room for a session", taskPollOptions(control), async () => {
    try {
      await opener.connect();
      return true;
    } catch (error) {
      if (getErrorCode(error) !== TOO_MANY_CONNECTIONS || deadline.isExpired) throw error;
      await killClientSessions(sessions, deadline.remainingMs);
      return false;
    }
  });
}

export function createSessionContext(
  { options, ownSessionIds }: Control,
  connection: ServerConnection,
): SessionContext {
  return { connection, replicationUser: options.replicationUser, ownSessionIds };
}

// Blocks commits on a synchronous primary whose binary log has stopped. Only logged commits wait for replicas, so the
// server would otherwise confirm them at once.
//
// The server is neither stopped nor made read-only. It alone has the commits that it confirmed before the agent
// noticed, and a failover would lose them. Spec: SYNC-3

const LOCK_TIMEOUT_MS = 30_000;

export class CommitLock {
  readonly #holder: ServerConnection;
  readonly #sessions: SessionContext;
  #isBusy = false;
  /** The session that last acquired the lock. */
  #heldBy: number | null = null;

  /** The lock lasts as long as the session of `holder`. Neither connection may be used for anything else. */
  constructor(holder: ServerConnection, sessions: SessionContext) {
    this.#holder = holder;
    this.#sessions = sessions;
  }

  /** The id of the session that holds the lock or waits for it; null if there is none. */
  get session(): number | null {
    return this.#holder.id;
  }

  /**
   * Takes or keeps the lock. Call this at each probe, which keeps the session from timing out, and replaces a
   * terminated one. Rejects with the server's error.
   */
  async hold(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      await this.#holder.query("SELECT 1", LOCK_TIMEOUT_MS);
      const { id } = this.#holder;
      if (id === null || id === this.#heldBy) return;
      // Clients are terminated while the lock is requested. The lock waits for running statements, and those would
      // otherwise commit without a replica's acknowledgement.
      await Promise.all([
        this.#holder.query("FLUSH TABLES WITH READ LOCK", LOCK_TIMEOUT_MS),
        killClientSessions(this.#sessions, LOCK_TIMEOUT_MS),
      ]);
      this.#heldBy = id;
      // Flush the redo log. After a crash InnoDB relies on the binary log to complete its last commits, and without one
      // the server would not start.
      await this.#holder.query("FLUSH LOCAL ENGINE LOGS", LOCK_TIMEOUT_MS);
    } finally {
      this.#sessions.connection.discard();
      this.#isBusy = false;
    }
  }

  release(): void {
    this.#heldBy = null;
    this.#holder.discard();
    this.#sessions.connection.discard();
  }
}
