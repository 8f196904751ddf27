/**
 * Keeps the log of a standby that is being promoted, until it is known what of it the archive lacks. PostgreSQL itself
 * begins a checkpoint right after a promotion, which deletes all log that counts as archived.
 */
import { setTimeout as pause } from "node:timers/promises";
import type { ServerConnection } from "../connection/connection.ts";

/** Clients wait for the promotion. On a busy disk the slot is made while the server opens. */
const PATIENCE_MS = 20;
const HOLD_MS = 5_000;
/** No member's slot has such a name (`slotOf`). */
const SLOT = "log_for_archive";

/**
 * Holds all log from the newest restart point on, until `connection` is discarded: a temporary slot ends with its
 * session. Never rejects, because a server without a free slot is promoted all the same.
 */
export async function holdLog(connection: ServerConnection): Promise<void> {
  const held = connection
    .askWithin(`SELECT pg_create_physical_replication_slot('${SLOT}', true, true)`, HOLD_MS)
    .catch(() => {});
  await Promise.race([held, pause(PATIENCE_MS)]);
}
