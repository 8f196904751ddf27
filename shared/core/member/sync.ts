/**
 * The sync set of this member's server (Spec: SYNC-3). A replica gets one too: after a promotion, a server that does
 * not know yet which members to wait for would acknowledge writes alone.
 *
 * A set is on disk before the server uses it, and the server never returns to an older one: failover may not count that
 * one any more, so nothing may be acknowledged under it.
 */
import { type Reply, isInRecovery } from "../../domain/messages.ts";
import { type MemberEvent, type MemberState, NO_SYNC } from "./state.ts";
import { beFounded, isDataInDoubt, pollNow, setDurable, startTask, type StepContext } from "./context.ts";

/** This includes a checkpoint, which takes long on a busy server. */
const SYNC_DEADLINE_MS = 120_000;

/** Whether the running server uses the newest set that this member has received. */
export function isSynced({ durable, live }: Pick<MemberState, "durable" | "live">): boolean {
  return durable.syncSet.version > 0 && live.sync.applied === durable.syncSet.version;
}

/** Stores a newer set from a reply. Spec: SYNC-2 */
export function recordSyncSet(ctx: StepContext, { sync }: Reply): void {
  if (sync === null || sync.version <= ctx.durable.syncSet.version) return;
  setDurable(ctx, { syncSet: sync });
  ctx.live = { ...ctx.live, sync: NO_SYNC };
  bringToSync(ctx);
}

/** Makes the running server use its newest set, unless it does so or is about to. */
export function bringToSync(ctx: StepContext): void {
  foundByMembership(ctx);
  const { durable, live, phase } = ctx;
  const isUp = live.view.report.state === "running";
  if (!isUp && (live.sync.applied > 0 || live.sync.taskId !== null)) ctx.live = { ...live, sync: NO_SYNC };
  const isOurs = durable.founded && phase.kind !== "observing" && phase.kind !== "fencing" && !isDataInDoubt(ctx);
  if (!isUp || !isOurs || durable.syncSet.version === 0 || isSynced(ctx) || live.sync.taskId !== null) return;
  const taskId = startTask(ctx, { kind: "sync", set: durable.syncSet, deadlineMs: SYNC_DEADLINE_MS });
  ctx.live = { ...ctx.live, sync: { applied: 0, taskId } };
}

/** Only members of a founded dataservice get a set. It founds this member as soon as its server runs read-only. */
function foundByMembership(ctx: StepContext): void {
  const { report } = ctx.live.view;
  if (ctx.phase.kind !== "observing" || ctx.durable.syncSet.version === 0) return;
  if (isInRecovery(report)) beFounded(ctx);
}

/** Handles the end of a sync task; false for other tasks. A failed one is repeated with the next observation. */
export function finishSync(ctx: StepContext, { taskId, outcome }: Extract<MemberEvent, { kind: "finished" }>): boolean {
  if (ctx.live.sync.taskId !== taskId) return false;
  const applied = outcome.ok ? ctx.durable.syncSet.version : 0;
  ctx.live = { ...ctx.live, sync: { applied, taskId: null } };
  ctx.events.push({ kind: "task-ended", task: "sync", ok: outcome.ok, code: outcome.ok ? "" : outcome.code });
  if (outcome.ok) pollNow(ctx, false);
  return true;
}
