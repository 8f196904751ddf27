/** Ends the sessions of readers on a replica that is to be promoted: their locks can hold up what is still to be applied. */
import { Deadline } from "../../../deadline.ts";
import { Refusal } from "../../host/refusal.ts";
import { codeOf, type ServerConnection, TOO_MANY_CONNECTIONS } from "../connection/connection.ts";
import { type Control, untilNextLook } from "../control.ts";
import { clientSessions, endClients, endSession, type Sessions } from "../server/sessions.ts";

/** How long the server may apply before its readers are suspected of holding it up, and again after each time. */
const READERS_PATIENCE_MS = 100;

/**
 * Returns what to call while the server applies what it has received. That may take as long as it goes on, because a single transaction
 * can take minutes, and would begin anew after a restart. Readers come back, so their sessions are ended again and again.
 * Spec: CHOOSE-8
 */
export function whileApplying(control: Control, connection = control.connection): () => Promise<void> {
  const { deadline } = control;
  const sessions = sessionsOf(control, connection);
  const patience = new Deadline(READERS_PATIENCE_MS);
  return async () => {
    deadline.beginAgain();
    if (!patience.isOver) return;
    await endClients(sessions, deadline.remainingMs);
    patience.beginAgain();
  };
}

/** Connects `opener`, and ends all sessions that began before it. Fails with `not-in-time`. */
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
    for (const { id } of older) await endSession(sessions, id, deadline.remainingMs);
    if (deadline.isOver) throw new Refusal("not-in-time", "sessions of readers did not end in time");
  }
}

/** Makes room on a server that is full of readers, whose sessions end anyway. */
export async function connectInTime(control: Control, opener: ServerConnection): Promise<void> {
  const { deadline, connection } = control;
  const sessions = sessionsOf(control, connection);
  for (;;) {
    try {
      return await opener.connect();
    } catch (error) {
      if (codeOf(error) !== TOO_MANY_CONNECTIONS || deadline.isOver) throw error;
      await endClients(sessions, deadline.remainingMs);
      await untilNextLook(control, "room for a session");
    }
  }
}

function sessionsOf({ options, own }: Control, connection: ServerConnection): Sessions {
  return { connection, replicationUser: options.replicationUser, own };
}
