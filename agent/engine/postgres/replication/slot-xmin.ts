/**
 * Clears the xmin of the members' unused slots, so that VACUUM can remove dead rows. With `hot_standby_feedback`, a
 * replica sends its upstream the oldest transaction id (xmin) that its queries still need. The slot stores it, and only
 * the replica's next message changes it. So the slot of a replica that streams from elsewhere, or not at all, would
 * hold back VACUUM forever. This applies to slots on a standby too, because a standby passes their oldest xmin on to
 * its own upstream.
 *
 * No SQL function changes a slot's xmin. So the agent acts as the replica: it starts streaming from the slot, sends
 * feedback with no xmin, and ends the stream. The slot keeps its position, and so the WAL that the replica needs.
 * Recreating the slot would not, because a new slot starts at the last checkpoint. Spec: SLOT-3
 */
import type { Logger } from "pino";
import { getErrorCode, type ServerConnection } from "../connection/connection.ts";

const STEP_TIMEOUT_MS = 2_000;
/**
 * The primary keeps the xmin this long, so that a replica that was briefly disconnected still finds the rows that its
 * queries read.
 */
const GRACE_MS = 600_000;
/**
 * The "Hot standby feedback" message of the replication protocol: the type byte, a timestamp, and xmin and catalog_xmin
 * with their epochs. Zero means none.
 */
const EMPTY_FEEDBACK = Buffer.alloc(25);
EMPTY_FEEDBACK.write("h");

interface SlotXminState {
  name: string;
  isActive: boolean;
  isLost: boolean;
  keepsRows: boolean;
}

/**
 * Clears the xmin of slots that no replica is using, because it would hold back VACUUM forever. In the end the primary
 * would run out of transaction ids, and refuse writes. Spec: SLOT-3
 */
export class SlotXminReleaser {
  readonly #log: Logger;
  /** For each slot that has an xmin, the time since which it has been inactive. */
  readonly #unusedSinceMs = new Map<string, number>();

  constructor(log: Logger) {
    this.#log = log;
  }

  /**
   * Clears the xmin of the slots that no replica needs. `replication` must be a replication connection. Never rejects.
   */
  async release(
    slots: readonly SlotXminState[],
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
      // A standby need not wait, because no member streams from a standby and so none will reconnect to it.
      if (inRecovery || nowMs - sinceMs >= GRACE_MS) await this.#clear(name, replication);
    }
  }

  async #clear(slot: string, replication: ServerConnection): Promise<void> {
    try {
      const [identity] = await replication.queryWithin("IDENTIFY_SYSTEM", STEP_TIMEOUT_MS);
      // The stream starts at the end of the WAL, so that the server has nothing to send.
      const sql = `START_REPLICATION SLOT ${slot} PHYSICAL ${String(identity?.["xlogpos"])}`;
      await replication.sendOnStream(sql, EMPTY_FEEDBACK, STEP_TIMEOUT_MS);
      this.#log.info({ slot }, "a replication slot keeps no more dead rows for its member");
    } catch (error) {
      this.#log.warn({ slot, code: getErrorCode(error) }, "a replication slot still keeps dead rows that nobody needs");
    }
  }
}
