/** How the guardian ends a server: SIGKILL to all its processes at once. */
import { setImmediate as turn } from "node:timers/promises";
import { postmasterSeen } from "../engine/postgres/host/postmaster.ts";
import { serverProcesses, signal } from "../os/processes.ts";
import { hurry } from "../os/priority.ts";
import { until } from "../os/wait.ts";

const POLL_EVERY_MS = 2;

/**
 * Kills until two scans in a row find nothing, and returns how many processes were killed. Asks `mayGoOn` before each
 * kill, after the agent's reports up to the scan have been read: a server that was started after its epoch was released
 * is left alone. Null when `mayGoOn` has called it off.
 */
export async function killAll(dataDirectory: string, mayGoOn: () => boolean): Promise<number | null> {
  const killed = new Set<number>();
  // One scan of the process table is no snapshot: a child may start behind it, while its parent ends ahead of it.
  let emptyScans = 0;
  const areAllGone = () => emptyScans === 2;
  await until({ everyMs: () => (emptyScans > 0 ? 0 : POLL_EVERY_MS) }, async () => {
    const pids = serverProcesses(dataDirectory);
    const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
    // What is on the socket is read within one turn of the event loop. The first turn may have begun before the scan.
    await turn();
    await turn();
    if (!mayGoOn()) return true;
    emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
    if (pids.length === 0) return areAllGone();
    killThese(pids, postmaster);
    for (const pid of pids) killed.add(pid);
    return false;
  });
  return areAllGone() ? killed.size : null;
}

/** Stops the postmaster first, so that it starts no more processes. */
function killThese(pids: number[], postmaster: number | null): void {
  const isKnown = postmaster !== null && pids.includes(postmaster);
  if (isKnown) signal(postmaster, "SIGSTOP");
  for (const pid of pids) if (pid !== postmaster) signal(pid, "SIGKILL");
  if (isKnown) signal(postmaster, "SIGKILL");
  for (const pid of pids) hurryAlong(pid);
}

/** A killed process needs the processor to end. */
function hurryAlong(pid: number): void {
  try {
    hurry(pid);
  } catch {
    // The process has ended already, or the guardian's account may not change it.
  }
}
