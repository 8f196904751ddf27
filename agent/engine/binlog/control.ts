/** What every operation on a running server is given, and how it asks. */
import type { Task } from "../driver.ts";
import { setTimeout as pause } from "node:timers/promises";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { isEnabled, type Row, type ServerConnection } from "./connection/connection.ts";
import type { BinlogOptions } from "./options.ts";

const POLL_EVERY_MS = 3;

export interface Control extends Task {
  options: BinlogOptions;
  connection: ServerConnection;
  /** The sessions of the agent itself. */
  own: () => number[];
  /** Lends another connection, which is among these. */
  apart: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
}

export function ask({ connection, deadline }: Control, sql: string): Promise<Row[]> {
  return connection.ask(sql, deadline.remainingMs);
}

export async function isReadOnly({ connection, deadline }: Pick<Control, "connection" | "deadline">): Promise<boolean> {
  const row = await connection.askOne("SELECT @@global.read_only AS value", deadline.remainingMs);
  return isEnabled(row["value"]);
}

export async function mustBeReadOnly(control: Control, remedy: string): Promise<void> {
  if (!(await isReadOnly(control))) throw new Refusal("not-in-recovery", remedy);
}

export async function untilNextLook({ deadline, signal }: Control, awaited: string): Promise<void> {
  assertNotCancelled({ signal });
  if (deadline.isOver) throw new Refusal("not-in-time", `${awaited} did not come in time`);
  await pause(POLL_EVERY_MS);
}
