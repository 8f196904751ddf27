/** Lists and terminates client sessions. Replication, the server's own threads and the agent's sessions are spared. */
import type { Transaction } from "#shared/domain/transactions.ts";
import {
  type ServerConnection,
  codeOf,
  quoted,
  type Row,
  textOf,
  TOO_MANY_CONNECTIONS,
} from "../connection/connection.ts";
import { isAcknowledgerSql } from "../replication/acknowledgers.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { type Control, patienceOf } from "../control.ts";

/** ER_NO_SUCH_THREAD: the session has already ended. */
const NO_SUCH_THREAD = 1_094;

export interface Sessions {
  connection: ServerConnection;
  /** The account of replicas, and of the agents that watch this server. */
  replicationUser: string;
  own: () => number[];
}

export interface Session {
  id: number;
  isExecuting: boolean;
  /**
   * The session's open transaction: InnoDB's id if it has changed rows, and otherwise the empty string. Null if there
   * is none, if its commit is waiting for a replica, or if transactions were not queried.
   */
  transaction: string | null;
}

/** The process list commands of threads that are not clients. */
const OTHERS = "('Binlog Dump', 'Binlog Dump GTID', 'Daemon', 'Slave_IO', 'Slave_SQL', 'Slave_worker')";
const COLUMNS = "p.id AS id, p.command IN ('Query', 'Execute') AS executes";
const PLAIN = `SELECT ${COLUMNS} FROM information_schema.processlist p`;
const WITH_TRANSACTIONS = `
  SELECT ${COLUMNS}, t.trx_id AS trx, t.trx_rows_modified > 0 AS writes, p.state LIKE 'Waiting for semi-sync ACK%' AS commits
  FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id`;

/** The columns that identify the session in row `p` of the process list. */
export const DESCRIPTION =
  "p.id AS id, p.user AS user, COALESCE(p.db, '') AS db, p.host AS host, p.command = 'Sleep' AS idle";

export const AWAITING_REPLICA_SQL =
  "SELECT id AS id FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";

/**
 * `information_schema.innodb_trx` is served from a cache, which InnoDB refreshes only if nobody has read it for 100 ms.
 */
export const TRANSACTIONS_EVERY_MS = 110;

/** Returns an SQL condition that is true if row `p` of the process list is a client session. */
export function isClientSql(replicationUser: string): string {
  return `p.command NOT IN ${OTHERS} AND p.user NOT IN ('system user', 'event_scheduler', ${quoted(replicationUser)})
    AND NOT ${isAcknowledgerSql("p.user", replicationUser)} AND p.id <> CONNECTION_ID()`;
}

/**
 * Lists all client sessions, including those that have connected but not yet logged in. Set `includesTransactions` at
 * most once every TRANSACTIONS_EVERY_MS.
 */
export async function clientSessions(
  { connection, replicationUser, own }: Sessions,
  { ms, asksTransactions }: { ms: number; asksTransactions: boolean },
): Promise<Session[]> {
  const rows = await connection.ask(
    `${asksTransactions ? WITH_TRANSACTIONS : PLAIN} WHERE ${isClientSql(replicationUser)}`,
    ms,
  );
  const spared = new Set(own());
  return rows.map(sessionOf).filter(({ id }) => !spared.has(id));
}

function sessionOf({ id, executes, trx = null, writes, commits }: Row): Session {
  const isOpen = trx !== null && Number(commits) !== 1;
  const transaction = Number(writes) === 1 ? String(trx) : "";
  return { id: Number(id), isExecuting: Number(executes) === 1, transaction: isOpen ? transaction : null };
}

/**
 * Terminates a session. `KILL QUERY` is never used, because a commit that waits for a replica would then be reported as
 * successful.
 */
export async function endSession({ connection }: Pick<Sessions, "connection">, id: number, ms: number): Promise<void> {
  try {
    await connection.ask(`KILL CONNECTION ${id}`, ms);
  } catch (error) {
    if (codeOf(error) !== NO_SUCH_THREAD) throw error;
  }
}

/** Terminates all client sessions, without waiting until they are gone. */
export async function endClients(sessions: Sessions, ms: number): Promise<void> {
  for (const { id } of await clientSessions(sessions, { ms, asksTransactions: false }))
    await endSession(sessions, id, ms);
}

/**
 * How long the replica may apply before its readers are suspected of blocking it and are terminated, and the interval
 * at which that repeats.
 */
const READERS_TIMEOUT_MS = 100;

/**
 * Returns the progress callback for a replica that is applying its relay log. The callback keeps extending the
 * deadline, because a single transaction can take minutes, and would start over after a restart. It also terminates
 * client sessions repeatedly, because readers reconnect. Spec: CHOOSE-8
 */
export function whileApplying(control: Control, connection = control.connection): () => Promise<void> {
  const { deadline } = control;
  const sessions = sessionsOf(control, connection);
  const patience = new Deadline(READERS_TIMEOUT_MS);
  return async () => {
    deadline.beginAgain();
    if (!patience.isOver) return;
    await endClients(sessions, deadline.remainingMs);
    patience.beginAgain();
  };
}

/** Connects `opener`, and terminates all client sessions that began before it. Fails with `not-in-time`. */
export async function endOlderSessions(control: Control, opener: ServerConnection): Promise<void> {
  const { deadline } = control;
  await connectInTime(control, opener);
  const first = opener.id ?? 0;
  const sessions = sessionsOf(control, opener);
  for (;;) {
    const older = (await clientSessions(sessions, { ms: deadline.remainingMs, asksTransactions: false })).filter(
      ({ id }) => id < first,
    );
    if (older.length === 0) return;
    await noteTerminated(control, opener, older);
    for (const { id } of older) await endSession(sessions, id, deadline.remainingMs);
    if (deadline.isOver) throw new Refusal("not-in-time", "sessions of readers did not end in time");
  }
}

/**
 * Records the details of sessions that are about to be terminated, while they still exist. Errors are ignored, because
 * this must not fail a promotion.
 */
async function noteTerminated(
  { terminated, deadline }: Control,
  opener: ServerConnection,
  sessions: Session[],
): Promise<void> {
  const ids = sessions.map(({ id }) => id).filter((id) => !terminated?.some(({ session }) => session === id));
  if (!terminated || ids.length === 0) return;
  const sql = `SELECT ${DESCRIPTION}, p.time AS age FROM information_schema.processlist p WHERE p.id IN (${ids.join()})`;
  terminated.push(...(await opener.ask(sql, deadline.remainingMs).catch(() => [])).map(describeSession));
}

/**
 * Converts a row with SESSION_COLUMNS and `age`. The server counts whole seconds, so the smallest possible age is
 * reported.
 */
export function describeSession(row: Row): Transaction {
  return {
    session: Number(row["id"]),
    user: textOf(row["user"]),
    database: textOf(row["db"]),
    client: textOf(row["host"]),
    ageMs: Math.max(0, Number(row["age"]) - 1) * 1_000,
    isIdle: Number(row["idle"]) === 1,
  };
}

/**
 * Connects `opener`. If readers have used up all connections, it terminates them, as their sessions are about to end
 * anyway.
 */
export async function connectInTime(control: Control, opener: ServerConnection): Promise<void> {
  const { deadline, connection } = control;
  const sessions = sessionsOf(control, connection);
  await waitFor("room for a session", patienceOf(control), async () => {
    try {
      await opener.connect();
      return true;
    } catch (error) {
      if (codeOf(error) !== TOO_MANY_CONNECTIONS || deadline.isOver) throw error;
      await endClients(sessions, deadline.remainingMs);
      return false;
    }
  });
}

export function sessionsOf({ options, own }: Control, connection: ServerConnection): Sessions {
  return { connection, replicationUser: options.replicationUser, own };
}

// Blocks commits on a synchronous primary whose binary log has stopped. Only logged commits wait for replicas, so the
// server would otherwise confirm them at once.
//
// The server is neither stopped nor made read-only. It alone has the commits that it confirmed before the agent
// noticed, and a failover would lose them. Spec: SYNC-3

const STEP_MS = 30_000;

export class CommitLock {
  readonly #holder: ServerConnection;
  readonly #sessions: Sessions;
  #isBusy = false;
  /** The session that last acquired the lock. */
  #heldBy: number | null = null;

  /** The lock lasts as long as the session of `holder`. Neither connection may be used for anything else. */
  constructor(holder: ServerConnection, sessions: Sessions) {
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
      await this.#holder.ask("SELECT 1", STEP_MS);
      const { id } = this.#holder;
      if (id === null || id === this.#heldBy) return;
      // Clients are terminated at the same time, because the lock waits for running statements, and those would be
      // confirmed.
      await Promise.all([
        this.#holder.ask("FLUSH TABLES WITH READ LOCK", STEP_MS),
        endClients(this.#sessions, STEP_MS),
      ]);
      this.#heldBy = id;
      // InnoDB relies on the binary log to complete its last commits after a crash. Without a binary log the server
      // would not start, so the redo log is flushed.
      await this.#holder.ask("FLUSH LOCAL ENGINE LOGS", STEP_MS);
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
