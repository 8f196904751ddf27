/**
 * Sends the outbox's pending deliveries in the background, so that no request waits for a receiver.
 *
 * Each webhook has only one delivery in flight, normally the oldest, so that events arrive in order. A failing delivery
 * does not delay other webhooks. Only this instance of the object knows what is in flight. The next instance finds that
 * delivery still pending, and sends it again.
 */
import { type Failed, LONGEST_ASKED_MS, retryDelayMs, send, TRY_MS } from "./delivery.ts";
import type { NextDelivery, Outbox } from "./outbox.ts";

const MAX_AT_ONCE = 4;
/** After this time an attempt has ended, or the instance that made it has. */
const BACKSTOP_MS = TRY_MS + 5_000;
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
  #lookAtMs: number | null = null;
  /** The newest wall time that was seen. */
  #latestMs = 0;

  constructor(options: DelivererOptions) {
    this.#options = options;
  }

  /** Starts the deliveries that are due. It does not read the database while none is pending. Spec: HOOK-1, HOOK-2 */
  deliverDue(): void {
    const { outbox } = this.#options;
    const nowMs = this.#options.wallMs();
    this.#followClock(nowMs);
    const isTime = this.#lookAtMs !== null && nowMs >= this.#lookAtMs;
    if (!outbox.takeChange() && !isTime) return;
    const deliveries = outbox.nextDeliveries(nowMs);
    for (const delivery of deliveries) {
      const mayStart = !this.#running.has(delivery.webhook) && this.#running.size < MAX_AT_ONCE;
      if (mayStart && delivery.nextTryWallMs <= nowMs) void this.#try(delivery);
    }
    this.#lookAtMs = deliveries.length === 0 ? null : Math.min(...deliveries.map((next) => lookAtMs(next, nowMs)));
  }

  /** Makes pending deliveries due if the clock was set back, because they would otherwise wait that much longer. */
  #followClock(nowMs: number): void {
    const isFirst = this.#latestMs === 0;
    if (isFirst || nowMs < this.#latestMs - CLOCK_STEP_MS) {
      this.#options.outbox.bringForward(isFirst ? nowMs + LONGEST_ASKED_MS : nowMs, nowMs);
      this.#lookAtMs = nowMs;
      this.#latestMs = nowMs;
    }
    this.#latestMs = Math.max(this.#latestMs, nowMs);
  }

  /** The wall time by which the object must wake for a delivery, or null while nothing is pending. */
  dueMs(): number | null {
    return this.#lookAtMs;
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

  /** Spec: HOOK-1 */
  async #try(delivery: NextDelivery): Promise<void> {
    const { allowInsecure, wallMs, record } = this.#options;
    const controller = new AbortController();
    this.#running.set(delivery.webhook, controller);
    const failed = await send(delivery, { wallMs: wallMs(), allowInsecure, signal: controller.signal });
    this.#running.delete(delivery.webhook);
    if (controller.signal.aborted) {
      // A delivery to another webhook may have been waiting for a free slot.
      this.#lookAtMs = wallMs();
      return;
    }
    record(() => this.#recordEnd(delivery, failed));
  }

  /** Spec: HOOK-4 */
  #recordEnd(delivery: NextDelivery, failed: Failed | null): void {
    const { outbox, disable } = this.#options;
    const wallMs = this.#options.wallMs();
    if (failed === null) return outbox.markDelivered(delivery, wallMs);
    const { error, isGone } = failed;
    const delayMs = retryDelayMs(failed, delivery.template, delivery.tries + 1);
    const nextTryWallMs = delayMs === null ? null : wallMs + delayMs;
    outbox.markFailed(delivery, { error, wallMs, nextTryWallMs });
    if (isGone) disable(delivery.webhook, error);
  }
}

/**
 * Returns when to check the outbox again for this delivery. A delivery that is due is in flight, or waits for another
 * to end. The end of each attempt triggers a check, and the backstop covers the case that it does not.
 */
function lookAtMs({ nextTryWallMs }: NextDelivery, nowMs: number): number {
  return nextTryWallMs <= nowMs ? nowMs + BACKSTOP_MS : nextTryWallMs;
}
