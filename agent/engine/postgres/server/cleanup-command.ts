/**
 * Keeps the operator's `archive_cleanup_command` from blocking a checkpoint. A standby's checkpointer runs the command
 * after each restartpoint, and waits for it without a timeout. Meanwhile it performs no checkpoint and reloads no
 * settings, even after a promotion.
 *
 * Killing the command is harmless: the server only logs a warning, and runs it again at the next restartpoint.
 */
import { listPids, readParentPid, serverProcesses, signal } from "../../../os/processes.ts";
import type { PostgresOptions } from "../options.ts";
import { isCheckpointer } from "./shutdown-checkpoint.ts";

const CHECK_EVERY_MS = 1_000;

/**
 * Awaits `work`, which needs the checkpointer, and kills any cleanup command that blocks it for more than a second.
 * Spec: SYNC-3
 */
export async function withCleanupWatchdog<T>(
  { dataDirectory, log }: Pick<PostgresOptions, "dataDirectory" | "log">,
  work: Promise<T>,
): Promise<T> {
  let previousPid: number | undefined;
  const timer = setInterval(() => {
    try {
      const pids = listDescendants(serverProcesses(dataDirectory).filter(isCheckpointer));
      if (previousPid !== undefined && pids.includes(previousPid)) {
        for (const pid of pids) signal(pid, "SIGKILL");
        log.warn({ pid: previousPid }, "archive_cleanup_command was killed: it held up a checkpoint");
      }
      [previousPid] = pids;
    } catch (error) {
      log.debug({ error: String(error) }, "cannot check for a running archive_cleanup_command");
    }
  }, CHECK_EVERY_MS);
  try {
    return await work;
  } finally {
    clearInterval(timer);
  }
}

/** Parents come before their children. */
function listDescendants(parents: number[]): number[] {
  if (parents.length === 0) return [];
  const pids = listPids();
  const children = pids.filter((pid) => parents.includes(readParentPid(pid) ?? 0));
  return [...children, ...listDescendants(children)];
}
