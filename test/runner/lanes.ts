/** Runs jobs from one queue in two lanes, and beside them one that mostly waits and one that only computes. */

/** One for each core of CI. */
const LANES = 2;

export interface Limits {
  /** What it shares with no other running job. */
  locks: string[];
  /** It has no deadline, so it can do with the processor time that the lanes leave. */
  isComputing: boolean;
  /** It leaves the processors idle most of the time. */
  isWaiting: boolean;
  /** Nothing runs beside it. */
  isAlone?: boolean;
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
  if ([job, ...running].some(({ isAlone }) => isAlone === true)) return running.length === 0;
  const inLanes = running.filter(({ isComputing }) => !isComputing);
  if (job.isComputing) return inLanes.length === running.length || running.length < LANES;
  const lanes = [job, ...inLanes].some(({ isWaiting }) => isWaiting) ? LANES + 1 : LANES;
  return inLanes.length < lanes && running.every(({ locks }) => !locks.some((lock) => job.locks.includes(lock)));
}
