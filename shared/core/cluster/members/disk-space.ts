/** What the coordinator knows of its members' disk space. Spec: FENCE-10 */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";

/** Whether a member's server may be waiting for disk space. */
export function isOutOfSpace({ live }: ClusterState, name: MemberName): boolean {
  const health = live.hosts[name]?.poll.server?.health;
  return health?.wasDiskFull === true || health?.noSpaceMs !== undefined;
}

/** Whether a member's disk has free space again, although its server may not have retried its failed write yet. */
export function hasRegainedSpace(state: ClusterState, name: MemberName): boolean {
  return isOutOfSpace(state, name) && !reportsFullDisk(state.live.hosts[name]?.poll);
}

/**
 * Resets the backoff of a member's server starts and automatic recoveries as soon as its full disk has free space
 * again. Spec: FENCE-10
 */
export function retryWithSpace(ctx: StepContext, poll: Poll, before: Poll | undefined): void {
  if (!reportsFullDisk(before) || reportsFullDisk(poll)) return;
  const { [poll.host]: _restart, ...restarts } = ctx.live.restarts;
  const { [poll.host]: rejoin, ...rejoins } = ctx.live.rejoins;
  // The pause after an operator's `cancel` has nothing to do with the disk, so it stays.
  ctx.live = { ...ctx.live, restarts, ...(rejoin?.isCancelled !== true && { rejoins }) };
}

function reportsFullDisk(poll: Poll | undefined): boolean {
  return poll?.server?.health.troubles.some(({ code }) => code === "disk-full") === true;
}
