/**
 * Sends the outbox's pending deliveries in the background, so that no request waits for a receiver.
 *
 * Each webhook has only one delivery in flight, normally the oldest, so that events arrive in order. A failing delivery
 * does not delay other webhooks. Only this instance of the object knows what is in flight. The next instance finds that
 * delivery still pending, and sends it again. Heartbeats bypass the outbox, and are not retried: the next one follows.
 */
import {
  type DeliveryFailure,
  MAX_RETRY_AFTER_MS,
  retryDelayMs,
  sendWebhook,
  DELIVERY_TIMEOUT_MS,
} from "./delivery.ts";
import type { Heartbeat, NextDelivery, Outbox } from "./outbox.ts";

const MAX_CONCURRENT = 4;
/** After this time, an attempt to deliver has certainly ended, or the instance of the object that made it is gone. */
const BACKSTOP_MS = DELIVERY_TIMEOUT_MS + 5_000;
const CLOCK_STEP_MS = 1_000;

export interface DelivererOptions {
  outbox: Outbox;
  allowInsecure: boolean;
  wallMs: () => number;
  /** Writes the outcome of an attempt, unless this instance may no longer write, and then starts what is due next. */
  record: (write: () => void) => void;
  /** The same for a heartbeat, which has not moved the alarm. */
  write: (change: () => void) => void;
  /** Disables this webhook, whose receiver wants no more messages. */
  disable: (webhook: string, why: string) => void;
}

export class Deliverer {
  readonly #options: DelivererOptions;
  /** The attempts that are in flight, by webhook. */
  readonly #running = new Map<string, AbortController>();
  /** The heartbeats that wait for a free slot, by webhook. */
  readonly #heartbeats = new Map<string, Heartbeat>();
  /** The wall time at which to check the outbox again, or null while nothing is pending. */
  #nextCheckMs: number | null = null;
  /** The newest wall time that was seen. */
  #latestMs = 0;

  constructor(options: DelivererOptions) {
    this.#options = options;
  }

  /** Starts the deliveries that are due. It does not read the database while none is pending. Spec: HOOK-1, HOOK-2 */
  deliverDue(): void {
    this.#startDeliveries();
    this.#startHeartbeats();
  }

  /** Spec: HOOK-5 */
  sendHeartbeats(heartbeats: readonly Heartbeat[]): void {
    for (const heartbeat of heartbeats) this.#heartbeats.set(heartbeat.webhook, heartbeat);
    this.#startHeartbeats();
  }

  #startHeartbeats(): void {
    const { outbox, wallMs, write, disable } = this.#options;
    for (const [webhook, heartbeat] of this.#heartbeats) {
      if (!this.#mayStart(webhook)) continue;
      this.#heartbeats.delete(webhook);
      void this.#deliver(heartbeat, (failure) => {
        // A delivery may have been waiting for this slot.
        if (this.#nextCheckMs !== null) this.#nextCheckMs = wallMs();
        write(() => {
          outbox.recordHeartbeat(heartbeat, failure?.error ?? null, wallMs());
          if (failure?.isGone) disable(webhook, failure.error);
        });
      });
    }
  }

  #mayStart(webhook: string): boolean {
    return !this.#running.has(webhook) && this.#running.size < MAX_CONCURRENT;
  }

  #startDeliveries(): void {
    const { outbox, record } = this.#options;
    const nowMs = this.#options.wallMs();
    this.#handleClockStep(nowMs);
    const isTime = this.#nextCheckMs !== null && nowMs >= this.#nextCheckMs;
    if (!outbox.takeChange() && !isTime) return;
    const deliveries = outbox.nextDeliveries(nowMs);
    for (const delivery of deliveries) {
      if (this.#mayStart(delivery.webhook) && delivery.nextTryWallMs <= nowMs)
        void this.#deliver(delivery, (failure) => record(() => this.#recordEnd(delivery, failure)));
    }
    this.#nextCheckMs =
      deliveries.length === 0 ? null : Math.min(...deliveries.map((next) => computeNextCheckMs(next, nowMs)));
  }

  /** Makes pending deliveries due if the clock was set back, because they would otherwise wait that much longer. */
  #handleClockStep(nowMs: number): void {
    const isFirst = this.#latestMs === 0;
    if (isFirst || nowMs < this.#latestMs - CLOCK_STEP_MS) {
      this.#options.outbox.bringForward(isFirst ? nowMs + MAX_RETRY_AFTER_MS : nowMs, nowMs);
      this.#nextCheckMs = nowMs;
      this.#latestMs = nowMs;
    }
    this.#latestMs = Math.max(this.#latestMs, nowMs);
  }

  /** The wall time by which the object must wake for a delivery, or null while nothing is pending. */
  dueMs(): number | null {
    return this.#nextCheckMs;
  }

  /** Aborts the running attempt of one webhook, or of all. */
  abort(webhook?: string): void {
    const aborted = webhook === undefined ? [...this.#running.keys(), ...this.#heartbeats.keys()] : [webhook];
    for (const id of aborted) {
      this.#heartbeats.delete(id);
      this.#running.get(id)?.abort();
    }
  }

  /** Call this after the outbox was replaced by another coordinator's. */
  reset(): void {
    this.abort();
    this.#latestMs = 0;
  }

  /**
   * Makes one attempt to send a delivery, and calls `onEnd` unless the attempt was aborted. The webhook is marked
   * as busy meanwhile, because its deliveries are sent one at a time to keep them in order. Spec: HOOK-1
   */
  async #deliver(delivery: NextDelivery | Heartbeat, onEnd: (failure: DeliveryFailure | null) => void): Promise<void> {
    const { allowInsecure, wallMs } = this.#options;
    const controller = new AbortController();
    this.#running.set(delivery.webhook, controller);
    const failure = await sendWebhook(delivery, { wallMs: wallMs(), allowInsecure, signal: controller.signal });
    this.#running.delete(delivery.webhook);
    if (controller.signal.aborted) {
      // A delivery to another webhook may have been waiting for a free slot.
      this.#nextCheckMs = wallMs();
      return;
    }
    onEnd(failure);
  }

  /**
   * Records the outcome of an attempt. After a failure it schedules the next attempt, if any, and disables
   * the webhook if the receiver answered 410, which means that it wants nothing more. Spec: HOOK-4
   */
  #recordEnd(delivery: NextDelivery, failure: DeliveryFailure | null): void {
    const { outbox, disable } = this.#options;
    const wallMs = this.#options.wallMs();
    if (failure === null) return outbox.markDelivered(delivery, wallMs);
    const { error, isGone } = failure;
    const delayMs = retryDelayMs(failure, delivery.template, delivery.tries + 1);
    const nextTryWallMs = delayMs === null ? null : wallMs + delayMs;
    outbox.markFailed(delivery, { error, wallMs, nextTryWallMs });
    if (!isGone) return;
    this.#heartbeats.delete(delivery.webhook);
    disable(delivery.webhook, error);
  }
}

/**
 * Returns when to check the outbox again for this delivery. A delivery that is already due is either in flight or
 * waiting for another to end. The end of an attempt normally triggers the next check, so `BACKSTOP_MS` is only a
 * fallback.
 */
function computeNextCheckMs({ nextTryWallMs }: NextDelivery, nowMs: number): number {
  return nextTryWallMs <= nowMs ? nowMs + BACKSTOP_MS : nextTryWallMs;
}
