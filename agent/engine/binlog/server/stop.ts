/** Stops a single-process server such as mariadbd, or waits until an old server process has exited. */
import { Deadline } from "../../../os/deadline.ts";
import type { EngineOutcome } from "../../engine.ts";
import { DiskProgress } from "../../../os/disks.ts";
import { CannotSeeProcesses, processState, serverProcesses, signal } from "../../../os/processes.ts";
import { until, type PollAttempt, type PollOptions } from "../../../os/wait.ts";

const POLL_EVERY_MS = 3;

export interface FenceLimits {
  /** After this time the server gets SIGKILL. */
  fastMs: number;
  deadlineMs: number;
  /**
   * Set for a stop that is not a fence. Whenever the server has done more disk I/O, both time limits restart and this
   * is called.
   */
  onProgress?: () => void;
}

/** Sends SIGTERM, and later SIGKILL. Succeeds only when two scans in a row find no process. Spec: PROOF-2, FENCE-1 */
export function fenceProcess(dataDirectory: string, limits: FenceLimits): Promise<EngineOutcome> {
  const { fastMs, deadlineMs, onProgress } = limits;
  const [cleanShutdown, deadline] = [new Deadline(fastMs), new Deadline(deadlineMs)];
  const signalled = new Set<number>();
  let pids: number[] = [];
  const progress = new DiskProgress(() => pids);
  let emptyScans = 0;
  return pollProcesses(
    () => (pids.length > 0 ? POLL_EVERY_MS : 0),
    () => {
      if (deadline.isExpired) {
        return { ok: false, code: "processes-left", detail: `still there after ${deadlineMs} ms: ${pids.join(", ")}` };
      }
      pids = serverProcesses(dataDirectory);
      emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
      if (onProgress && !cleanShutdown.isExpired && progress.hasAdvanced()) {
        for (const each of [cleanShutdown, deadline]) each.restart();
        onProgress();
      }
      for (const pid of pids) {
        // A suspended process (state T) reacts only to SIGKILL.
        if (cleanShutdown.isExpired || processState(pid) === "T") signal(pid, "SIGKILL");
        else if (!signalled.has(pid)) signal(pid, "SIGTERM");
        signalled.add(pid);
      }
      return emptyScans === 2 ? { ok: true } : null;
    },
  );
}

/**
 * Waits until no process of the server can write. It succeeds when two scans in a row find no process. It also succeeds
 * when both find the same single process, and the server said between them that it is read-only. Fails with `writable`,
 * `not-in-time`, `cannot-see-processes`. Spec: POLICY-5
 */
export function waitForOldProcess(
  dataDirectory: string,
  deadline: Deadline,
  isReadOnly: () => Promise<boolean>,
): Promise<EngineOutcome> {
  let found: string | null = null;
  return pollProcesses(POLL_EVERY_MS, async () => {
    const pids = serverProcesses(dataDirectory);
    const pidList = pids.join(" ");
    if (found === pidList) return { ok: true };
    found = null;
    if (pids.length === 0) found = pidList;
    else if (pids.length === 1) {
      // A server that does not respond is starting or stopping, so polling continues.
      const readOnly = await isReadOnly().catch(() => null);
      if (readOnly === false) return { ok: false, code: "writable", detail: `process ${pidList} accepts writes` };
      if (readOnly === true) found = pidList;
    }
    return deadline.isExpired ? NOT_IN_TIME : null;
  });
}

function pollProcesses(everyMs: PollOptions["everyMs"], scan: PollAttempt<EngineOutcome>): Promise<EngineOutcome> {
  return until({ everyMs }, scan).catch((error: unknown) => {
    if (error instanceof CannotSeeProcesses) return { ok: false, code: "cannot-see-processes", detail: error.message };
    throw error;
  });
}

const NOT_IN_TIME: EngineOutcome = {
  ok: false,
  code: "not-in-time",
  detail: "the server's old processes have not exited, or the new server has not started",
};
