/** What every operation on a running server is given, and how it asks and waits. */
import type { Task } from "../../driver.ts";
import { setTimeout as pause } from "node:timers/promises";
import { codeOf, type Row, type ServerConnection } from "./connection.ts";
import { livingPostmaster } from "../host/postmaster.ts";
import { Refusal } from "../../refusal.ts";
import type { PostgresOptions } from "../options.ts";

const POLL_EVERY_MS = 4;

export interface Control extends Task {
  options: PostgresOptions;
  connection: ServerConnection;
}

export async function ask({ connection, deadline }: Control, sql: string): Promise<Row[]> {
  return connection.askWithin(sql, deadline.remainingMs);
}

export async function askOne(control: Control, sql: string): Promise<Row> {
  const [row] = await ask(control, sql);
  if (!row) throw new Refusal("no-row", `no row came back for ${sql}`);
  return row;
}

export async function pauseUntilNextLook({ deadline }: Control, awaited: string): Promise<void> {
  if (deadline.isOver) throw new Refusal("not-in-time", `${awaited} did not come in time`);
  await pause(POLL_EVERY_MS);
}

/** Waits for a server that is just starting. Throws every other error. */
export async function untilAnswering(control: Control): Promise<void> {
  for (;;) {
    try {
      await ask(control, "SELECT 1");
      return;
    } catch (error) {
      if (codeOf(error) !== "57P03" || livingPostmaster(control.options.dataDirectory)?.status === "stopping")
        throw error;
      await pauseUntilNextLook(control, "the start of the server");
    }
  }
}
