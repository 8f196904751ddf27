/**
 * Long promises. Nobody can be promoted while nobody reaches the coordinator, so a member that does not reach it promises for longer
 * than it is asked to. The primary then outlasts that member's pause or reboot. Its right to write stays as short as a lease, for
 * guardian, firewall and connectors: the long promise only stands for the answers that do not come.
 *
 * The primary holds long promises in memory alone. The coordinator asks them back, and tells each giver when that is done.
 * Spec: ALONE-8
 */
import { type Clocks, clocksAfter, smallestElapsedMs } from "../../domain/clocks.ts";
import type { Reply } from "../../domain/messages.ts";
import { pollNow, setDurable, type StepContext } from "./context.ts";
import type { MemberState } from "./state.ts";

/** A promise grows with the outage, because it delays the replacement of a primary whose host is lost meanwhile. */
const OUTAGE_TIMES = 10;
export const MAX_EXTRA_MS = 180_000;
/** A reply that is late by less is no outage. */
const MIN_OUTAGE_MS = 2_000;
/** The margin of a lease does not cover the drift of two clocks over minutes. */
const COUNTED_SHARE = 0.9;

/** For how much longer than it is asked this member promises now. */
export function extraPromiseMs({ live, clocks }: StepContext): number {
  if (live.answered === null) return 0;
  const outageMs = smallestElapsedMs(live.answered, clocks) - live.nextPollMs - MIN_OUTAGE_MS;
  return Math.min(MAX_EXTRA_MS, Math.max(0, Math.floor(outageMs * OUTAGE_TIMES)));
}

/** Until when an answer to a request of `sent` stands for later ones; null if it may have been returned on its way. */
export function longUntilOf({ live }: StepContext, sent: Clocks, extraMs: number): Clocks | null {
  if (extraMs === 0 || (live.nonceClocks !== null && sent.monoMs <= live.nonceClocks.monoMs)) return null;
  return clocksAfter(sent, Math.floor(extraMs * COUNTED_SHARE));
}

/** Changes with every promise, so that the return of an earlier one does not end it. */
export function promiseIdOf({ durable, live }: Pick<MemberState, "durable" | "live">): string {
  return `${durable.startCount}.${live.promisesGiven}`;
}

/** The holder's part and the giver's part in a reply. */
export function returnLongPromises(ctx: StepContext, { returnPromises = [], promiseReturned }: Reply): void {
  const isNews = returnPromises.length > ctx.live.returnedPromises.length;
  ctx.live = { ...ctx.live, returnedPromises: returnPromises };
  forgetLongPromises(ctx, (name) => returnPromises.some(({ by }) => by === name));
  if (isNews) pollNow(ctx, false);
  const { promise } = ctx.durable;
  if (!promise?.long || promiseReturned !== promiseIdOf(ctx)) return;
  // The holder may have extended its right to write by this promise until a moment ago.
  const { long, ...ordinary } = promise;
  setDurable(ctx, { promise: { ...ordinary, bindsMs: long.firmMs, base: ctx.clocks } });
}

export function forgetLongPromises(ctx: StepContext, isOf: (giver: string) => boolean): void {
  const { promised } = ctx.live;
  if (!promised.longUntil) return;
  const longUntil = Object.fromEntries(Object.entries(promised.longUntil).filter(([name]) => !isOf(name)));
  ctx.live = { ...ctx.live, promised: { ...promised, longUntil } };
}
