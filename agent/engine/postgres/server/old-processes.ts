/** Waits until a server's old processes have ended, kills orphans, and leaves a server alone that starts again. */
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
  /** Asks the server over a new connection: on an old one an orphan might answer. */
  isInRecovery: () => Promise<boolean>;
}

/** The processes of a server. Each is in one of the three groups. */
export interface Remains {
  /** The postmaster in the server's lock file. Its descendants belong to it. */
  postmaster: LockFile | null;
  /** Processes whose postmaster is dead. */
  orphans: number[];
  /** All others: a postmaster that has yet to write its lock file, or has none. */
  strangers: number[];
}

/**
 * ok when two scans in a row find no process, or only those of one postmaster that was in recovery between them. Fails
 * with `writable`, `not-in-time`, `cannot-see-processes`.
 * Spec: POLICY-5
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

/** Descendants of a living postmaster belong to it. An orphan's parent is no process of this server. */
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

/** A server that starts or stops is `unknown`, and waited for. Without `standby.signal` it would start writable. */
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
