/**
 * Measures for how long a primary's commits have had to wait for replicas, while none was acknowledged. With `degrade`
 * the coordinator ends that wait. Spec: SYNC-13
 */
import { MIN_ACK_WAIT_MS, type ServerHealth } from "#shared/domain/messages.ts";
import { awakeMs } from "../os/awake-clock.ts";

/** Clients that give up and try again leave gaps in which no commit waits. A longer gap ends the wait. */
const MAX_GAP_MS = 3_000;

/** What one probe has seen of a primary whose commits need acknowledgements. */
export interface AckSample {
  /** A commit is waiting, or too few replicas are connected to acknowledge the next one. */
  isBlocked: boolean;
  /** The server's progress at this moment, in the engine's own measure. */
  mark: bigint;
  /** Whether a commit has been acknowledged that was waiting at an earlier `mark`. */
  hasPassed: (mark: bigint) => boolean;
}

export class AckTimer {
  #wait: { mark: bigint; sinceMs: number; seenMs: number } | null = null;

  /** `sample` is null if commits wait for no replica. */
  update(sample: AckSample | null, nowMs: number = awakeMs()): Pick<ServerHealth, "ackWaitMs"> {
    if (sample === null || (this.#wait !== null && sample.hasPassed(this.#wait.mark))) this.#wait = null;
    if (!sample?.isBlocked) {
      if (this.#wait !== null && nowMs - this.#wait.seenMs > MAX_GAP_MS) this.#wait = null;
      return {};
    }
    this.#wait = { mark: sample.mark, sinceMs: nowMs, ...this.#wait, seenMs: nowMs };
    const ackWaitMs = Math.round(nowMs - this.#wait.sinceMs);
    return ackWaitMs < MIN_ACK_WAIT_MS ? {} : { ackWaitMs };
  }
}
