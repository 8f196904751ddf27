/**
 * The server's scheduled events. They run on the primary alone: on a replica those of an administrator would write in
 * spite of `read_only`, and end its replication.
 */
import { setTimeout as pause } from "node:timers/promises";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { Row, ServerConnection } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import type { BinlogOptions } from "../options.ts";
import { problemReport } from "../../engine.ts";
import { isOn, readDefaults } from "./defaults.ts";

const POLL_EVERY_MS = 30_000;
/** While there are such events, so that the problem ends soon after its remedy. */
const LOOK_AGAIN_MS = 3_000;
const MAX_NAMED = 3;
/** Reading the option files takes a process. The clients that have waited for a new primary come first, for this long. */
const CLIENTS_FIRST_MS = 100;

/** Stops the scheduler of a replica, which an operator's start may have begun. */
export async function stopEvents(control: Control): Promise<void> {
  const [row] = await ask(control, "SELECT @@global.event_scheduler AS value");
  if (row?.["value"] === "ON") await ask(control, "SET GLOBAL event_scheduler = OFF");
}

/** Starts the scheduler of a new primary, if the server's option files ask for it. */
export async function startEvents(options: BinlogOptions, connection: ServerConnection, ms: number): Promise<void> {
  const deadline = new Deadline(ms);
  await pause(CLIENTS_FIRST_MS);
  const defaults = await readDefaults(options, deadline);
  // A connection that was lost would lead to the server's next life, which is a replica.
  if (isOn(defaults.get("event-scheduler")) && connection.isUp) {
    await connection.ask("SET GLOBAL event_scheduler = ON", deadline.remainingMs);
  }
}

/**
 * Finds events that a primary does not run because they were created on another server. MariaDB does not remember which of them
 * were meant to run, so an operator has to say so.
 */
export class DisabledEvents {
  #pause = new Deadline(0);
  #names: string[] = [];

  async look(query: (sql: string) => Promise<Row[]>): Promise<ProblemReport[]> {
    if (this.#pause.isOver) {
      this.#pause = new Deadline(POLL_EVERY_MS);
      const rows = await query(
        "SELECT CONCAT(event_schema, '.', event_name) AS name FROM information_schema.events WHERE status IN ('SLAVESIDE_DISABLED', 'REPLICA_SIDE_DISABLED')",
      );
      this.#names = rows.map((row) => String(row["name"]));
      if (rows.length > 0) this.#pause = new Deadline(LOOK_AGAIN_MS);
    }
    const { length } = this.#names;
    if (length === 0) return [];
    const named = this.#names.slice(0, MAX_NAMED).join(", ");
    const detail = length > MAX_NAMED ? `${named} and ${length - MAX_NAMED} more` : named;
    return [problemReport("events-disabled", detail)];
  }

  /** To be called for a replica, where it is as it should be. */
  forget(): void {
    this.#pause = new Deadline(0);
    this.#names = [];
  }
}
