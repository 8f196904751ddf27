/**
 * Counts the writers' sessions that have ended with their server. Whether that was a failover shows only later, because
 * a server also ends sessions on purpose. Spec: KEEP-8
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { MoveCounts } from "./move-counts.ts";

/**
 * A report that the primary's agent sends just after its server has died may still call it writable. One that is this
 * much later than the end of a session shows that the server has outlived that session.
 */
export const REPORT_MARGIN_MS = 250;

export class EndedSessions {
  #counts = new MoveCounts();
  #firstMs = Infinity;

  add(reason: CutReason, nowMs: number): void {
    this.#counts.add(reason);
    this.#firstMs = Math.min(this.#firstMs, nowMs);
  }

  /** Forgets the sessions if `wasPrimarySeenAfter` says that their server has outlived them. */
  forgetIfOutlived(wasPrimarySeenAfter: (ms: number) => boolean): void {
    if (this.#firstMs < Infinity && wasPrimarySeenAfter(this.#firstMs + REPORT_MARGIN_MS)) this.take();
  }

  take(): MoveCounts {
    const counts = this.#counts;
    [this.#counts, this.#firstMs] = [new MoveCounts(), Infinity];
    return counts;
  }
}
