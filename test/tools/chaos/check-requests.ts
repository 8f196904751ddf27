/** Judges how many requests the agents send to the coordinator, as the relay has counted them. */
import { clockOf, entriesOf, type Entry, FIRST_ID_AT_REST } from "./history.ts";
import { listFaultSpans } from "./spans.ts";

/** Cloudflare's free plan. */
const MAX_REQUESTS_A_DAY = 100_000;
const DAY_MS = 86_400_000;
/** A burst is too short to exceed the rate in each of so many slices in a row. */
const [SLICES, SLICE_MS] = [6, 10_000];

/**
 * Each fault, repair and change of the configuration may set off a burst, so only the times between them are judged. So may a
 * write between episodes: a replica that has restarted needs a recovery when it first opens a MEMORY table.
 */
export function costlyStates(history: readonly Entry[]): string[] {
  const counts = entriesOf(history, "requests");
  const spans = listFaultSpans(history);
  const configured = entriesOf(history, "change").flatMap(({ atMs, isDone }) => (isDone ? [] : atMs));
  const atRest = entriesOf(history, "write").flatMap(({ id, sentMs }) => (id >= FIRST_ID_AT_REST ? sentMs : []));
  const faults = spans.flatMap(({ fromMs, toMs }) => [fromMs, toMs]);
  const changes = [0, ...configured, ...atRest, ...faults].toSorted((a, b) => a - b);
  const countADay = (fromMs: number, ms: number): number => {
    const within = counts.filter(({ atMs }) => fromMs < atMs && atMs <= fromMs + ms);
    return Math.round((within.reduce((sum, { count }) => sum + count, 0) * DAY_MS) / ms);
  };
  return changes.flatMap((changeMs, index) => {
    const untilMs = changes[index + 1] ?? counts.at(-1)?.atMs ?? 0;
    for (let toMs = changeMs + SLICE_MS, slices = 0; toMs <= untilMs; toMs += SLICE_MS) {
      slices = countADay(toMs - SLICE_MS, SLICE_MS) > MAX_REQUESTS_A_DAY ? slices + 1 : 0;
      if (slices < SLICES) continue;
      const fromMs = toMs - SLICES * SLICE_MS;
      const last = spans.findLast((span) => span.fromMs <= fromMs);
      const after = last ? `, after ${last.fault} of ${last.host}` : "";
      return `from ${clockOf(fromMs)} to ${clockOf(toMs)}${after}, the agents sent requests at ${countADay(fromMs, toMs - fromMs)} a day`;
    }
    return [];
  });
}
