/** What a connector does for a switch before any client is held: it reads the catalogs, and saves the idle sessions. Spec: KEEP-7 */

/** A session that was used more recently would probably have to be restored again before the switch. */
const IDLE_MS = 1_000;
/** More would slow down the clients that still work. */
const AT_A_TIME = 6;

/** A client's connection. Its methods never reject, and do nothing once it has no session that can move. */
export interface Movable {
  /** Sessions with the same key need the same catalog. */
  readonly catalogKey: string | null;
  readonly idleMs: number;
  readCatalog: (signal: AbortSignal) => Promise<void>;
  saveIfIdle: () => Promise<void>;
}

export async function prepareSessions(sessions: readonly Movable[], signal: AbortSignal): Promise<void> {
  const readers = new Map(sessions.map((session) => [session.catalogKey, session]));
  await inTurns([...readers.values()], signal, (session) => session.readCatalog(signal));
  await inTurns(sessions, signal, async (session) => {
    if (session.idleMs >= IDLE_MS) await session.saveIfIdle();
  });
}

async function inTurns(
  sessions: readonly Movable[],
  signal: AbortSignal,
  work: (session: Movable) => Promise<void>,
): Promise<void> {
  const queue = sessions.values();
  const worker = async (): Promise<void> => {
    for (const session of queue) if (!signal.aborted) await work(session);
  };
  await Promise.all(Array.from({ length: AT_A_TIME }, worker));
}
