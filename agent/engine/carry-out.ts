/** Runs the tasks of the member's state machine by calling the engine. */
import { randomUUID } from "node:crypto";
import type { Task } from "#shared/core/member/state.ts";
import type { RebuildMethod } from "#shared/domain/auto-rebuild.ts";
import { copyProgressValue, type CopyProgress } from "#shared/domain/copy-progress.ts";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import { BUSY_TIMES } from "#shared/domain/timing.ts";
import { reportOf, type Transaction } from "#shared/domain/transactions.ts";
import { detailWith, withWarning } from "#shared/domain/warnings.ts";
import type { Copying, CopyRequest, Engine, EngineOutcome, MayOpen, Saving, TailRange } from "./engine.ts";
import type { Retention } from "./retention.ts";
import type { Restore } from "./restore.ts";

type FetchTailTask = Extract<Task, { kind: "fetch-tail" }>;
/** Fetches a range of the old primary's log from the peer that the task names. */
export type FetchTail = (task: FetchTailTask, range: TailRange) => Promise<Buffer>;

/** The host's rebuild settings. */
export interface Rebuilds {
  method: RebuildMethod;
  retention: Retention;
}

/** What a task needs besides the engine. */
export interface Means {
  fetchTail: FetchTail;
  /** Asks the agent of `member` to send a copy of its server. */
  fetchCopy?: (member: string, request: CopyRequest) => Promise<void>;
  mayOpen: MayOpen;
  mayReplace: Copying["mayReplace"];
  mayRepair?: boolean;
  rebuilds?: Rebuilds | undefined;
  /** Absent on a host that makes no backups. */
  restore?: Restore | undefined;
  onProgress: (value: string) => void;
  /** Called for every warning during a copy. The task's outcome only has room for the first few. */
  onWarning?: ((text: string) => void) | undefined;
}

/** Runs `task` on `engine`. After a successful rebuild, the outcome's value is the id of the new data incarnation. */
export async function carryOut(engine: Engine, task: Task, means: Means): Promise<EngineOutcome> {
  const { fetchTail, mayOpen } = means;
  switch (task.kind) {
    case "adopt": {
      const may = await mayOpen();
      return may.ok ? engine.adopt(task.deadlineMs) : may;
    }
    case "promote": {
      const terminated: Transaction[] = [];
      const outcome = await engine.promote(task.timeline, task.deadlineMs, mayOpen, terminated);
      return { ...outcome, ...reportOf(terminated) };
    }
    case "freeze":
      return engine.freeze(task.deadlineMs);
    case "start": {
      const alone = task.isAlone ? await engine.freeze(task.deadlineMs) : null;
      return alone === null || alone.ok ? engine.start(task.deadlineMs) : alone;
    }
    case "follow":
      return engine.follow(task.upstream, task.deadlineMs);
    case "fence":
      return engine.fence(fenceLimits(task), task.mayDemote);
    case "settle":
      return engine.awaitOldProcesses(task.deadlineMs);
    case "prepare":
      return engine.prepareStop(task.deadlineMs, task.transactions, task);
    case "shut":
      return engine.blockSessions(task);
    case "reopen":
      return engine.unblockSessions(task.deadlineMs);
    case "ask-upstream":
      return engine.askUpstream(task.upstream, task.deadlineMs);
    case "sync":
      return engine.sync(task.set, task.deadlineMs);
    case "fetch-tail":
      // The local server gets a longer timeout, because a promotion would have to wait for it too. The task's own
      // timeout only applies to a peer that does not respond.
      return engine.takeTail(
        task.until,
        (range) => fetchTail(task, { ...range, withinMs: task.deadlineMs }),
        BUSY_TIMES * task.deadlineMs,
      );
    case "rebuild":
    case "provision":
      return replaceData(engine, task, means);
    case "restart": {
      const alone = task.isAlone ? await engine.freeze(task.deadlineMs) : null;
      return alone === null || alone.ok ? engine.restart(task.deadlineMs) : alone;
    }
  }
}

/** Spec: REBUILD-1 */
async function replaceData(
  engine: Engine,
  task: Extract<Task, { kind: "rebuild" | "provision" }>,
  means: Means,
): Promise<EngineOutcome> {
  const { fetchCopy, mayReplace, mayRepair, rebuilds, restore } = means;
  const { upstream, deadlineMs, automatic } = task;
  const isRestore = task.kind === "provision" && task.fromBackup === true;
  if (isRestore && !restore)
    return { ok: false, code: "clone-failed", detail: "this host knows of no backups: set server.backup_tool" };
  const replace = async (saving?: Saving): Promise<EngineOutcome> => {
    let warnings: string[] = [];
    const copying: Copying = {
      mayReplace,
      warn: (text) => {
        means.onWarning?.(withoutPasswords(text));
        warnings = withWarning(warnings, text);
      },
      onProgress: (progress: CopyProgress) => means.onProgress(copyProgressValue(progress)),
      ...(fetchCopy && { fetchCopy: (request) => fetchCopy(upstream.member, request) }),
      ...(isRestore && restore && { restore }),
      ...(saving && { saving }),
    };
    const outcome = await (task.kind === "provision"
      ? engine.provision(upstream, deadlineMs, copying)
      : engine.rebuild(upstream, task.fork, deadlineMs, { ...copying, ...(mayRepair === true && { mayRepair }) }));
    const told = warnings.length === 0 ? outcome : { ...outcome, detail: detailWith(outcome.detail ?? "", warnings) };
    return told.ok ? { ...told, value: randomUUID() } : told;
  };
  if (!automatic) return replace();
  if (rebuilds?.method === "clone" || (rebuilds?.method === "rewind" && task.kind === "rebuild"))
    return rebuilds.retention.during(automatic, replace);
  return { ok: false, code: "rebuild-not-allowed", detail: 'this host allows no copy: set server.rebuild to "clone"' };
}

/**
 * Divides a fence's timeout: a third each for the fast stop, the immediate stop and SIGKILL. If `patienceMs` is longer
 * than a third, the fast stop gets `patienceMs`, and the other two steps start later. Spec: SWITCH-5
 */
export function fenceLimits({ patienceMs, deadlineMs }: { patienceMs: number; deadlineMs: number }): {
  fastMs: number;
  killMs: number;
  deadlineMs: number;
} {
  const thirdMs = deadlineMs / 3;
  const fastMs = Math.max(thirdMs, patienceMs);
  return { fastMs, killMs: fastMs + thirdMs, deadlineMs: fastMs + 2 * thirdMs };
}
