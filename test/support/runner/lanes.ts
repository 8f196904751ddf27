/** Runs jobs from one queue, and no more at a time than the machine carries. */
import { availableParallelism, totalmem } from "node:os";

/** Three servers of MySQL, with agents and coordinator. */
const BYTES_PER_LANE = 2 * 2 ** 30;
const MAX_LANES = 4;

export interface Needs {
  /** A cluster needs one. A job with none has no deadline, and does with the processor time that the others leave. */
  cores: number;
  /** What it shares with no other running job. */
  locks: string[];
}

/** One for each core that has the memory for a cluster. */
export function lanesHere(): number {
  return Math.max(1, Math.min(availableParallelism(), Math.floor(totalmem() / BYTES_PER_LANE), MAX_LANES));
}

/** Whenever a job ends, starts all that fit, in the order of the queue. */
export async function runInLanes<Job extends Needs>(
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

function fits(job: Needs, running: Needs[], lanes: number): boolean {
  if (running.length === 0) return true;
  const used = running.reduce((sum, { cores }) => sum + cores, 0);
  const computing = running.filter(({ cores }) => cores === 0).length;
  // Clusters leave their cores idle while they wait, so one job more can compute. Not beside one that uses them all.
  if (job.cores === 0) return used + computing < lanes || (computing === 0 && running.every(({ cores }) => cores < 2));
  return used + job.cores <= lanes && running.every(({ locks }) => !locks.some((lock) => job.locks.includes(lock)));
}
