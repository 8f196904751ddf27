/** Runs jobs from one queue in several lanes. */

export interface Limits {
  /** How many jobs may run while this one does, itself included. */
  lanes: number;
  /** What it shares with no other running job. */
  locks: string[];
}

/** Whenever a job ends, starts all that fit, in the order of the queue. */
export async function runInLanes<Job extends Limits>(jobs: Job[], run: (job: Job) => Promise<void>): Promise<void> {
  const waiting = new Set(jobs);
  const running = new Map<Job, Promise<Job>>();
  while (waiting.size + running.size > 0) {
    for (const job of waiting) {
      if (!fits(job, [...running.keys()])) continue;
      waiting.delete(job);
      running.set(
        job,
        run(job).then(() => job),
      );
    }
    running.delete(await Promise.race(running.values()));
  }
}

function fits(job: Limits, running: Limits[]): boolean {
  return running.every(
    ({ lanes, locks }) =>
      running.length < Math.min(lanes, job.lanes) && !locks.some((lock) => job.locks.includes(lock)),
  );
}
