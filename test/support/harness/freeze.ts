/** Freezes and resumes processes. To other hosts this looks like a paused virtual machine. */
import { randomInt } from "node:crypto";
import { processState, signal } from "../../../agent/os/processes.ts";
import { notYet, until } from "./until.ts";

const FREEZE_MS = 5_000;
const POLL_EVERY_MS = 1;

/**
 * Sends SIGSTOP to the processes that `find` returns, and returns their pids. It repeats until all are stopped, because
 * a process may start between two checks.
 */
export function freezeAll(what: string, find: () => number[]): Promise<number[]> {
  return until(what, { deadlineMs: FREEZE_MS, everyMs: POLL_EVERY_MS }, () => {
    const pids = find();
    const running = pids.filter((pid) => processState(pid) !== "T");
    for (const pid of running) signal(pid, "SIGSTOP");
    return running.length === 0 ? pids : notYet(`processes ${running.join(", ")} still move`);
  });
}

/** Sends SIGCONT to each process in random order, so that no test depends on the order. */
export function thawAll(pids: readonly number[]): void {
  for (const pid of shuffled(pids)) signal(pid, "SIGCONT");
}

function shuffled(pids: readonly number[]): number[] {
  const left = [...pids];
  return pids.flatMap(() => left.splice(randomInt(left.length), 1));
}
