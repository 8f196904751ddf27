/**
 * Long promises. A member that cannot reach the coordinator promises for longer than requested. That costs little,
 * because no member can be promoted while none reaches the coordinator. The primary then keeps writing while that
 * member is paused or reboots.
 *
 * The lease that the guardian, the firewall and the connectors see stays as short as ever. The long promise only
 * substitutes for the giver's missing responses when the primary extends that lease.
 *
 * The primary holds long promises only in memory. When the coordinator is back, it asks the primary to "return" them,
 * that is, to stop relying on them. It then tells each giver that this is done. An agent that restarts loses the long
 * promises that it held. Spec: ALONE-8
 */
import { type Clocks, clocksAfter, smallestElapsedMs } from "../../domain/clocks.ts";
import type { Reply } from "../../domain/messages.ts";
import { pollNow, setDurable, type StepContext } from "./context.ts";
import type { MemberState } from "./state.ts";

/**
 * A promise is extended by this multiple of the coordinator's outage so far. So the extension is small at first,
 * because a long promise delays the failover if the primary's host is lost meanwhile.
 */
const OUTAGE_MULTIPLIER = 10;
export const MAX_EXTRA_MS = 180_000;
/** A reply that is late by less than this does not count as an outage. */
const MIN_OUTAGE_MS = 2_000;
/**
 * The primary counts only this fraction of the extra time, because a lease's margin does not cover the drift between
 * two clocks over minutes. Spec: ALONE-8
 */
const COUNTED_SHARE = 0.9;

/** How much longer than requested this member promises now. */
export function extraPromiseMs({ live, clocks }: StepContext): number {
  if (live.lastAnsweredAt === null) return 0;
  const outageMs = smallestElapsedMs(live.lastAnsweredAt, clocks) - live.nextPollMs - MIN_OUTAGE_MS;
  return Math.min(MAX_EXTRA_MS, Math.max(0, Math.floor(outageMs * OUTAGE_MULTIPLIER)));
}

/**
 * Until when the primary may rely on a long promise, requested at `sent`, without hearing from its giver again. Null if
 * it is to be treated as an ordinary promise.
 */
export function computeLongPromiseEnd({ live }: StepContext, sent: Clocks, extraMs: number): Clocks | null {
  // If a coordinator's reply has arrived since the request, it may have told the primary to give up this very promise.
  // Its giver would then be free while the primary still relied on it.
  if (extraMs === 0 || (live.nonceClocks !== null && sent.monoMs <= live.nonceClocks.monoMs)) return null;
  return clocksAfter(sent, Math.floor(extraMs * COUNTED_SHARE));
}

/**
 * An id that changes with every promise given. When the primary gives up an earlier promise, the id keeps that from
 * ending a later one.
 */
export function getPromiseId({ durable, live }: Pick<MemberState, "durable" | "live">): string {
  return `${durable.startCount}.${live.promisesGiven}`;
}

/**
 * Handles long promises in a reply. The primary stops relying on those that the reply lists (it "returns" them). A
 * giver whose promise was returned shortens it to an ordinary one.
 */
export function returnLongPromises(ctx: StepContext, { returnPromises = [], promiseReturned }: Reply): void {
  const hasNewReturns = returnPromises.length > ctx.live.returnedPromises.length;
  ctx.live = { ...ctx.live, returnedPromises: returnPromises };
  forgetLongPromises(ctx, (name) => returnPromises.some(({ by }) => by === name));
  if (hasNewReturns) pollNow(ctx, false);
  const { promise } = ctx.durable;
  // Only shorten the promise if the returned one is the newest that this member has given. The primary may still rely
  // on a later one.
  if (!promise?.long || promiseReturned !== getPromiseId(ctx)) return;
  // The promise does not end at once, because the primary may have used it to extend its lease until a moment ago.
  const { long, ...ordinary } = promise;
  setDurable(ctx, { promise: { ...ordinary, bindsMs: long.firmMs, base: ctx.clocks } });
}

export function forgetLongPromises(ctx: StepContext, matches: (giver: string) => boolean): void {
  const { promised } = ctx.live;
  if (!promised.longUntil) return;
  const longUntil = Object.fromEntries(Object.entries(promised.longUntil).filter(([name]) => !matches(name)));
  ctx.live = { ...ctx.live, promised: { ...promised, longUntil } };
}
