/** Runs the tasks of the member's state machine by calling the engine. */
import { randomUUID } from "node:crypto";
import type { Task } from "#shared/core/member/state.ts";
import { encodeCopyProgress, type CopyProgress } from "#shared/domain/copy-progress.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { TAIL_TIMEOUT_FACTOR } from "#shared/domain/timing.ts";
import { buildTransactionsReport } from "#shared/domain/transactions.ts";
import { appendWarnings, withWarning } from "#shared/domain/warnings.ts";
import type { CopyOptions, CopyRequest, Engine, EngineOutcome, MayOpen, RetentionHooks, TailRange } from "./engine.ts";
import type { Retention } from "./retention.ts";
import type { Restore } from "./restore.ts";
import type { RebuildMethod, Transaction } from "#shared/domain/messages.ts";

type FetchTailTask = Extract<Task, { kind: "fetch-tail" }>;
/** Fetches a range of the old primary's log from the peer that the task names. */
export type FetchTail = (task: FetchTailTask, range: TailRange) => Promise<Buffer>;

/** The host's rebuild settings. */
export interface RebuildSettings {
  method: RebuildMethod;
  retention: Retention;
}

/** What a task needs besides the engine. */
export interface TaskDeps {
  fetchTail: FetchTail;
  /** Asks the agent of `member` to send a copy of its server. */
  fetchCopy?: (member: string, request: CopyRequest) => Promise<void>;
  mayOpen: MayOpen;
  mayReplace: CopyOptions["mayReplace"];
  mayRepair?: boolean;
  rebuilds?: RebuildSettings | undefined;
  /** Absent on a host that makes no backups. */
  restore?: Restore | undefined;
  onProgress: (value: string) => void;
  /** Called for every warning during a copy. The task's outcome only has room for the first few. */
  onWarning?: ((text: string) => void) | undefined;
}

/**
 * Runs `task` on `engine`. After a successful rebuild, the outcome's value is a new random id for the member's data
 * (its data incarnation).
 */
export async function runEngineTask(engine: Engine, task: Task, deps: TaskDeps): Promise<EngineOutcome> {
  const { fetchTail, mayOpen } = deps;
  switch (task.kind) {
    case "adopt": {
      const permission = await mayOpen();
      return permission.ok ? engine.adopt(task.deadlineMs) : permission;
    }
    case "promote": {
      const terminated: Transaction[] = [];
      const outcome = await engine.promote(task.timeline, task.deadlineMs, mayOpen, {
        terminated,
        mayLackLog: task.mayLackLog,
      });
      return { ...outcome, ...buildTransactionsReport(terminated) };
    }
    case "freeze":
      return engine.freeze(task.deadlineMs);
    case "start": {
      const frozen = task.isAlone ? await engine.freeze(task.deadlineMs) : null;
      return frozen === null || frozen.ok ? engine.start(task.deadlineMs) : frozen;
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
      return engine.probeUpstream(task.upstream, task.deadlineMs);
    case "sync":
      return engine.sync(task.set, task.deadlineMs);
    case "fetch-tail":
      // The task's timeout applies to each request to the peer. The whole operation gets a longer one, because it
      // includes waiting for the local server, and a promotion would have to wait for that server too.
      return engine.takeTail(
        task.until,
        (range) => fetchTail(task, { ...range, withinMs: task.deadlineMs }),
        TAIL_TIMEOUT_FACTOR * task.deadlineMs,
      );
    case "rebuild":
    case "provision":
      return replaceData(engine, task, deps);
    case "restart": {
      const frozen = task.isAlone ? await engine.freeze(task.deadlineMs) : null;
      return frozen === null || frozen.ok ? engine.restart(task.deadlineMs) : frozen;
    }
  }
}

/**
 * Rebuilds or provisions this member's data, so that it can follow its upstream. An automatic task runs only if this
 * host allows it: the agent checks that itself, although the coordinator has already done so. Spec: REBUILD-1
 */
async function replaceData(
  engine: Engine,
  task: Extract<Task, { kind: "rebuild" | "provision" }>,
  deps: TaskDeps,
): Promise<EngineOutcome> {
  const { fetchCopy, mayReplace, mayRepair, rebuilds, restore } = deps;
  const { upstream, deadlineMs, automatic } = task;
  const isRestore = task.kind === "provision" && task.fromBackup === true;
  if (isRestore && !restore)
    return { ok: false, code: "clone-failed", detail: "this host knows of no backups: set server.backup_tool" };
  const replace = async (saving?: RetentionHooks): Promise<EngineOutcome> => {
    let warnings: string[] = [];
    const copying: CopyOptions = {
      mayReplace,
      inPlace: task.inPlace,
      warn: (text) => {
        deps.onWarning?.(redactPasswords(text));
        warnings = withWarning(warnings, text);
      },
      onProgress: (progress: CopyProgress) => deps.onProgress(encodeCopyProgress(progress)),
      ...(fetchCopy && { fetchCopy: (request) => fetchCopy(upstream.member, request) }),
      ...(isRestore && restore && { restore }),
      ...(saving && { saving }),
    };
    const outcome = await (task.kind === "provision"
      ? engine.provision(upstream, deadlineMs, copying)
      : engine.rebuild(upstream, task.fork, deadlineMs, { ...copying, ...(mayRepair === true && { mayRepair }) }));
    const withWarnings =
      warnings.length === 0 ? outcome : { ...outcome, detail: appendWarnings(outcome.detail ?? "", warnings) };
    return withWarnings.ok ? { ...withWarnings, value: randomUUID() } : withWarnings;
  };
  if (!automatic) return replace();
  if (rebuilds?.method === "clone" || (rebuilds?.method === "rewind" && task.kind === "rebuild"))
    return rebuilds.retention.wrapRebuild(automatic, replace);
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
