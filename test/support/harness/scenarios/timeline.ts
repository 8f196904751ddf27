/** Shows where the time of one run goes: the coordinator's events, timed from the fault or command. */
import type { EventLine } from "#shared/protocol/api.ts";

export interface TimelineEntry {
  /** Milliseconds after the fault, or the command. */
  afterMs: number;
  text: string;
}

/** Merges the coordinator's events with the entries in `others`, oldest first. */
export function buildTimeline(
  events: readonly EventLine[],
  beganWallMs: number,
  others: readonly TimelineEntry[],
): TimelineEntry[] {
  const entries = events.map(({ wallMs, kind, data }) => ({
    afterMs: wallMs - beganWallMs,
    text: `${kind} ${formatData(data)}`.trim(),
  }));
  return [...entries, ...others].toSorted((a, b) => a.afterMs - b.afterMs);
}

/** One line per entry, with aligned numbers. */
export function renderTimeline(entries: readonly TimelineEntry[]): string {
  return entries.map(({ afterMs, text }) => `${afterMs.toFixed(0).padStart(7)} ms  ${text}\n`).join("");
}

function formatData(data: Record<string, unknown>): string {
  return Object.entries(data)
    .map(([key, value]) => `${key}=${typeof value === "string" ? value : JSON.stringify(value)}`)
    .join(" ");
}
