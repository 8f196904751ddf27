/** Stops a read-only server cleanly. No lease bounds this stop, so it may take as long as the server keeps writing. */
import { setTimeout as pause } from "node:timers/promises";
import { Deadline } from "../../../deadline.ts";
import type { EngineOutcome } from "../../engine.ts";
import { isAlive, processState, serverProcesses, signal, titleOf } from "../../host/processes.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import { workOf } from "../host/recovery-progress.ts";
import { fenceServer } from "./fence.ts";

const LOOK_EVERY_MS = 5;
const PROGRESS_EVERY_MS = 200;
const FORCE = { fastMs: 0, killMs: 5_000, deadlineMs: 10_000 };

/**
 * A fast shutdown, and a fence once the server has done nothing for `idleMs`. Its last restartpoint can take minutes. If
 * that were cut short, the next start would replay the same WAL again, and `pg_rewind` could never begin. The task's
 * `deadline` begins again with each progress.
 * Spec: RESTART-1
 */
export async function stopInOrder(
  dataDirectory: string,
  { idleMs, deadline }: { idleMs: number; deadline: Deadline },
): Promise<EngineOutcome> {
  const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
  if (postmaster !== null && processState(postmaster) !== "T") {
    signal(postmaster, "SIGINT");
    const [idle, nextCheck] = [new Deadline(idleMs), new Deadline(PROGRESS_EVERY_MS)];
    let before: string | null = null;
    while (isAlive(postmaster) && !idle.isOver) {
      await pause(LOOK_EVERY_MS);
      if (!nextCheck.isOver) continue;
      nextCheck.beginAgain();
      const work = serverProcesses(dataDirectory).filter(isWriter).map(workOf).join("\n");
      if (before !== null && work !== before) for (const each of [idle, deadline]) each.beginAgain();
      before = work;
    }
  }
  return fenceServer(dataDirectory, FORCE);
}

function isWriter(pid: number): boolean {
  return /^postgres: (?:.*: )?(?:checkpointer|startup)\b/.test(titleOf(pid));
}
