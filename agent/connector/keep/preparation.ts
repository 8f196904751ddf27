/**
 * Prepares a switch before any client has to wait: the connector reads the catalogs and saves the idle sessions.
 * Otherwise all this work would have to fit into `switch_ms`. On small or busy hosts a save takes 10 to 30 ms, and
 * reading MariaDB's catalog takes 1 ms or more for each trigger. After a schema change, the next save reads the catalog
 * again within its own timeout. Spec: KEEP-7
 */
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import type { IsPasswordMissing } from "./missing-passwords.ts";

/**
 * Only sessions that have been idle this long are saved early. A session that was used more recently would probably
 * have to be restored again before the switch.
 */
const IDLE_MS = 1_000;
/** More concurrency would slow down the clients that are still working. */
const CONCURRENCY = 6;
const POLL_EVERY_MS = 20;

/** A client's connection. Its methods never reject, and do nothing once it has no session that can move. */
export interface MovableSession {
  /** Sessions with the same key need the same catalog. */
  readonly catalogKey: string | null;
  readonly idleMs: number;
  readCatalog: (signal: AbortSignal) => Promise<unknown>;
  saveIfIdle: (lacksPassword: IsPasswordMissing) => Promise<void>;
  /**
   * Whether a reader's current transaction has already been given its time to finish, so that the switch does not wait
   * for it again.
   */
  readonly isOverdue: boolean;
  setOverdue: (isOverdue: boolean) => void;
}

export async function prepareSessions(
  sessions: readonly MovableSession[],
  { readersMs, isPasswordMissing }: { readersMs: number | undefined; isPasswordMissing: IsPasswordMissing },
  signal: AbortSignal,
): Promise<void> {
  const byCatalog = new Map(sessions.map((session) => [session.catalogKey, session]));
  await forEachConcurrently([...byCatalog.values()], signal, (session) => session.readCatalog(signal));
  await forEachConcurrently(sessions, signal, async (session) => {
    if (session.idleMs >= IDLE_MS) await session.saveIfIdle(isPasswordMissing);
  });
  if (signal.aborted) return;
  for (const session of sessions) session.setOverdue(readersMs !== undefined);
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(readersMs ?? 0), signal };
  await until(pollOptions, () => !sessions.some(({ isOverdue }) => isOverdue));
}

async function forEachConcurrently(
  sessions: readonly MovableSession[],
  signal: AbortSignal,
  work: (session: MovableSession) => Promise<unknown>,
): Promise<void> {
  const queue = sessions.values();
  const worker = async (): Promise<void> => {
    for (const session of queue) if (!signal.aborted) await work(session);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
}
