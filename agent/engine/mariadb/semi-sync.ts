/**
 * MariaDB's semi-synchronous replication. Commits wait in groups, before anybody can read them. Only the leader of the
 * oldest group is shown as waiting for a replica. The others are in the state `Commit`, and the second group keeps the
 * binary log locked.
 */
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import { getErrorCode, type QueryFn } from "../binlog/connection/connection.ts";
import type { SemiSyncDialect } from "../binlog/replication/semi-sync.ts";
import { IS_AWAITING_REPLICA_SQL, killSession } from "../binlog/server/sessions.ts";
import { changeWaitPoint } from "./wait-point.ts";
import { type Control, runQuery } from "../binlog/control.ts";

const POLL_EVERY_MS = 5;
/** Far longer than a replica that works needs to acknowledge a commit. */
const STALL_MS = 300;
const ACCOUNT_TIMEOUT_S = 3;
const LOCK_WAIT_TIMEOUT = 1_205;

export const MARIADB_SEMI_SYNC: SemiSyncDialect = {
  terms: { source: "master", replica: "slave" },
  maxUserLength: 128,
  replicasSql: "SHOW SLAVE HOSTS",
  install: () => Promise.resolve(false),
  withAccountsWritable: withTimeLimit,
  buildCreateStatements: (account, definition) => [
    definition.replace(/^CREATE USER/, "CREATE OR REPLACE USER"),
    `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
  ],
  // DROP TABLE would not do: a replica that crashes while applying one logs it again, as a local transaction.
  noOperation: "FLUSH TABLES",
  copiesSql: "SELECT 0 AS sent FROM information_schema.processlist WHERE info LIKE 'BACKUP STAGE %'",
  blockedLoginsSql: null,
  abandonCommits,
  haveCommitsEnded: null,
  isLogLocked,
  areAccountsLocked,
  changeWaitPoint,
};

/**
 * A change of an account can deadlock with an `ALTER TABLE` of the grant tables, and the server does not notice.
 * `mariadb-upgrade` runs those, which Debian's unit starts in the background. `lock_wait_timeout` does not end that wait.
 */
async function withTimeLimit(control: Control, work: () => Promise<void>): Promise<void> {
  await runQuery(control, `SET SESSION max_statement_time = ${ACCOUNT_TIMEOUT_S}`);
  await work().finally(() => runQuery(control, "SET SESSION max_statement_time = 0"));
}

const LEADER_SQL = `SELECT query_id AS id FROM information_schema.processlist WHERE ${IS_AWAITING_REPLICA_SQL}`;

/** Commits that are queued behind one that waits for a replica have this state too. */
export const COMMITTING_SQL = `SELECT query_id AS id FROM information_schema.processlist
  WHERE state = 'Commit' AND command IN ('Query', 'Execute') AND NOT EXISTS (${LEADER_SQL})`;

async function isLogLocked(query: QueryFn): Promise<boolean> {
  const [first] = await query(LEADER_SQL);
  const hasEnded = async () => (await query(LEADER_SQL))[0]?.["id"] !== first?.["id"];
  return !!first && !(await until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(STALL_MS) }, hasEnded));
}

/** This reads the table itself, because a query on the view `mysql.user` would wait for a lock that has no timeout. */
async function areAccountsLocked(query: QueryFn): Promise<boolean> {
  const read = query("SET STATEMENT lock_wait_timeout = 1 FOR SELECT 1 FROM mysql.global_priv LIMIT 1");
  return (await read.then(() => 0, getErrorCode)) === LOCK_WAIT_TIMEOUT && isLogLocked(query);
}

/** The sessions that commit or are about to, with the waiting leader last. */
const WRITERS_SQL = `SELECT id AS id FROM information_schema.processlist WHERE state = 'Commit' OR ${IS_AWAITING_REPLICA_SQL}
    OR id IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_rows_modified > 0 OR trx_state = 'LOCK WAIT')
  ORDER BY ${IS_AWAITING_REPLICA_SQL}`;

/**
 * When a leader is killed, its whole group stops waiting, and whoever in it still has a connection is told success. So
 * the leader is killed last, and a request for the global read lock keeps new writers out of the groups meanwhile.
 * Spec: REBUILD-7
 */
function abandonCommits(control: Parameters<SemiSyncDialect["abandonCommits"]>[0]): Promise<number> {
  const { connection, deadline } = control;
  const list = async () => (await connection.query(WRITERS_SQL, deadline.remainingMs)).map(({ id }) => Number(id));
  return control.withExtraConnection(async (barrier) => {
    // If no connection is free, no new writer gets one either.
    await barrier.connect().catch(() => {});
    if (barrier.isUp) void barrier.query("FLUSH LOCAL TABLES WITH READ LOCK", deadline.remainingMs).catch(() => {});
    const killed = new Set<number>();
    await until({ everyMs: 0, deadline }, async () => {
      const left = (await list()).filter((id) => !killed.has(id));
      // The last one is killed only when a new list shows nobody else.
      for (const id of left.length > 1 ? left.slice(0, -1) : left) {
        await killSession(control, id, deadline.remainingMs);
        killed.add(id);
      }
      return left.length <= 1;
    });
    if (barrier.id !== null) await killSession(control, barrier.id, deadline.remainingMs);
    return killed.size;
  });
}
