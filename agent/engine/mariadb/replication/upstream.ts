/** Asks the upstream's server whether it accepts writes. */
import { isServerRefusal, type ServerConnection } from "../connection/connection.ts";

export interface Answer {
  value: "writable" | "read-only" | "no-answer";
  /** What the server said instead of an answer, for people. */
  detail?: string;
}

/** The server is shutting down. */
const ENDING = /^08S01$/;

/**
 * Asks, and closes the connection. Never rejects. A server that refuses the agent is alive, and may let others write:
 * it counts as `writable`.
 * Spec: UPSTREAM-1
 */
export async function askUpstream(connection: ServerConnection, deadlineMs: number): Promise<Answer> {
  try {
    const row = await connection.askOne("SELECT @@global.read_only AS value", deadlineMs);
    return { value: Number(row["value"]) === 1 ? "read-only" : "writable" };
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    const refuses = isServerRefusal(error) && !ENDING.test((error as { sqlState?: string }).sqlState ?? "");
    // Whoever shows a certificate lives, also when that is not the right one, and whoever asks for another login.
    const isAlive = refuses || /certificate|does not support secure connection|authentication/i.test(detail);
    return isAlive
      ? { value: "writable", detail: `it lives, and was not asked: ${detail}` }
      : { value: "no-answer", detail };
  } finally {
    connection.discard();
  }
}
