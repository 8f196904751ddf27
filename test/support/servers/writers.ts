/** The usual `Writer` of a test on a PostgreSQL cluster. */
import { HOLD_TIMEOUT_MS } from "../harness/cluster.ts";
import { openSession, type Login } from "../harness/session.ts";
import { Writer } from "../harness/writer.ts";

export const WRITERS = 8;

/**
 * By default this generates load: eight sessions write without a pause, and reconnect at once when they are
 * disconnected.
 */
export function connectorWriter(
  port: number,
  { login, sessions = WRITERS, pauseMs = 0 }: { login?: Login; sessions?: number; pauseMs?: number } = {},
): Writer {
  return new Writer({
    open: () => openSession(port, login),
    insert: (client, n) => client.query("insert into kept values ($1)", [n]),
    sessions,
    pauseMs,
    timeoutMs: HOLD_TIMEOUT_MS + 5_000,
    connectTimeoutMs: Infinity,
  });
}
