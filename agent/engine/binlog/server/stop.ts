/** Ends a server that is one process, such as mariadbd, or waits until a former one has ended. */
import { setTimeout as pause } from "node:timers/promises";
import { Deadline } from "../../../os/deadline.ts";
import type { EngineOutcome } from "../../engine.ts";
import { DiskProgress } from "../../../os/disks.ts";
import { CannotSeeProcesses, processState, serverProcesses, signal } from "../../../os/processes.ts";

const POLL_EVERY_MS = 3;

export interface FenceLimits {
  /** After this time, SIGKILL. */
  fastMs: number;
  deadlineMs: number;
  /** For a stop that is no fence: both times begin again, and this is called, whenever the server has written or read more. */
  onProgress?: () => void;
}

/** SIGTERM, then SIGKILL; ok only when two scans in a row find no process. Spec: PROOF-2, FENCE-1 */
export async function fenceProcess(dataDirectory: string, limits: FenceLimits): Promise<EngineOutcome> {
  const { fastMs, deadlineMs, onProgress } = limits;
  const [orderly, deadline] = [new Deadline(fastMs), new Deadline(deadlineMs)];
  const asked = new Set<number>();
  let pids: number[] = [];
  const progress = new DiskProgress(() => pids);
  for (let emptyScans = 0; emptyScans < 2;) {
    if (deadline.isOver) {
      return { ok: false, code: "processes-left", detail: `still there after ${deadlineMs} ms: ${pids.join(", ")}` };
    }
    try {
      pids = serverProcesses(dataDirectory);
    } catch (error) {
      if (error instanceof CannotSeeProcesses)
        return { ok: false, code: "cannot-see-processes", detail: error.message };
      throw error;
    }
    emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
    if (onProgress && !orderly.isOver && progress.hasAdvanced()) {
      for (const each of [orderly, deadline]) each.beginAgain();
      onProgress();
    }
    for (const pid of pids) {
      // A stopped process takes no notice of anything else.
      if (orderly.isOver || processState(pid) === "T") signal(pid, "SIGKILL");
      else if (!asked.has(pid)) signal(pid, "SIGTERM");
      asked.add(pid);
    }
    if (pids.length > 0) await pause(POLL_EVERY_MS);
  }
  return { ok: true };
}

/**
 * ok when two scans in a row find no process, or only one that said in between that it is read-only. Fails with
 * `writable`, `not-in-time`, `cannot-see-processes`.
 * Spec: POLICY-5
 */
export async function awaitOldProcess(
  dataDirectory: string,
  deadline: Deadline,
  isReadOnly: () => Promise<boolean>,
): Promise<EngineOutcome> {
  let found: string | null = null;
  for (;;) {
    let pids: number[];
    try {
      pids = serverProcesses(dataDirectory);
    } catch (error) {
      if (error instanceof CannotSeeProcesses)
        return { ok: false, code: "cannot-see-processes", detail: error.message };
      throw error;
    }
    const who = pids.join(" ");
    if (found === who) return { ok: true };
    found = null;
    if (pids.length === 0) found = who;
    else if (pids.length === 1) {
      // One that does not answer is starting or ending, and waited for.
      const answer = await isReadOnly().catch(() => null);
      if (answer === false) return { ok: false, code: "writable", detail: `process ${who} accepts writes` };
      if (answer === true) found = who;
    }
    if (deadline.isOver) return NOT_IN_TIME;
    await pause(POLL_EVERY_MS);
  }
}

const NOT_IN_TIME: EngineOutcome = {
  ok: false,
  code: "not-in-time",
  detail: "the server's former life has not ended, or its next one not begun",
};
