/**
 * Checks whether a server accepts writes. It uses a replication connection, which needs only the privileges that
 * streaming needs.
 */
import { codeOf, isServerRefusal, type Row, type ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";

export type Writability = "writable" | "read-only" | "no-answer";

/** SQLSTATE undefined_object: the server does not have the setting. */
const UNKNOWN_SETTING = "42704";
/** The server is starting or shutting down, or its shutdown has ended this connection. */
const ABOUT_TO_CHANGE = /^57P0[1-3]$/;

/** `detail` is the error that came instead of a result, for the operator. */
export interface Answer {
  value: Writability;
  detail?: string;
}

/**
 * Queries the server and closes the connection. Never rejects.
 *
 * A server that rejects the agent is alive, and may accept writes from others. So it counts as `writable` unless it
 * proves otherwise. `no-answer` is only for a server that is silent, is starting or stopping, or drops the connection.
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

/** Whether `error` came from a server that keeps running. That includes a slow server that has started to respond. */
function livesOn(error: unknown, hasSpoken: boolean): boolean {
  if (isServerRefusal(error)) return !ABOUT_TO_CHANGE.test(codeOf(error));
  return hasSpoken && !isBroken(error);
}

/** Whether the connection broke, in which case the server may be gone. */
function isBroken(error: unknown): boolean {
  return (
    /^E[A-Z]+$/.test(codeOf(error)) || (error instanceof Error && error.message.startsWith("Connection terminated"))
  );
}

/**
 * Whether the server accepts writes. Rejects on a timeout, and if the server is unreachable or rejects the connection.
 *
 * Version 13 has no `in_hot_standby`, so `transaction_read_only` is used instead. That is on during recovery, and on a
 * primary only if the session sets it, which this session does not.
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
