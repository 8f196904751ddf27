/** How the guardian kills a server: it sends SIGKILL to all of the server's processes at once. */
import { setImmediate as turn } from "node:timers/promises";
import { tryFindPostmaster } from "../engine/postgres/host/postmaster.ts";
import { serverProcesses, signal } from "../os/processes.ts";
import { setHighestPriority } from "../os/priority.ts";
import { until } from "../os/wait.ts";

const POLL_EVERY_MS = 2;

/**
 * Kills the server's processes until two scans in a row find none, and returns how many were killed. Returns null if
 * `shouldContinue` cancelled the kill.
 *
 * `shouldContinue` is called between each scan and its kill. By then the guardian has read every report that the agent
 * sent before the scan. So if the agent has ended the epoch and started a new, read-only server, that server is not
 * killed.
 */
export async function killAll(dataDirectory: string, shouldContinue: () => boolean): Promise<number | null> {
  const killed = new Set<number>();
  // A scan of the process table is not atomic. It can miss both a child that is forked during the scan and its parent
  // that exits, so one empty scan proves nothing.
  let emptyScans = 0;
  const areAllGone = () => emptyScans === 2;
  await until({ everyMs: () => (emptyScans > 0 ? 0 : POLL_EVERY_MS) }, async () => {
    const pids = serverProcesses(dataDirectory);
    const postmaster = tryFindPostmaster(dataDirectory)?.pid ?? null;
    // One turn of the event loop reads the pending reports from the socket. Two are needed, because the first may have
    // begun before the scan.
    await turn();
    await turn();
    if (!shouldContinue()) return true;
    emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
    if (pids.length === 0) return areAllGone();
    killProcesses(pids, postmaster);
    for (const pid of pids) killed.add(pid);
    return false;
  });
  return areAllGone() ? killed.size : null;
}

/** Kills the processes. The postmaster is suspended first, so that it cannot fork new ones. Spec: GUARD-1 */
function killProcesses(pids: number[], postmaster: number | null): void {
  const isKnown = postmaster !== null && pids.includes(postmaster);
  if (isKnown) signal(postmaster, "SIGSTOP");
  for (const pid of pids) if (pid !== postmaster) signal(pid, "SIGKILL");
  if (isKnown) signal(postmaster, "SIGKILL");
  for (const pid of pids) tryRaisePriority(pid);
}

/** Raises the priority of a killed process, because it needs CPU time to exit. */
function tryRaisePriority(pid: number): void {
  try {
    setHighestPriority(pid);
  } catch {
    // The process has exited already, or the guardian's account may not change its priority.
  }
}
