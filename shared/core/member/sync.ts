/**
 * The sync set of this member's server (Spec: SYNC-3). A replica gets one too: after a promotion, a server that does
 * not know yet which members to wait for would acknowledge writes alone.
 *
 * A set is on disk before the server uses it, and the server never returns to an older one: failover may not count that
 * one any more, so nothing may be acknowledged under it.
 */
import { type Reply, isStandby } from "../../domain/messages.ts";
import { type MemberEvent, type MemberState, NO_SYNC } from "./state.ts";
import { beFounded, isDataInDoubt, pollNow, setDurable, startTask, type StepContext } from "./context.ts";

/** This includes a checkpoint, which takes long on a busy server. */
const SYNC_DEADLINE_MS = 120_000;

/** Whether the running server uses the newest set that this member has received. */
export function isSynced({ durable, live }: Pick<MemberState, "durable" | "live">): boolean {
  return durable.syncSet.version > 0 && live.sync.applied === durable.syncSet.version;
}

/** Stores a newer set from a reply. Spec: SYNC-2 */
export function recordSyncSet(work: StepContext, { sync }: Reply): void {
  if (sync === null || sync.version <= work.durable.syncSet.version) return;
  setDurable(work, { syncSet: sync });
  work.live = { ...work.live, sync: NO_SYNC };
  bringToSync(work);
}

/** Makes the running server use its newest set, unless it does so or is about to. */
export function bringToSync(work: StepContext): void {
  foundByMembership(work);
  const { durable, live, phase } = work;
  const isUp = live.view.report.state === "running";
  if (!isUp && (live.sync.applied > 0 || live.sync.taskId !== null)) work.live = { ...live, sync: NO_SYNC };
  const isOurs = durable.founded && phase.kind !== "observing" && phase.kind !== "fencing" && !isDataInDoubt(work);
  if (!isUp || !isOurs || durable.syncSet.version === 0 || isSynced(work) || live.sync.taskId !== null) return;
  const taskId = startTask(work, { kind: "sync", set: durable.syncSet, deadlineMs: SYNC_DEADLINE_MS });
  work.live = { ...work.live, sync: { applied: 0, taskId } };
}

/** Only members of a founded dataservice get a set. It founds this member as soon as its server runs read-only. */
function foundByMembership(work: StepContext): void {
  const { report } = work.live.view;
  if (work.phase.kind !== "observing" || work.durable.syncSet.version === 0) return;
  if (isStandby(report)) beFounded(work);
}

/** Handles the end of a sync task; false for other tasks. A failed one is repeated with the next observation. */
export function finishSync(
  work: StepContext,
  { taskId, outcome }: Extract<MemberEvent, { kind: "finished" }>,
): boolean {
  if (work.live.sync.taskId !== taskId) return false;
  const applied = outcome.ok ? work.durable.syncSet.version : 0;
  work.live = { ...work.live, sync: { applied, taskId: null } };
  work.reasons.push({ kind: "task-ended", task: "sync", ok: outcome.ok, code: outcome.ok ? "" : outcome.code });
  if (outcome.ok) pollNow(work, false);
  return true;
}
