/** Deals test files into shards that take equally long. */
import { type Job, singleJobs } from "./jobs.ts";

/** Enough for half an hour each. `.github/workflows/ci.yml` has the same number. */
export const SHARDS = 8;

export interface Shard {
  files: string[];
  /** By the recorded times, on two cores. */
  seconds: number;
}

/** The longest file goes to the shortest shard, until none is left. */
export function shardsOf(files: string[], count: number): Shard[] {
  const shards = Array.from({ length: count }, (): Shard => ({ files: [], seconds: 0 }));
  for (const job of singleJobs(files).toSorted((a, b) => shareOf(b) - shareOf(a))) {
    const shortest = shards.reduce((least, shard) => (shard.seconds < least.seconds ? shard : least));
    shortest.files.push(...job.files);
    shortest.seconds += shareOf(job);
  }
  return shards;
}

/** The files of the shard that is named like `2/8`. Null if the text names none. */
export function shardNamed(files: string[], text: string): string[] | null {
  const [shard = 0, count = 0] = /^(\d{1,3})\/(\d{1,3})$/.exec(text.trim())?.slice(1).map(Number) ?? [];
  return shard < 1 || shard > count ? null : (shardsOf(files, count)[shard - 1]?.files ?? null);
}

/** What a job adds to the time of a machine with two cores. */
function shareOf({ cores, seconds }: Job): number {
  return (seconds * Math.max(cores, 1)) / 2;
}
