/**
 * Waits until a server's old processes have exited. It kills orphans, and leaves alone a server that is starting again.
 */
import type { EngineOutcome } from "../../engine.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { hasStandbySignal } from "../files/configuration.ts";
import { CannotSeeProcesses, readParentPid, signal } from "../../../os/processes.ts";
import { hasTitle, findRunningPostmaster, type PostmasterLockFile } from "../host/postmaster.ts";
import { isWaitingForSnapshot } from "./awaits-snapshot.ts";
import { listPossibleWriters } from "./stopping.ts";
import { until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 5;

export interface OldProcessesContext {
  dataDirectory: string;
  deadline: Deadline;
  /** Queries the server on a new connection, because an orphaned backend might answer on an old one. */
  isInRecovery: () => Promise<boolean>;
}

/** The processes of a server. Each is in one of the three groups. */
export interface RemainingProcesses {
  /** The postmaster in the server's lock file. Its descendants belong to it. */
  postmaster: PostmasterLockFile | null;
  /** Processes whose postmaster is dead. */
  orphans: number[];
  /** All other processes, such as a postmaster that has not written its lock file yet, or has lost it. */
  strangers: number[];
}

/**
 * Succeeds when two consecutive scans find no process, or only the processes of one postmaster that was in recovery
 * between the scans. Fails with `writable`, `not-in-time` or `cannot-see-processes`. Spec: POLICY-5
 */
export async function awaitOldProcesses(context: OldProcessesContext): Promise<EngineOutcome> {
  const { dataDirectory, deadline } = context;
  /** The read-only postmaster that the previous scan found alone, or "nobody" when it found no process. */
  let found: number | "nobody" | null = null;
  const outcome = await until<EngineOutcome>(
    { everyMs: POLL_EVERY_MS, asLongAs: () => !deadline.isExpired },
    async () => {
      const remaining = classifyProcesses(dataDirectory);
      if (remaining instanceof CannotSeeProcesses) {
        return { ok: false, code: "cannot-see-processes", detail: remaining.message };
      }
      const { postmaster, orphans, strangers } = remaining;
      for (const pid of orphans) signal(pid, "SIGKILL");
      if (orphans.length > 0 || strangers.length > 0) found = null;
      else if (found !== null && found === (postmaster?.pid ?? "nobody")) return { ok: true };
      else if (postmaster === null) found = "nobody";
      else {
        const mode = await getWriteMode(postmaster, context);
        if (mode === "writable") {
          return { ok: false, code: "writable", detail: `the server of postmaster ${postmaster.pid} is no standby` };
        }
        found = mode === "read-only" ? postmaster.pid : null;
      }
      return null;
    },
  );
  return (
    outcome ?? {
      ok: false,
      code: "not-in-time",
      detail: "the server's old processes have not exited, or the new server has not started",
    }
  );
}

/**
 * Classifies the server's processes. The descendants of a running postmaster belong to it. An orphan is a postmaster's
 * child whose parent is no longer among the server's processes.
 */
export function classifyProcesses(dataDirectory: string): RemainingProcesses | CannotSeeProcesses {
  try {
    const pids = new Set(listPossibleWriters(dataDirectory));
    const postmaster = findRunningPostmaster(dataDirectory);
    const others = [...pids].filter((pid) => postmaster === null || !isDescendant(pid, { from: postmaster.pid, pids }));
    const orphans = others.filter((pid) => hasTitle(pid) && !pids.has(readParentPid(pid) ?? 0));
    return { postmaster, orphans, strangers: others.filter((pid) => !orphans.includes(pid)) };
  } catch (error) {
    if (error instanceof CannotSeeProcesses) return error;
    throw error;
  }
}

function isDescendant(pid: number, { from, pids }: { from: number; pids: Set<number> }): boolean {
  if (pid === from) return true;
  const parent = readParentPid(pid);
  return parent !== null && (parent === from || pids.has(parent)) && isDescendant(parent, { from, pids });
}

/**
 * A server that is starting or stopping is `unknown`, and the caller waits. One without `standby.signal` counts as
 * `writable`, because it would start that way.
 */
async function getWriteMode(
  { status }: PostmasterLockFile,
  { dataDirectory, isInRecovery }: OldProcessesContext,
): Promise<"read-only" | "writable" | "unknown"> {
  if (status === "stopping") return "unknown";
  if (!hasStandbySignal(dataDirectory)) return "writable";
  if (status !== "ready") return isWaitingForSnapshot(dataDirectory) ? "read-only" : "unknown";
  try {
    return (await isInRecovery()) ? "read-only" : "writable";
  } catch {
    return "unknown";
  }
}
