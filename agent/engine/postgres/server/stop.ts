/** Clean shutdown of a server, and the checkpoints that shorten it. */
import { Deadline } from "../../../os/deadline.ts";
import type { EngineOutcome } from "../../engine.ts";
import { isAlive, processState, serverProcesses, signal, readProcessTitle } from "../../../os/processes.ts";
import { tryFindPostmaster } from "../host/postmaster.ts";
import { readIoFingerprint } from "../host/recovery-progress.ts";
import { fenceServer } from "./fence.ts";
import { Refusal } from "../../refusal.ts";
import { repeat } from "../../../os/wait.ts";

const POLL_EVERY_MS = 5;
const PROGRESS_EVERY_MS = 200;
const FORCED_FENCE_LIMITS = { fastMs: 0, killMs: 5_000, deadlineMs: 10_000 };

/**
 * Requests a fast shutdown, and fences the server once it has exited or has made no progress for `idleMs`. Any progress
 * restarts the task's `deadline`, because the last restartpoint can take minutes. If that were interrupted, the next
 * start would replay the same WAL again, and pg_rewind could never begin. Spec: RESTART-1
 */
export async function stopCleanly(
  dataDirectory: string,
  { idleMs, deadline }: { idleMs: number; deadline: Deadline },
): Promise<EngineOutcome> {
  const postmaster = tryFindPostmaster(dataDirectory)?.pid ?? null;
  if (postmaster !== null && processState(postmaster) !== "T") {
    signal(postmaster, "SIGINT");
    const [idle, nextCheck] = [new Deadline(idleMs), new Deadline(PROGRESS_EVERY_MS)];
    let previousWork: string | null = null;
    await repeat({ everyMs: POLL_EVERY_MS, asLongAs: () => isAlive(postmaster) && !idle.isExpired }, () => {
      if (!nextCheck.isExpired) return;
      nextCheck.restart();
      const work = serverProcesses(dataDirectory).filter(isWriter).map(readIoFingerprint).join("\n");
      if (previousWork !== null && work !== previousWork) for (const each of [idle, deadline]) each.restart();
      previousWork = work;
    });
  }
  return fenceServer(dataDirectory, FORCED_FENCE_LIMITS);
}

function isWriter(pid: number): boolean {
  return /^postgres: (?:.*: )?(?:checkpointer|startup)\b/.test(readProcessTitle(pid));
}

/** After a checkpoint shorter than this, the shutdown checkpoint takes only a moment. */
const SHORT_MS = 200;
/** The longest that the shutdown in a switch may take (SWITCH-5). */
const LONGEST_MS = 3_000;
const CLEARLY_SHORTER = 0.8;

/**
 * Runs checkpoints until the shutdown checkpoint will be short. Each one writes only the pages that changed during the
 * previous one, so they get shorter. If they stay too long, the shutdown would be cut short and the switch undone, so
 * this fails with `checkpoint-too-long` before any client is affected.
 */
export async function checkpointUntilShort(
  checkpoint: (withinMs: number) => Promise<unknown>,
  deadline: Deadline,
): Promise<void> {
  for (let previousMs = Infinity; ;) {
    const beganMs = performance.now();
    await checkpoint(deadline.remainingMs);
    const tookMs = performance.now() - beganMs;
    if (tookMs < SHORT_MS) return;
    if (tookMs < CLEARLY_SHORTER * previousMs) {
      previousMs = tookMs;
      continue;
    }
    if (tookMs <= LONGEST_MS) return;
    const seconds = Math.round(tookMs / 1_000);
    throw new Refusal("checkpoint-too-long", `a checkpoint takes ${seconds} s: try again under a lighter write load`);
  }
}
