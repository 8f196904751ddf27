/** The context that every operation on a running server receives, with helpers to query and to poll. */
import type { TaskContext } from "../../driver.ts";
import { getErrorCode, type Row, type ServerConnection } from "./connection.ts";
import { findRunningPostmaster } from "../host/postmaster.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import type { PostgresOptions } from "../options.ts";
import type { PollOptions } from "../../../os/wait.ts";

const POLL_EVERY_MS = 4;

export interface Control extends TaskContext {
  options: PostgresOptions;
  connection: ServerConnection;
}

export async function runQuery({ connection, deadline }: Control, sql: string): Promise<Row[]> {
  return connection.queryWithin(sql, deadline.remainingMs);
}

export async function queryOne(control: Control, sql: string): Promise<Row> {
  const [row] = await runQuery(control, sql);
  if (!row) throw new Refusal("no-row", `no row came back for ${sql}`);
  return row;
}

/**
 * Returns the options for polling until the task's deadline. The task's abort signal is left out on purpose: a step
 * that has changed the server's settings must run to completion, and a fence stops the server anyway.
 */
export function getPollOptions({ deadline }: Pick<Control, "deadline">): PollOptions {
  return { everyMs: POLL_EVERY_MS, deadline };
}

/** Waits while the server is starting up (SQLSTATE 57P03). Any other error is thrown. */
export async function waitUntilResponding(control: Control): Promise<void> {
  await waitFor("the start of the server", getPollOptions(control), () =>
    runQuery(control, "SELECT 1").catch((error: unknown) => {
      if (
        getErrorCode(error) !== "57P03" ||
        findRunningPostmaster(control.options.dataDirectory)?.status === "stopping"
      )
        throw error;
    }),
  );
}
