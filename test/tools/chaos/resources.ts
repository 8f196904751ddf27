/** Whether agents and coordinators use more and more of something. */
import { median } from "../../support/harness/figures.ts";
import type { Sample } from "./history.ts";

/** In less time, warming up cannot be told from a leak. */
export const MIN_SPAN_MS = 15 * 60_000;
const MIN_SAMPLES = 8;
/** A process has reached its working size by then: it collects its garbage once a minute. */
const WARM_MS = 2 * 60_000;
/** The default of `keep_rebuilds`. */
const KEPT_REBUILDS = 2;
/** V8 keeps the pages that a burst has freed, so resident memory moves in steps of 25 MB without any leak. */
const RSS_STEPS_KB = 65_536;

/** The most that each may reach, if it was `early` before. */
const LIMITS = {
  rssKb: (early: number) => early + Math.max(early * 0.2, 10_240),
  heapKb: (early: number) => early + Math.max(early * 0.2, 4_096),
  descriptors: (early: number) => early + 10,
  stateKb: (early: number) => early + 4_096,
  savedRebuilds: () => KEPT_REBUILDS,
};

export interface Trend {
  host: string;
  resource: keyof typeof LIMITS;
  /** The median of each quarter of the samples. */
  quarters: number[];
  longestLifeMs: number;
  verdict: "flat" | "grows" | "too short";
}

/** A restart hides a leak, so each process that has lived long enough is also judged alone. */
export function trendsOf(samples: readonly Sample[]): Trend[] {
  return [...new Set(samples.map(({ host }) => host))].toSorted().flatMap((host) => {
    const hasSaved = samples.some((sample) => sample.host === host && sample.savedRebuilds > 0);
    const resources = (Object.keys(LIMITS) as Trend["resource"][]).filter(
      (each) => each !== "savedRebuilds" || hasSaved,
    );
    const hasHeap = samples.some((sample) => sample.host === host && sample.heapKb !== undefined);
    return resources.flatMap((resource): Trend | [] => {
      const all = (resource === "rssKb" ? byPeakRole(samples) : samples).filter(
        (sample) => sample.host === host && sample[resource] !== undefined,
      );
      if (all.length === 0) return [];
      const lives = [...new Set(all.map(({ life }) => life))].map((life) =>
        all.filter((sample) => sample.life === life),
      );
      // A young process is not like an old one, and chance decides in which quarter it is.
      const alike = resource === "rssKb" ? all.filter((sample) => ageOf(sample, samples) >= WARM_MS) : all;
      const judged = (resource === "heapKb" ? lives : [alike, ...lives]).filter(
        (series) => spanOf(series) >= MIN_SPAN_MS && series.length >= MIN_SAMPLES,
      );
      // Beside the heap, resident memory only has to show what leaks outside of it, or in another process.
      const limitOf = resource === "rssKb" && hasHeap ? (early: number) => early + RSS_STEPS_KB : LIMITS[resource];
      const growing = judged
        .map((series) => quartersOf(series, resource))
        .find(([, early = 0, , late = 0]) => late > limitOf(early));
      const verdict = judged.length === 0 ? "too short" : growing ? "grows" : "flat";
      return {
        host,
        resource,
        quarters: growing ?? quartersOf(judged[0] ?? all, resource),
        longestLifeMs: Math.max(...lives.map(spanOf)),
        verdict,
      };
    });
  });
}

/** workerd keeps the memory that it has needed to decide, so a standby that has decided since its start counts as deciding. */
function byPeakRole(samples: readonly Sample[]): Sample[] {
  const deciding = new Map<string, string>();
  return samples.map((sample) => {
    if (!sample.host.endsWith(" as standby")) deciding.set(sample.life, sample.host);
    return { ...sample, host: deciding.get(sample.life) ?? sample.host };
  });
}

function quartersOf(series: Sample[], resource: Trend["resource"]): number[] {
  const [values, size] = [series.map((sample) => sample[resource] ?? 0), series.length / 4];
  return [0, 1, 2, 3].map((index) => median(values.slice(Math.floor(index * size), Math.ceil((index + 1) * size))));
}

/** Since its process was first sampled. */
function ageOf({ life, atMs }: Sample, samples: readonly Sample[]): number {
  return atMs - (samples.find((first) => first.life === life)?.atMs ?? atMs);
}

function spanOf(series: Sample[]): number {
  return (series.at(-1)?.atMs ?? 0) - (series[0]?.atMs ?? 0);
}
