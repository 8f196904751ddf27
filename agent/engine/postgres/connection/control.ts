/** The context that every operation on a running server receives, with helpers to query and to poll. */
import type { Task } from "../../driver.ts";
import { codeOf, type Row, type ServerConnection } from "./connection.ts";
import { livingPostmaster } from "../host/postmaster.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import type { PostgresOptions } from "../options.ts";
import type { Patience } from "../../../os/wait.ts";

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

/**
 * The task's abort signal is left out on purpose: a step that has changed the server's settings must run to completion,
 * and a fence stops the server anyway.
 */
export function patienceOf({ deadline }: Pick<Control, "deadline">): Patience {
  return { everyMs: POLL_EVERY_MS, deadline };
}

/** Waits while the server is starting up (SQLSTATE 57P03). Any other error is thrown. */
export async function untilAnswering(control: Control): Promise<void> {
  await waitFor("the start of the server", patienceOf(control), () =>
    ask(control, "SELECT 1").catch((error: unknown) => {
      if (codeOf(error) !== "57P03" || livingPostmaster(control.options.dataDirectory)?.status === "stopping")
        throw error;
    }),
  );
}
