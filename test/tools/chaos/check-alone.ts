/** Judges what happens while no member hears a coordinator. Spec: ALONE-10, ALONE-11 */
import { clockOf, entriesOf, type Entry } from "./history.ts";
import { listFaultSpans } from "./spans.ts";

const OF_SILENCE = new Set(["absent", "answer-429", "unheard", "isolate-coordinators"]);
/** After these, all members run again. */
const OF_RESTARTS = new Set(["kill-server", "restart-service", "power-off-members"]);
/** A fault needs this long to have an effect, so earlier writes prove nothing. */
const EFFECT_MS = 15_000;
/** A shorter time without a further fault is not judged. */
const MIN_CALM_MS = 30_000;

export function missedResumptions(history: readonly Entry[]): string[] {
  const spans = listFaultSpans(history);
  const writes = entriesOf(history, "write").filter(({ via }) => via === "connector");
  return spans.flatMap(({ fault, host, fromMs, toMs }, index) => {
    const silence = spans.find((span) => OF_SILENCE.has(span.fault) && span.fromMs < fromMs && fromMs < span.toMs);
    const endMs = Math.min(silence?.toMs ?? 0, spans[index + 1]?.fromMs ?? Infinity);
    if (!OF_RESTARTS.has(fault) || endMs - toMs < MIN_CALM_MS) return [];
    if (writes.some(({ sentMs, atMs }) => sentMs > toMs + EFFECT_MS && atMs < endMs)) return [];
    return `no write for ${(endMs - toMs) / 1_000} s after ${fault} of ${host} at ${clockOf(fromMs)}`;
  });
}
