/** Names the sessions behind which a primary's clients wait for a global lock, such as a dump's. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { problemReport } from "../../engine.ts";
import { type Row, textOf, type Ask } from "../connection/connection.ts";

const CHECK_EVERY_MS = 5_000;
/** A backup may block writers for less. */
const MIN_WAIT_S = 5;

/** Oldest first. The text of a statement can hold secrets, and is not fetched. */
const SLOW_SQL = `
  SELECT id AS id, user AS user, host AS host, time AS seconds,
    state IN ('Waiting for global read lock', 'Waiting for backup lock', 'Waiting for commit lock', 'Waiting for table flush') AS waits,
    UPPER(LEFT(info, 6)) IN ('FLUSH ', 'BACKUP') AS locks
  FROM information_schema.processlist
  WHERE command IN ('Query', 'Execute') AND user <> 'system user' AND time >= ${MIN_WAIT_S} ORDER BY time DESC, id`;

export class GlobalLockWatch {
  #next = new Deadline(CHECK_EVERY_MS);
  #troubles: ProblemReport[] = [];

  async troubles(ask: Ask): Promise<ProblemReport[]> {
    if (!this.#next.isOver) return this.#troubles;
    this.#next = new Deadline(CHECK_EVERY_MS);
    this.#troubles = troublesIn(await ask(SLOW_SQL).catch(() => []));
    return this.#troubles;
  }
}

function troublesIn(rows: Row[]): ProblemReport[] {
  const locker = rows.find(({ locks }) => Number(locks) === 1);
  const clients = rows.filter(({ locks }) => Number(locks) !== 1);
  const waiting = clients.filter(({ waits }) => Number(waits) === 1);
  if (waiting.length === 0) return [];
  // The server does not say who holds a lock that has been granted.
  const oldest =
    locker && clients.find(({ waits, seconds }) => Number(waits) !== 1 && Number(seconds) >= Number(locker["seconds"]));
  const found = [
    waiting.length === 1 ? "1 session waits" : `${waiting.length} sessions wait`,
    ...(locker ? [`${nameOf(locker)} has requested the lock`] : []),
    ...(oldest ? [`the oldest query ahead of it is that of ${nameOf(oldest)}`] : []),
  ];
  const culprit = oldest ?? locker;
  return [problemReport("global-lock", found.join("; "), culprit ? [String(culprit["id"])] : [])];
}

function nameOf({ id, user, host }: Row): string {
  return `session ${String(id)} (${textOf(user)}@${textOf(host)})`;
}
