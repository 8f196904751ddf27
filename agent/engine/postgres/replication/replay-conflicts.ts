/**
 * Terminates queries on a standby that delay its promotion. A promotion first replays all WAL, and with
 * `max_standby_streaming_delay = -1` replay waits for conflicting queries for as long as they run.
 *
 * With a shorter delay the server would cancel them itself, but it does not reload its settings during such a wait. So
 * the agent terminates the blocking sessions and, as far as it can tell, no others. For a lock conflict these are the
 * lock's holders. For a snapshot conflict it terminates the oldest snapshot first, and the next one only if replay
 * still waits.
 */
import { runQuery, type Control } from "../connection/control.ts";
import { isAlive, signal } from "../../../os/processes.ts";
import { openTransactions } from "../server/transactions.ts";

/** The first check is delayed, because most promotions have finished by then and the query would slow them down. */
const FIRST_POLL_MS = 50;
const POLL_EVERY_MS = 20;
/**
 * How long replay gets to resume after a session has exited, before the next one is terminated. It is halved each time.
 */
const FIRST_GRACE_MS = 100;

/**
 * Returns the pid of the startup process and those of the sessions that block it (null if it is not blocked). There is
 * no row once recovery has ended.
 */
export const CONFLICT_SQL = `
  WITH startup AS (
    SELECT pid, wait_event_type AS type, wait_event AS event
    FROM pg_stat_activity WHERE backend_type = 'startup' LIMIT 1),
  readers AS (
    SELECT pid, xact_start, backend_xmin FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid())
  SELECT startup.pid AS startup, CASE
    WHEN type = 'Lock' THEN ARRAY(
      SELECT holder.pid FROM pg_locks wanted JOIN pg_locks holder
        ON ROW(holder.locktype, holder.database, holder.relation, holder.page, holder.tuple, holder.virtualxid,
             holder.transactionid, holder.classid, holder.objid, holder.objsubid) IS NOT DISTINCT FROM
           ROW(wanted.locktype, wanted.database, wanted.relation, wanted.page, wanted.tuple, wanted.virtualxid,
             wanted.transactionid, wanted.classid, wanted.objid, wanted.objsubid)
      WHERE wanted.pid = startup.pid AND NOT wanted.granted AND holder.granted AND holder.pid <> startup.pid)
    WHEN event LIKE 'RecoveryConflict%' THEN ARRAY(
      SELECT pid FROM readers WHERE age(backend_xmin) = (SELECT max(age(backend_xmin)) FROM readers))
    WHEN type = 'BufferPin' THEN ARRAY(SELECT pid FROM readers ORDER BY xact_start LIMIT 1)
    END AS in_the_way
  FROM startup`;

/**
 * Terminates the sessions that block replay while a standby is promoted, replays WAL fetched from a dead primary, or
 * reconnects to its upstream. Use one instance for each such occasion, and call `step` repeatedly.
 * Spec: CHOOSE-8, CHOOSE-10
 */
export class ReplayConflicts {
  readonly #control: Control;
  #nextCheckMs = performance.now() + FIRST_POLL_MS;
  #graceMs = FIRST_GRACE_MS;
  #terminating: number[] = [];

  constructor(control: Control) {
    this.#control = control;
  }

  async step(): Promise<void> {
    if (performance.now() < this.#nextCheckMs) return;
    this.#nextCheckMs = performance.now() + POLL_EVERY_MS;
    if (this.#terminating.some(isAlive)) return;
    const [conflict] = await runQuery(this.#control, CONFLICT_SQL);
    if (!Array.isArray(conflict?.["in_the_way"])) return;
    if (this.#terminating.length > 0) {
      this.#terminating = [];
      // The startup process checks only occasionally whether the sessions are gone. SIGHUP wakes it.
      signal(Number(conflict["startup"]), "SIGHUP");
      this.#nextCheckMs = performance.now() + this.#graceMs;
      this.#graceMs /= 2;
      return;
    }
    this.#terminating = conflict["in_the_way"].map(Number);
    await this.#recordTerminated();
    for (const pid of this.#terminating) await runQuery(this.#control, `SELECT pg_terminate_backend(${pid})`);
  }

  async #recordTerminated(): Promise<void> {
    const { connection, deadline, terminated } = this.#control;
    if (!terminated) return;
    const open = await openTransactions({ connection, own: () => [] }, deadline)
      .list()
      .catch(() => []);
    terminated.push(...open.filter(({ session }) => this.#terminating.includes(session)));
  }
}
