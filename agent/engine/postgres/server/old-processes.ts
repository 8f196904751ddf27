/**
 * Waits until a server's old processes have exited. It kills orphans, and leaves alone a server that is starting again.
 */
import type { EngineOutcome } from "../../engine.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { hasStandbySignal } from "../files/configuration.ts";
import { CannotSeeProcesses, parentOf, signal } from "../../../os/processes.ts";
import { hasTitle, livingPostmaster, type LockFile } from "../host/postmaster.ts";
import { awaitsSnapshot } from "./awaits-snapshot.ts";
import { possibleWriters } from "./stopping.ts";
import { until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 5;

export interface OldProcessesContext {
  dataDirectory: string;
  deadline: Deadline;
  /** Queries the server on a new connection, because an orphaned backend might answer on an old one. */
  isInRecovery: () => Promise<boolean>;
}

/** The processes of a server. Each is in one of the three groups. */
export interface Remains {
  /** The postmaster in the server's lock file. Its descendants belong to it. */
  postmaster: LockFile | null;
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
  const outcome = await until<EngineOutcome>({ everyMs: POLL_EVERY_MS, asLongAs: () => !deadline.isOver }, async () => {
    const remains = remainsOf(dataDirectory);
    if (remains instanceof CannotSeeProcesses) {
      return { ok: false, code: "cannot-see-processes", detail: remains.message };
    }
    const { postmaster, orphans, strangers } = remains;
    for (const pid of orphans) signal(pid, "SIGKILL");
    if (orphans.length > 0 || strangers.length > 0) found = null;
    else if (found !== null && found === (postmaster?.pid ?? "nobody")) return { ok: true };
    else if (postmaster === null) found = "nobody";
    else {
      const nature = await natureOf(postmaster, context);
      if (nature === "writable") {
        return { ok: false, code: "writable", detail: `the server of postmaster ${postmaster.pid} is no standby` };
      }
      found = nature === "read-only" ? postmaster.pid : null;
    }
    return null;
  });
  return (
    outcome ?? {
      ok: false,
      code: "not-in-time",
      detail: "the server's old processes have not exited, or the new server has not started",
    }
  );
}

/**
 * Classifies the server's processes. The descendants of a running postmaster belong to it. An orphan is a process whose
 * parent is not a process of this server.
 */
export function remainsOf(dataDirectory: string): Remains | CannotSeeProcesses {
  try {
    const pids = new Set(possibleWriters(dataDirectory));
    const postmaster = livingPostmaster(dataDirectory);
    const others = [...pids].filter((pid) => postmaster === null || !descends(pid, { from: postmaster.pid, pids }));
    const orphans = others.filter((pid) => hasTitle(pid) && !pids.has(parentOf(pid) ?? 0));
    return { postmaster, orphans, strangers: others.filter((pid) => !orphans.includes(pid)) };
  } catch (error) {
    if (error instanceof CannotSeeProcesses) return error;
    throw error;
  }
}

function descends(pid: number, { from, pids }: { from: number; pids: Set<number> }): boolean {
  if (pid === from) return true;
  const parent = parentOf(pid);
  return parent !== null && (parent === from || pids.has(parent)) && descends(parent, { from, pids });
}

/**
 * A server that is starting or stopping is `unknown`, and the caller waits. One without `standby.signal` counts as
 * `writable`, because it would start that way.
 */
async function natureOf(
  { status }: LockFile,
  { dataDirectory, isInRecovery }: OldProcessesContext,
): Promise<"read-only" | "writable" | "unknown"> {
  if (status === "stopping") return "unknown";
  if (!hasStandbySignal(dataDirectory)) return "writable";
  if (status !== "ready") return awaitsSnapshot(dataDirectory) ? "read-only" : "unknown";
  try {
    return (await isInRecovery()) ? "read-only" : "writable";
  } catch {
    return "unknown";
  }
}
