/**
 * Which dead rows the members' slots keep. With `hot_standby_feedback` a replica tells its upstream the oldest
 * transaction (xmin) that its queries still need. The slot stores that, and only the replica's next message changes it.
 * So the slot of a replica that streams elsewhere, or not at all, would hold back VACUUM for ever. On a standby as well:
 * it tells its own upstream the oldest xmin of its slots.
 *
 * No SQL function changes an xmin. So the agent speaks for the replica: it requests the stream of that slot, says that no
 * rows are needed, and ends the stream. The slot's position stays, and with it the log that the replica needs. A new slot
 * could only begin at the last checkpoint.
 */
import type { Logger } from "pino";
import { codeOf, type ServerConnection } from "../connection/connection.ts";

const STEP_MS = 2_000;
/** A replica that was cut off from its primary for less than this time finds the rows that its queries read. */
const AWAY_MS = 600_000;
/**
 * The message "hot standby feedback" of the streaming protocol: its letter, the time, and an xmin and a catalog_xmin with
 * their epochs. Zeros stand for none.
 */
const NO_ROWS = Buffer.alloc(25);
NO_ROWS.write("h");

interface Slot {
  name: string;
  isActive: boolean;
  isLost: boolean;
  keepsRows: boolean;
}

/** Spec: SLOT-3 */
export class KeptRows {
  readonly #log: Logger;
  /** Since when each slot that keeps dead rows has been seen out of use. */
  readonly #unusedSinceMs = new Map<string, number>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Lets VACUUM remove what is kept for nobody. `replication` speaks replication commands. Never rejects. */
  async release(
    slots: readonly Slot[],
    { inRecovery, replication }: { inRecovery: boolean; replication: ServerConnection },
  ): Promise<void> {
    for (const { name, isActive, isLost, keepsRows } of slots) {
      if (isActive || isLost || !keepsRows) {
        this.#unusedSinceMs.delete(name);
        continue;
      }
      const nowMs = performance.now();
      const sinceMs = this.#unusedSinceMs.get(name) ?? nowMs;
      this.#unusedSinceMs.set(name, sinceMs);
      // No member streams from a standby, so none comes back to it.
      if (inRecovery || nowMs - sinceMs >= AWAY_MS) await this.#clear(name, replication);
    }
  }

  async #clear(slot: string, replication: ServerConnection): Promise<void> {
    try {
      const [identity] = await replication.askWithin("IDENTIFY_SYSTEM", STEP_MS);
      // From the end of the log on, so that the server has nothing to send.
      const sql = `START_REPLICATION SLOT ${slot} PHYSICAL ${String(identity?.["xlogpos"])}`;
      await replication.answerStream(sql, NO_ROWS, STEP_MS);
      this.#log.info({ slot }, "a replication slot keeps no more dead rows for its member");
    } catch (error) {
      this.#log.warn({ slot, code: codeOf(error) }, "a replication slot still keeps dead rows that nobody needs");
    }
  }
}
