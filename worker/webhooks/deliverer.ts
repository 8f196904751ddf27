/**
 * Sends the outbox's pending deliveries in the background, so that no request waits for a receiver.
 *
 * Each webhook has only one delivery in flight, normally the oldest, so that events arrive in order. A failing delivery
 * does not delay other webhooks. Only this instance of the object knows what is in flight. The next instance finds that
 * delivery still pending, and sends it again.
 */
import {
  type DeliveryFailure,
  MAX_RETRY_AFTER_MS,
  retryDelayMs,
  sendWebhook,
  DELIVERY_TIMEOUT_MS,
} from "./delivery.ts";
import type { NextDelivery, Outbox } from "./outbox.ts";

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
  /** Disables this webhook, whose receiver wants no more messages. */
  disable: (webhook: string, why: string) => void;
}

export class Deliverer {
  readonly #options: DelivererOptions;
  /** The attempts that are in flight, by webhook. */
  readonly #running = new Map<string, AbortController>();
  /** The wall time at which to check the outbox again, or null while nothing is pending. */
  #nextCheckMs: number | null = null;
  /** The newest wall time that was seen. */
  #latestMs = 0;

  constructor(options: DelivererOptions) {
    this.#options = options;
  }

  /** Starts the deliveries that are due. It does not read the database while none is pending. Spec: HOOK-1, HOOK-2 */
  deliverDue(): void {
    const { outbox } = this.#options;
    const nowMs = this.#options.wallMs();
    this.#handleClockStep(nowMs);
    const isTime = this.#nextCheckMs !== null && nowMs >= this.#nextCheckMs;
    if (!outbox.takeChange() && !isTime) return;
    const deliveries = outbox.nextDeliveries(nowMs);
    for (const delivery of deliveries) {
      const mayStart = !this.#running.has(delivery.webhook) && this.#running.size < MAX_CONCURRENT;
      if (mayStart && delivery.nextTryWallMs <= nowMs) void this.#deliver(delivery);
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
    const aborted = webhook === undefined ? [...this.#running.keys()] : [webhook];
    for (const id of aborted) this.#running.get(id)?.abort();
  }

  /** Call this after the outbox was replaced by another coordinator's. */
  reset(): void {
    this.abort();
    this.#latestMs = 0;
  }

  /**
   * Makes one attempt to send a delivery, and records the outcome unless the attempt was aborted. The webhook is marked
   * as busy meanwhile, because its deliveries are sent one at a time to keep them in order. Spec: HOOK-1
   */
  async #deliver(delivery: NextDelivery): Promise<void> {
    const { allowInsecure, wallMs, record } = this.#options;
    const controller = new AbortController();
    this.#running.set(delivery.webhook, controller);
    const failure = await sendWebhook(delivery, { wallMs: wallMs(), allowInsecure, signal: controller.signal });
    this.#running.delete(delivery.webhook);
    if (controller.signal.aborted) {
      // A delivery to another webhook may have been waiting for a free slot.
      this.#nextCheckMs = wallMs();
      return;
    }
    record(() => this.#recordEnd(delivery, failure));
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
    if (isGone) disable(delivery.webhook, error);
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
