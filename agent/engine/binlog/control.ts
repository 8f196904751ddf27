/**
 * The context that every operation on a running server receives, and helpers that query the server within the
 * operation's deadline.
 */
import type { TaskContext } from "../driver.ts";
import { Refusal } from "../refusal.ts";
import { isEnabled, type Row, type ServerConnection } from "./connection/connection.ts";
import type { BinlogOptions } from "./options.ts";
import type { PollOptions } from "../../os/wait.ts";

const POLL_EVERY_MS = 3;

export interface Control extends TaskContext {
  options: BinlogOptions;
  connection: ServerConnection;
  /** Returns the ids of the agent's own sessions. */
  ownSessionIds: () => number[];
  /** Runs `use` on a separate connection, which counts as one of the agent's own sessions. */
  withExtraConnection: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
}

export function runQuery({ connection, deadline }: Control, sql: string): Promise<Row[]> {
  return connection.query(sql, deadline.remainingMs);
}

export async function isReadOnly({ connection, deadline }: Pick<Control, "connection" | "deadline">): Promise<boolean> {
  const row = await connection.queryOne("SELECT @@global.read_only AS value", deadline.remainingMs);
  return isEnabled(row["value"]);
}

export async function assertReadOnly(control: Control, remedy: string): Promise<void> {
  if (!(await isReadOnly(control))) throw new Refusal("not-in-recovery", remedy);
}

export function taskPollOptions({ deadline, signal }: Control): PollOptions {
  return { everyMs: POLL_EVERY_MS, deadline, signal };
}
