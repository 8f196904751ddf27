/**
 * Checks whether a server accepts writes. It uses a replication connection, which needs only the privileges that
 * streaming needs.
 */
import { getErrorCode, isServerError, type Row, type ServerConnection } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";

export type Writability = "writable" | "read-only" | "no-answer";

/** SQLSTATE undefined_object: the server does not have the setting. */
const UNKNOWN_SETTING = "42704";
/** The server is starting or shutting down, or its shutdown has ended this connection. */
const STARTING_OR_STOPPING = /^57P0[1-3]$/;

/** `detail` is the error that came instead of a result, for the operator. */
export interface WritabilityResult {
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
export async function queryUpstreamWritability(
  connection: ServerConnection,
  timeoutMs: number,
): Promise<WritabilityResult> {
  try {
    return { value: await isWritable(connection, timeoutMs) };
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    return isStillRunning(error, connection.hasResponded)
      ? { value: "writable", detail: `it is running, but could not be queried: ${detail}` }
      : { value: "no-answer", detail };
  }
}

/** Whether `error` came from a server that keeps running. That includes a slow server that has started to respond. */
function isStillRunning(error: unknown, hasResponded: boolean): boolean {
  if (isServerError(error)) return !STARTING_OR_STOPPING.test(getErrorCode(error));
  return hasResponded && !isBroken(error);
}

/** Whether the connection broke, in which case the server may be gone. */
function isBroken(error: unknown): boolean {
  return (
    /^E[A-Z]+$/.test(getErrorCode(error)) ||
    (error instanceof Error && error.message.startsWith("Connection terminated"))
  );
}

/**
 * Whether the server accepts writes. Rejects on a timeout, and if the server is unreachable or rejects the connection.
 *
 * Version 13 has no `in_hot_standby`, so `transaction_read_only` is used instead. That is on during recovery, and on a
 * primary only if the session sets it, which this session does not.
 */
export async function isWritable(connection: ServerConnection, timeoutMs: number): Promise<Writability> {
  const deadline = new Deadline(timeoutMs);
  const show = async (name: string) =>
    getFirstColumn(await connection.queryWithin(`SHOW ${name}`, deadline.remainingMs));
  try {
    return parseWritability(await show("in_hot_standby"));
  } catch (error) {
    if (getErrorCode(error) !== UNKNOWN_SETTING) throw error;
    return parseWritability(await show("transaction_read_only"));
  } finally {
    connection.discard();
  }
}

function getFirstColumn([row]: Row[]): unknown {
  return row && Object.values(row)[0];
}

/** Both settings are off on a server that accepts writes. */
function parseWritability(value: unknown): Writability {
  if (value === "off") return "writable";
  return value === "on" ? "read-only" : "no-answer";
}
