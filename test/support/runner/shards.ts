/** Deals test files into shards that take equally long. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Job, singleJobs } from "./jobs.ts";

/** Enough for half an hour each. `.github/workflows/ci.yml` has the same number. */
export const SHARDS = 8;

export const SHARDS_FILE = join(import.meta.dirname, "shards.json");

/** Each shard's files, so that a repair which adds a test moves no other, and the shard that failed can be repeated. */
const RECORDED = JSON.parse(readFileSync(SHARDS_FILE, "utf8")) as string[][];

export interface Shard {
  files: string[];
  /** By the recorded times, on two cores. */
  seconds: number;
}

/** A file stays in its `recorded` shard. Of the others, the longest goes to the shortest shard, until none is left. */
export function shardsOf(files: string[], count: number, recorded = count === SHARDS ? RECORDED : []): Shard[] {
  const shards = Array.from({ length: count }, (): Shard => ({ files: [], seconds: 0 }));
  const indexOf = (job: Job) => recorded.findIndex((names) => job.files.some((file) => names.includes(file)));
  for (const job of singleJobs(files).toSorted((a, b) => indexOf(b) - indexOf(a) || shareOf(b) - shareOf(a))) {
    const shard = shards[indexOf(job)] ?? shards.reduce((least, each) => (each.seconds < least.seconds ? each : least));
    shard.files.push(...job.files);
    shard.seconds += shareOf(job);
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
