/** Distributes test files among shards that take equally long. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Job, singleJobs } from "./jobs.ts";

/** With this many, each shard takes about half an hour. `.github/workflows/ci.yml` has the same number. */
export const SHARDS = 12;

export const SHARDS_FILE = join(import.meta.dirname, "shards.json");

/**
 * Each shard's files are recorded, so that a fix which adds a test does not move other files, and the failed shard can
 * be run again.
 */
const RECORDED = JSON.parse(readFileSync(SHARDS_FILE, "utf8")) as string[][];

export interface Shard {
  files: string[];
  /** The expected duration on two cores, from the recorded times. */
  seconds: number;
}

/**
 * A file stays in its `recorded` shard. The other files are assigned longest first, each to the shard that is shortest
 * so far.
 */
export function buildShards(files: string[], count: number, recorded = count === SHARDS ? RECORDED : []): Shard[] {
  const shards = Array.from({ length: count }, (): Shard => ({ files: [], seconds: 0 }));
  const findRecordedShard = (job: Job) => recorded.findIndex((names) => job.files.some((file) => names.includes(file)));
  for (const job of singleJobs(files).toSorted(
    (a, b) => findRecordedShard(b) - findRecordedShard(a) || computeCost(b) - computeCost(a),
  )) {
    const shard =
      shards[findRecordedShard(job)] ?? shards.reduce((least, each) => (each.seconds < least.seconds ? each : least));
    shard.files.push(...job.files);
    shard.seconds += computeCost(job);
  }
  return shards;
}

/** Returns the files of the shard that `text` names, such as `2/8`. Returns null if it names no valid shard. */
export function shardNamed(files: string[], text: string): string[] | null {
  const [shard = 0, count = 0] = /^(\d{1,3})\/(\d{1,3})$/.exec(text.trim())?.slice(1).map(Number) ?? [];
  return shard < 1 || shard > count ? null : (buildShards(files, count)[shard - 1]?.files ?? null);
}

/** Returns the seconds that a job adds to a run on two cores. */
function computeCost({ cores, seconds }: Job): number {
  return (seconds * Math.max(cores, 1)) / 2;
}
