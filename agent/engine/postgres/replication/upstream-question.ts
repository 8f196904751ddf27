/** Asks a server whether it accepts writes. A replication connection needs no right that the stream does not have. */
import { codeOf, isServerRefusal, type Row, type ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";

export type Writability = "writable" | "read-only" | "no-answer";

/** The server does not know the setting that was asked for. */
const UNKNOWN_SETTING = "42704";
/** The server is starting or shutting down, or its shutdown has ended this connection. */
const ABOUT_TO_CHANGE = /^57P0[1-3]$/;

/** `detail`: what the server said instead of an answer, for people. */
export interface Answer {
  value: Writability;
  detail?: string;
}

/**
 * Asks, and closes the connection. Never rejects.
 *
 * A server that refuses the agent is alive, and may let others write: whatever does not prove the contrary counts as
 * `writable`. `no-answer` is only for a server that says nothing, is starting or stopping, or breaks the connection.
 * Spec: UPSTREAM-1
 */
export async function askUpstream(connection: ServerConnection, deadlineMs: number): Promise<Answer> {
  try {
    return { value: await isWritable(connection, deadlineMs) };
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    return livesOn(error, connection.hasSpoken)
      ? { value: "writable", detail: `it is running, but could not be queried: ${detail}` }
      : { value: "no-answer", detail };
  }
}

/** Whether `error` came from a server that continues. One that has begun to answer and is slow counts, too. */
function livesOn(error: unknown, hasSpoken: boolean): boolean {
  if (isServerRefusal(error)) return !ABOUT_TO_CHANGE.test(codeOf(error));
  return hasSpoken && !isBroken(error);
}

/** Whether the connection broke: the server at its other end may be gone. */
function isBroken(error: unknown): boolean {
  return (
    /^E[A-Z]+$/.test(codeOf(error)) || (error instanceof Error && error.message.startsWith("Connection terminated"))
  );
}

/**
 * Whether the server accepts writes. Rejects when no answer comes in time, and when the server cannot be reached or
 * refuses.
 *
 * Version 13 does not know `in_hot_standby`. There `transaction_read_only` is on while the server is in recovery, and
 * on a primary only if the session sets it, which this one does not.
 */
export async function isWritable(connection: ServerConnection, deadlineMs: number): Promise<Writability> {
  const deadline = new Deadline(deadlineMs);
  const show = async (name: string) => valueOf(await connection.askWithin(`SHOW ${name}`, deadline.remainingMs));
  try {
    return meaningOf(await show("in_hot_standby"));
  } catch (error) {
    if (codeOf(error) !== UNKNOWN_SETTING) throw error;
    return meaningOf(await show("transaction_read_only"));
  } finally {
    connection.discard();
  }
}

function valueOf([row]: Row[]): unknown {
  return row && Object.values(row)[0];
}

/** Both settings are off on a server that accepts writes. */
function meaningOf(value: unknown): Writability {
  if (value === "off") return "writable";
  return value === "on" ? "read-only" : "no-answer";
}
