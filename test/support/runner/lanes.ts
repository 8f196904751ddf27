/**
 * Runs jobs from one queue in parallel, but no more at a time than the machine can handle. A lane is the capacity for
 * one test cluster.
 */
import { availableParallelism, cpus, freemem, totalmem } from "node:os";
import { setTimeout as pause } from "node:timers/promises";

/** The memory for three MySQL servers with their agents and a coordinator. */
const BYTES_PER_LANE = 2 * 2 ** 30;
const MAX_LANES = 4;
/**
 * Most slow tests wait for timeouts, so this many can share a lane. More would make a run longer: a waiting cluster
 * still needs a quarter of a core for its polls and writers, and jobs that start in a quiet moment stay for minutes.
 */
const MAX_JOBS_PER_LANE = 2;
/** In this time a new job has begun to use the CPU. */
const SAMPLE_MS = 8_000;
const MIN_IDLE_CORES = 0.4;

export interface JobNeeds {
  /** A cluster needs one core. A job that needs 0 has no timeout, and uses the CPU time that the others leave. */
  cores: number;
  /** No two running jobs may hold the same lock. */
  locks: string[];
}

/** Returns one lane for each core, as far as there is memory for that many clusters. */
export function countLanes(): number {
  return Math.max(1, Math.min(availableParallelism(), Math.floor(totalmem() / BYTES_PER_LANE), MAX_LANES));
}

/** Watches the machine for some seconds, and returns whether it has had room for another cluster. */
export async function hasSpareRoom(): Promise<boolean> {
  // Jobs at the lowest priority give way to a cluster, so their time counts as idle.
  const readIdleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle + times.nice, 0);
  const beforeMs = readIdleMs();
  await pause(SAMPLE_MS, undefined, { ref: false });
  return (readIdleMs() - beforeMs) / SAMPLE_MS >= MIN_IDLE_CORES && freemem() > 3 * BYTES_PER_LANE;
}

/**
 * Whenever a job ends, starts all waiting jobs that fit, in the order of the queue. Each time that `hasRoom` returns
 * true, one more job starts although the lanes are taken.
 */
export async function runInLanes<Job extends JobNeeds>(
  jobs: Job[],
  lanes: number,
  run: (job: Job) => Promise<void>,
  hasRoom?: () => Promise<boolean>,
): Promise<void> {
  const waiting = new Set(jobs);
  const running = new Map<Job, Promise<Job>>();
  const start = (job: Job): void => {
    waiting.delete(job);
    running.set(
      job,
      run(job).then(() => job),
    );
  };
  while (waiting.size + running.size > 0) {
    for (const job of waiting) if (fits(job, [...running.keys()], lanes)) start(job);
    const news = await Promise.race([...running.values(), ...(hasRoom ? [hasRoom()] : [])]);
    if (typeof news !== "boolean") running.delete(news);
    if (news !== true || [...running.keys()].some(({ cores }) => cores > 1)) continue;
    const extra = [...waiting].find(
      (job) => job.cores === 1 && fits(job, [...running.keys()], lanes * MAX_JOBS_PER_LANE),
    );
    if (extra) start(extra);
  }
}

function fits(job: JobNeeds, running: JobNeeds[], lanes: number): boolean {
  if (running.length === 0) return true;
  const used = running.reduce((sum, { cores }) => sum + cores, 0);
  const computing = running.filter(({ cores }) => cores === 0).length;
  // Clusters leave their cores idle while they wait, so one computing job may run on top of them. That does not apply
  // while a job uses two cores.
  if (job.cores === 0) return used + computing < lanes || (computing === 0 && running.every(({ cores }) => cores < 2));
  return used + job.cores <= lanes && running.every(({ locks }) => !locks.some((lock) => job.locks.includes(lock)));
}
