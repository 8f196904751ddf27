/**
 * Runs jobs from one queue in parallel, but no more at a time than the machine can handle. A lane is the capacity for
 * one test cluster.
 */
import { availableParallelism, totalmem } from "node:os";

/** The memory for three MySQL servers with their agents and a coordinator. */
const BYTES_PER_LANE = 2 * 2 ** 30;
const MAX_LANES = 4;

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

/** Whenever a job ends, starts all waiting jobs that fit, in the order of the queue. */
export async function runInLanes<Job extends JobNeeds>(
  jobs: Job[],
  lanes: number,
  run: (job: Job) => Promise<void>,
): Promise<void> {
  const waiting = new Set(jobs);
  const running = new Map<Job, Promise<Job>>();
  while (waiting.size + running.size > 0) {
    for (const job of waiting) {
      if (!fits(job, [...running.keys()], lanes)) continue;
      waiting.delete(job);
      running.set(
        job,
        run(job).then(() => job),
      );
    }
    running.delete(await Promise.race(running.values()));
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
