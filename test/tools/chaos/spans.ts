/** When faults have lasted, and when clients could not write. */
import { computeTcpWaitMs } from "../../support/harness/hosts/disturbances/harm.ts";
import { entriesOf, type Entry } from "./history.ts";

export interface FaultSpan {
  fault: string;
  host: string;
  role: string | undefined;
  fromMs: number;
  /** The same as `fromMs` for a fault that gets no repair. */
  toMs: number;
}

/** With these, the pair's coordinator hears nobody. */
const OF_ABSENCE = new Set(["absent", "answer-429", "power-off-all"]);

export function listFaultSpans(history: readonly Entry[]): FaultSpan[] {
  const [faults, repairs] = [entriesOf(history, "fault"), entriesOf(history, "repair")];
  return faults.map((struck) => {
    const fromMs = struck.atMs;
    const findNext = (entries: { fault: string; host: string; atMs: number }[]) =>
      entries.find(({ fault, host, atMs }) => fault === struck.fault && host === struck.host && atMs > fromMs)?.atMs;
    const toMs = findNext(repairs) ?? fromMs;
    return {
      fault: struck.fault,
      host: struck.host,
      role: struck.role,
      fromMs,
      toMs: toMs <= (findNext(faults) ?? Infinity) ? toMs : fromMs,
    };
  });
}

export function listAbsences(history: readonly Entry[]): FaultSpan[] {
  return listFaultSpans(history).filter(({ fault }) => OF_ABSENCE.has(fault));
}

/**
 * The times after a disturbance in which packets flow again, but the pair's clients still wait for TCP to resend
 * theirs. Their silence then says nothing about the servers, and a coordinator that is polled rarely cannot see it.
 */
export function listRetransmissionWaits(history: readonly Entry[]): { fromMs: number; toMs: number }[] {
  if (!entriesOf(history, "start")[0]?.pair) return [];
  return entriesOf(history, "disturbance").map(({ fromMs, cost: { droppedMs = 0 } }) => ({
    fromMs: fromMs + droppedMs,
    toMs: fromMs + computeTcpWaitMs(droppedMs),
  }));
}

/** When the episode of that moment began: the last time at which all was well. */
export function findEpisodeStartMs(history: readonly Entry[], atMs: number): number {
  return entriesOf(history, "well").findLast((well) => well.atMs <= atMs)?.atMs ?? 0;
}

/** The faults from the beginning of the episode in which `fromMs` lies, up to `toMs`. */
export function listEpisodeFaults(history: readonly Entry[], fromMs: number, toMs = fromMs): FaultSpan[] {
  const startMs = findEpisodeStartMs(history, fromMs);
  return listFaultSpans(history).filter((span) => startMs <= span.fromMs && span.fromMs <= toMs);
}

/** The times, longer than `minMs`, in which no client's write was acknowledged, through a connector or directly. */
export function listPauses(history: readonly Entry[], minMs: number): { fromMs: number; toMs: number }[] {
  const times = [...entriesOf(history, "write"), ...entriesOf(history, "end")]
    .map(({ atMs }) => atMs)
    .toSorted((a, b) => a - b);
  return times
    .map((toMs, index) => ({ fromMs: times[index - 1] ?? toMs, toMs }))
    .filter(({ fromMs, toMs }) => toMs - fromMs > minMs);
}
