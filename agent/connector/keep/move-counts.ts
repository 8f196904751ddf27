/** Counts the sessions that have moved, and those that were cut, by reason. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { CutCount } from "#shared/domain/messages.ts";

export class MoveCounts {
  moved = 0;
  readonly #cut = new Map<CutReason, number>();

  get cut(): (CutCount & { reason: CutReason })[] {
    return [...this.#cut].map(([reason, count]) => ({ reason, count }));
  }

  add(outcome: CutReason | "moved", count = 1): void {
    if (outcome === "moved") this.moved += count;
    else this.#cut.set(outcome, (this.#cut.get(outcome) ?? 0) + count);
  }
}
