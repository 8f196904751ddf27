/** Compares what `why` has forecast with what has happened when the primary then failed. */
import { clockOf, entriesOf, type Entry, UNKNOWN_SERVER } from "./history.ts";
import { findEpisodeStartMs, listFaultSpans } from "./spans.ts";

/** An older answer is no forecast of that failure. */
const MAX_FORECAST_AGE_MS = 6_000;
/** From when a silent primary is given up, for the election and a slow promotion. */
const TAKEOVER_MS = 32_000;

/** A forecast may announce a wait, and is then held to it. */
function parseWaitMs(detail: string): number {
  const [, minutes = 0, seconds = 0] = /for up to (?:(\d+) min )?(?:(\d+) s )?more/.exec(detail) ?? [];
  return (Number(minutes) * 60 + Number(seconds)) * 1_000;
}

/**
 * Judges the last forecast before each failure, and those that still name a successor while the host is off. A forecast is not judged
 * if something else changes before the outcome, or has changed too recently for the coordinator to know.
 */
export function wrongForecasts(history: readonly Entry[], heldBackMs: (atMs: number) => number): string[] {
  const pair = entriesOf(history, "start")[0]?.pair;
  if (!pair) return [];
  const [spans, forecasts] = [listFaultSpans(history), entriesOf(history, "forecast")];
  const writes = entriesOf(history, "write").filter(({ server }) => server !== UNKNOWN_SERVER);
  const failures = spans.filter(
    ({ role, fault }) => role === "primary" && ["power-off", "kill-server"].includes(fault),
  );
  return failures.flatMap((failure) => {
    const { host, fromMs, toMs } = failure;
    const changes = spans.flatMap((span) => (span === failure ? [] : [span.fromMs, span.toMs]));
    const startMs = findEpisodeStartMs(history, fromMs);
    // The server may still acknowledge writes while the fault is injected.
    const life = writes.findLast(({ atMs }) => atMs <= fromMs)?.life;
    const next = writes.find((write) => write.atMs > fromMs && (write.server !== host || write.life !== life));
    const nextMs = next?.atMs ?? entriesOf(history, "end")[0]?.atMs ?? fromMs;
    // A killed server may be started again, and a host that returns ends the wait by itself.
    const backMs = failure.fault === "power-off" ? toMs : Infinity;
    const judge = ({ atMs, successor, detail }: (typeof forecasts)[number]): string[] => {
      const dueMs = Math.max(atMs, fromMs) + pair.silentMs + TAKEOVER_MS + heldBackMs(fromMs) + parseWaitMs(detail);
      const sinceMs = Math.max(startMs, atMs - pair.silentMs);
      if (changes.some((changeMs) => sinceMs <= changeMs && changeMs <= Math.min(nextMs, dueMs))) return [];
      const said = `at ${clockOf(atMs)} \`why\` said "${detail}" ${host} failed at ${clockOf(fromMs)}, and`;
      if (successor === null)
        return next && next.server !== host && nextMs < backMs ? [`${said} ${next.server} took over`] : [];
      return Math.min(nextMs, backMs) > dueMs ? [`${said} nobody could write until ${clockOf(nextMs)}`] : [];
    };
    const before = forecasts.filter(({ atMs }) => fromMs - MAX_FORECAST_AGE_MS < atMs && atMs < fromMs).slice(-1);
    const meanwhile = forecasts.filter(({ atMs, successor }) => fromMs < atMs && atMs < toMs && successor !== null);
    return [...before, ...meanwhile].flatMap(judge).slice(0, 1);
  });
}
