/** Whether agents and coordinators use more and more of something. */
import { median } from "../../harness/figures.ts";
import type { Sample } from "./history.ts";

/** In less time, warming up cannot be told from a leak. */
export const MIN_SPAN_MS = 15 * 60_000;
const MIN_SAMPLES = 8;

/** How much each may grow and still be flat. */
const TOLERATED = {
  rssKb: (early: number) => early * 0.2,
  descriptors: () => 10,
  stateKb: () => 4_096,
};

export interface Trend {
  host: string;
  resource: keyof typeof TOLERATED;
  /** The median of each quarter of the samples. */
  quarters: number[];
  longestLifeMs: number;
  verdict: "flat" | "grows" | "too short";
}

/** A restart hides a leak, so each process that has lived long enough is also judged alone. */
export function trendsOf(samples: readonly Sample[]): Trend[] {
  return [...new Set(samples.map(({ host }) => host))].toSorted().flatMap((host) => {
    const all = samples.filter((sample) => sample.host === host);
    const lives = [...new Set(all.map(({ life }) => life))].map((life) => all.filter((sample) => sample.life === life));
    const judged = [all, ...lives].filter((series) => spanOf(series) >= MIN_SPAN_MS && series.length >= MIN_SAMPLES);
    return (Object.keys(TOLERATED) as Trend["resource"][]).map((resource) => {
      const growing = judged
        .map((series) => quartersOf(series, resource))
        .find(([, early = 0, , late = 0]) => late - early > TOLERATED[resource](early));
      const verdict = judged.length === 0 ? "too short" : growing ? "grows" : "flat";
      return {
        host,
        resource,
        quarters: growing ?? quartersOf(all, resource),
        longestLifeMs: Math.max(...lives.map(spanOf)),
        verdict,
      };
    });
  });
}

function quartersOf(series: Sample[], resource: Trend["resource"]): number[] {
  const [values, size] = [series.map((sample) => sample[resource]), series.length / 4];
  return [0, 1, 2, 3].map((index) => median(values.slice(Math.floor(index * size), Math.ceil((index + 1) * size))));
}

function spanOf(series: Sample[]): number {
  return (series.at(-1)?.atMs ?? 0) - (series[0]?.atMs ?? 0);
}
