/** Computes the charts' data series from samples. */
import type { Sample } from "#shared/protocol/api.ts";

/** A longer time between two samples means that nothing was measured in between. */
const GAP_MS = 30_000;

/** How fast the primary's log grew up to each sample, in bytes per second; null where two cannot be compared. */
export function logGrowth(samples: readonly Sample[], gapMs = GAP_MS): (number | null)[] {
  return samples.map((sample, index) => {
    const before = samples[index - 1];
    if (!before || sample.logBytes === null || before.logBytes === null) return null;
    const ms = sample.wallMs - before.wallMs;
    if (sample.primary !== before.primary || ms <= 0 || ms > gapMs) return null;
    return (Math.max(0, sample.logBytes - before.logBytes) * 1_000) / ms;
  });
}

/** Inserts an empty sample in each gap, so that no line is drawn across it. */
export function withGaps(samples: readonly Sample[], gapMs = GAP_MS): Sample[] {
  return samples.flatMap((sample, index) => {
    const isLast = (samples[index + 1]?.wallMs ?? 0) - sample.wallMs > gapMs;
    return isLast ? [sample, { wallMs: sample.wallMs + 1, primary: null, logBytes: null, latencyMs: {} }] : [sample];
  });
}

/** Returns the times at which a different member was first seen as the primary. */
export function findPrimaryChanges(samples: readonly Sample[]): number[] {
  const times: number[] = [];
  let last: string | null = null;
  for (const { primary, wallMs } of samples) {
    if (primary !== null && last !== null && primary !== last) times.push(wallMs);
    last = primary ?? last;
  }
  return times;
}
