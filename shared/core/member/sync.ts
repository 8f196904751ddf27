/**
 * Applies the sync set to this member's server: the list of replicas, of which `k` must acknowledge each commit.
 * Replicas get one too, because a newly promoted server that does not know which members to wait for would acknowledge
 * commits alone.
 *
 * A set is on disk before the server uses it, and the server never returns to an older one. A failover may no longer
 * consult the members of the older set, so a commit acknowledged under it could be lost. Spec: SYNC-3
 */
import { isMemberStream } from "../../domain/host-replacement.ts";
import { type Reply, type SyncSet, isInRecovery } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { type MemberDurable, type MemberEvent, type MemberState, NO_SYNC } from "./state.ts";
import { markBootstrapped, isDataInDoubt, pollNow, setDurable, startTask, type StepContext } from "./context.ts";

/** The task includes a checkpoint, which takes long on a busy server. */
const SYNC_DEADLINE_MS = 120_000;

/** The set that the server is to use: the coordinator's, unless an operator has released its commits. Spec: ALONE-13 */
export function getEffectiveSyncSet({ syncSet, unawaited }: MemberDurable): SyncSet {
  return unawaited ? withoutMembers(syncSet, unawaited) : syncSet;
}

/** The set without these members, with as many acknowledgements as the others can give. */
export function withoutMembers(set: SyncSet, names: readonly MemberName[]): SyncSet {
  const members = set.members.filter((stream) => !names.some((name) => isMemberStream(stream, name)));
  return { ...set, k: Math.min(set.k, members.length), members };
}

/** Whether the running server uses the newest set that this member has received. */
export function usesNewestSyncSet({ durable, live }: Pick<MemberState, "durable" | "live">): boolean {
  return durable.syncSet.version > 0 && live.sync.applied === durable.syncSet.version;
}

/** Stores and applies the sync set of a reply, if it is newer than the known one. Spec: SYNC-2 */
export function recordSyncSet(ctx: StepContext, { sync }: Reply): void {
  if (sync === null || sync.version <= ctx.durable.syncSet.version) return;
  setDurable(ctx, { syncSet: sync, ...(ctx.durable.unawaited && { unawaited: undefined }) });
  ctx.live = { ...ctx.live, sync: NO_SYNC };
  startSyncTaskIfNeeded(ctx);
}

/**
 * Starts a task that makes the running server use the newest sync set, unless it does so already or such a task is
 * running.
 */
export function startSyncTaskIfNeeded(ctx: StepContext): void {
  bootstrapOnSyncSet(ctx);
  const { durable, live, phase } = ctx;
  const isUp = live.view.report.state === "running";
  // A server that comes back may run with other settings, so its sync set must be confirmed again before polls report
  // it.
  if (!isUp && (live.sync.applied > 0 || live.sync.taskId !== null)) ctx.live = { ...live, sync: NO_SYNC };
  // The agent must not change a server before the bootstrap, or interfere with a fence or a rebuild.
  const mayConfigure = durable.founded && phase.kind !== "observing" && phase.kind !== "fencing" && !isDataInDoubt(ctx);
  if (!isUp || !mayConfigure || durable.syncSet.version === 0 || usesNewestSyncSet(ctx) || live.sync.taskId !== null)
    return;
  const taskId = startTask(ctx, { kind: "sync", set: getEffectiveSyncSet(durable), deadlineMs: SYNC_DEADLINE_MS });
  ctx.live = { ...ctx.live, sync: { applied: 0, taskId } };
}

/**
 * Only members of a bootstrapped dataservice get a sync set. So receiving one bootstraps this member, as soon as its
 * server runs read-only. Spec: SYNC-3
 */
function bootstrapOnSyncSet(ctx: StepContext): void {
  const { report } = ctx.live.view;
  if (ctx.phase.kind !== "observing" || ctx.durable.syncSet.version === 0) return;
  if (isInRecovery(report)) markBootstrapped(ctx);
}

/**
 * Handles the end of a sync task, and returns false for any other task. A failed task is retried after the next
 * observation.
 */
export function finishSync(ctx: StepContext, { taskId, outcome }: Extract<MemberEvent, { kind: "finished" }>): boolean {
  if (ctx.live.sync.taskId !== taskId) return false;
  const applied = outcome.ok ? ctx.durable.syncSet.version : 0;
  ctx.live = { ...ctx.live, sync: { applied, taskId: null } };
  ctx.events.push({ kind: "task-ended", task: "sync", ok: outcome.ok, code: outcome.ok ? "" : outcome.code });
  if (outcome.ok) pollNow(ctx, false);
  return true;
}
