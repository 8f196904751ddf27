/** Finds failovers that did not happen, although they would have lost nothing. Spec: SYNC-15 */
import { clockOf, entriesOf, type Entry } from "./history.ts";
import { type FaultSpan, listEpisodeFaults, listFaultSpans } from "./spans.ts";

/** The slowest timing gives up a silent primary after this time. */
const SILENT_MS = 22_000;
/** For the election and a slow promotion. */
const TAKEOVER_MS = 32_000;
/** A fault may need this long to have an effect. */
const EFFECT_MS = 3_000;
/** A pause of the clients shows that commits wait if it is this long, and still well below `degradeMs`. */
const WAITING = { minMs: 2_000, maxMs: 10_000 };
/** With these faults a member's agent is not heard. No timing gives it up sooner than after `afterMs`. */
const SILENCE = { faults: ["power-off", "freeze-host", "isolate"], afterMs: 12_000 };

export function needlessRefusals(history: readonly Entry[], heldBackMs: (atMs: number) => number): string[] {
  const [start] = entriesOf(history, "start");
  if (!start || start.mayLose) return [];
  const failures = listFaultSpans(history).filter(({ role, fault }) => role === "primary" && fault === "power-off");
  return failures.flatMap(({ host, fromMs, toMs }) => {
    const others = listEpisodeFaults(history, fromMs, toMs).filter(
      (span) => span.host !== host || span.fromMs !== fromMs,
    );
    // Without the coordinator nobody is promoted.
    if (others.some((span) => !start.members.includes(span.host))) return [];
    if (start.pair && mayHaveDegraded(history, others, fromMs)) return [];
    if (start.members.every((name) => name === host || wasSilent(others, name, fromMs))) return [];
    const calmMs = Math.max(fromMs, ...others.map((span) => span.toMs));
    const whole = entriesOf(history, "copy").find(
      ({ server, atMs, isWhole }) => isWhole && server !== host && calmMs < atMs && atMs < toMs,
    );
    if (!whole) return [];
    const dueMs = Math.max(fromMs + SILENT_MS, whole.atMs) + TAKEOVER_MS + heldBackMs(fromMs);
    const hasWritten = entriesOf(history, "write").some(({ atMs }) => whole.atMs < atMs && atMs <= dueMs);
    if (toMs <= dueMs || hasWritten) return [];
    return `${host} was lost at ${clockOf(fromMs)}, ${whole.server} had every row at ${clockOf(whole.atMs)}, and nobody could write by ${clockOf(dueMs)}`;
  });
}

/**
 * Whether a member had been silent for so long that the primary may have learned of it. A primary that nobody could
 * replace continues without a lease, so its own silence does not prove that it has stopped. Spec: ALONE-6
 */
function wasSilent(faults: readonly FaultSpan[], member: string, failureMs: number): boolean {
  return faults.some(
    ({ host, fault, fromMs, toMs }) =>
      host === member && SILENCE.faults.includes(fault) && fromMs + SILENCE.afterMs <= failureMs && failureMs < toMs,
  );
}

/**
 * Whether the pair's primary may have been allowed to commit alone. Its replica may then have every row by chance, which no
 * coordinator can know. That is ruled out if the replica had no fault, or if clients have waited since its first one.
 */
function mayHaveDegraded(history: readonly Entry[], faults: readonly FaultSpan[], failureMs: number): boolean {
  const troubleMs = faults[0]?.fromMs ?? Infinity;
  if (troubleMs > failureMs) return false;
  const lastWriteMs = entriesOf(history, "write").findLast(({ atMs }) => atMs <= failureMs)?.atMs ?? 0;
  const waitedMs = failureMs - lastWriteMs;
  return lastWriteMs > troubleMs + EFFECT_MS || waitedMs < WAITING.minMs || waitedMs > WAITING.maxMs;
}
