/**
 * Reports when a primary's clients wait for a global lock, such as that of a dump, and names the sessions that cause
 * it.
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { problemReport } from "../../engine.ts";
import { type Row, columnText, type QueryFn } from "../connection/connection.ts";

const CHECK_EVERY_MS = 5_000;
/** Shorter waits are normal during a backup. */
const MIN_WAIT_S = 5;

/** Lists slow statements, oldest first. Their text is not fetched, because it can contain secrets. */
const SLOW_SQL = `
  SELECT id AS id, user AS user, host AS host, time AS seconds,
    state IN ('Waiting for global read lock', 'Waiting for backup lock', 'Waiting for commit lock', 'Waiting for table flush') AS waits,
    UPPER(LEFT(info, 6)) IN ('FLUSH ', 'BACKUP') AS locks
  FROM information_schema.processlist
  WHERE command IN ('Query', 'Execute') AND user <> 'system user' AND time >= ${MIN_WAIT_S} ORDER BY time DESC, id`;

export class GlobalLockWatch {
  #next = new Deadline(CHECK_EVERY_MS);
  #problems: ProblemReport[] = [];

  async findProblems(query: QueryFn): Promise<ProblemReport[]> {
    if (!this.#next.isExpired) return this.#problems;
    this.#next = new Deadline(CHECK_EVERY_MS);
    this.#problems = findLockProblems(await query(SLOW_SQL).catch(() => []));
    return this.#problems;
  }
}

function findLockProblems(rows: Row[]): ProblemReport[] {
  const locker = rows.find(({ locks }) => Number(locks) === 1);
  const clients = rows.filter(({ locks }) => Number(locks) !== 1);
  const waiting = clients.filter(({ waits }) => Number(waits) === 1);
  if (waiting.length === 0) return [];
  // The server does not show who holds a granted lock, so only a pending lock request can be traced to its cause.
  const oldest =
    locker && clients.find(({ waits, seconds }) => Number(waits) !== 1 && Number(seconds) >= Number(locker["seconds"]));
  const found = [
    waiting.length === 1 ? "1 session waits" : `${waiting.length} sessions wait`,
    ...(locker ? [`${formatSession(locker)} has requested the lock`] : []),
    ...(oldest ? [`the oldest query ahead of it is that of ${formatSession(oldest)}`] : []),
  ];
  const culprit = oldest ?? locker;
  return [problemReport("global-lock", found.join("; "), culprit ? [String(culprit["id"])] : [])];
}

function formatSession({ id, user, host }: Row): string {
  return `session ${String(id)} (${columnText(user)}@${columnText(host)})`;
}
