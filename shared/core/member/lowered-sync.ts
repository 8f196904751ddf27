/**
 * With `degrade`, `rex agent continue --without` also lets commits go on without the replicas that it names.
 *
 * Silence alone never does that, because such a replica may be alive, and be elected as if it had every commit. The
 * primary stores the change before its server uses it, and reports it as a gap in durability. Spec: ALONE-13
 */
import type { Clocks } from "../../domain/clocks.ts";
import { RELEASE_AFTER_MS } from "../../domain/continuing.ts";
import type { MemberName } from "../../domain/names.ts";
import { isNearlyCaughtUp, positionNumber } from "../../domain/position.ts";
import { parseStoredVoucher } from "../../domain/voucher.ts";
import { setDurable, type StepContext } from "./context.ts";
import { addToJournal } from "./journal.ts";
import { computeSilenceMs } from "./silence.ts";
import { type MemberDurable, type MemberEvent, type MemberState, NO_SYNC } from "./state.ts";
import { getEffectiveSyncSet, startSyncTaskIfNeeded, withoutMembers } from "./sync.ts";

/** Whether commits wait because of the members that an operator has excused. */
export function isShortOfReplicas(durable: MemberDurable): boolean {
  const set = getEffectiveSyncSet(durable);
  return withoutMembers(set, durable.waived ?? []).k < set.k;
}

function isDegrading({ mac }: MemberDurable): boolean {
  const sync = parseStoredVoucher(mac)?.sync;
  return typeof sync === "object" && sync?.onLoss === "degrade";
}

/** The time until commits stop waiting for the excused members; null if they will not. */
export function msUntilRelease(state: MemberState, clocks: Clocks): number | null {
  const { durable, phase } = state;
  if (!durable.waived || phase.kind !== "open" || !isShortOfReplicas(durable) || !isDegrading(durable)) return null;
  return Math.max(0, RELEASE_AFTER_MS - computeSilenceMs(state, clocks));
}

export function releaseCommitsIfDue(ctx: StepContext): void {
  if (msUntilRelease(ctx, ctx.clocks) !== 0) return;
  const { waived = [], unawaited = [] } = ctx.durable;
  setUnawaited(ctx, [...new Set([...unawaited, ...waived])]);
  addToJournal(ctx, { kind: "commits-released", without: waived });
}

/** Commits wait for a replica again once it streams and is close behind. Earlier they would hang until it is. */
export function awaitReplicaIfBack(ctx: StepContext, { by, log }: Extract<MemberEvent, { kind: "promised" }>): void {
  const { unawaited = [] } = ctx.durable;
  const [own, end] = [ctx.live.view.position, log?.ends[0]];
  if (!unawaited.includes(by) || !own || !log?.isStreaming || end?.timeline !== own.timeline) return;
  if (isNearlyCaughtUp(own, positionNumber(end)))
    setUnawaited(
      ctx,
      unawaited.filter((name) => name !== by),
    );
}

/**
 * Handles a reply. An open primary keeps its lowered set until the coordinator sends a new one, or its commits would
 * hang again meanwhile.
 */
export function endLoweringIfObsolete(ctx: StepContext): void {
  if (ctx.durable.unawaited && (ctx.phase.kind !== "open" || !isDegrading(ctx.durable))) setUnawaited(ctx, []);
}

function setUnawaited(ctx: StepContext, without: MemberName[]): void {
  setDurable(ctx, { unawaited: without.length > 0 ? without : undefined });
  ctx.live = { ...ctx.live, sync: NO_SYNC };
  ctx.events.push({ kind: "sync-lowered", without });
  startSyncTaskIfNeeded(ctx);
}
