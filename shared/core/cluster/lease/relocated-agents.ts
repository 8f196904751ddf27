/**
 * Copies of a state directory that are started at another location. A copy counts its start and continues, and looks like
 * the same host after a restart (Spec: ID-13).
 *
 * Neither the copy nor the coordinator can tell whether the original is gone. While the original is heard, the copy is
 * refused. An epoch is opened at one location only. A relocated agent cannot release the original's lease; it must
 * expire.
 */
import { smallestElapsedMs } from "../../../domain/clocks.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isElectable } from "./electorate.ts";
import { isElsewhere } from "../identity/duplicate-agents.ts";
import { hasNoExpiry } from "./lease.ts";
import type { ClusterState, LeaseRecord, ReplacedStart } from "../state.ts";
import type { StepContext } from "../context.ts";

/** How many replaced starts of a host are remembered. */
const MAX_REPLACED = 8;

/** Whether a refused poll comes from an earlier start of the same state, which a later start has replaced. */
export function isReplacedStart({ durable }: Pick<ClusterState, "durable">, poll: Poll): boolean {
  const known = durable.identities[poll.host];
  if (!known || known.isForked || poll.incarnation !== known.incarnation) return false;
  // Two agents may speak for a router host, because it decides nothing.
  if (!Object.hasOwn(durable.members, poll.host)) return false;
  return poll.startCount < known.startCount;
}

/**
 * Records such a poll. Returns true if that start is still alive: by the clocks of their common boot it has polled
 * after its successor, or it has been heard for longer than a packet can be under way.
 */
export function recordReplacedStart(ctx: StepContext, poll: Poll): boolean {
  const { host, startCount, place, clocks } = poll;
  if (isSentAfter(ctx.live.hosts[host]?.poll, poll)) return true;
  const known = ctx.live.replacedStarts[host] ?? [];
  // Copies at several locations have the same start count, and clocks that cannot be compared.
  const isThis = (start: ReplacedStart): boolean => start.startCount === startCount && start.place === place;
  const before = known.find(isThis);
  // A wall clock that was set back would hide for as long that this start lives on.
  const isSetBack = before && clocks.wallMs < before.clocks.wallMs && clocks.monoMs > before.clocks.monoMs;
  if (before && !isSetBack) return smallestElapsedMs(before.clocks, clocks) >= ctx.durable.settings.silentMs;
  const starts = [...known.filter((start) => !isThis(start)), { startCount, place, clocks }].slice(-MAX_REPLACED);
  ctx.live = { ...ctx.live, replacedStarts: { ...ctx.live.replacedStarts, [host]: starts } };
  return false;
}

/** Whether a replaced start has polled after its successor. At one location only one agent may run (Spec: ID-7). */
function isSentAfter(newest: Poll | undefined, { place, clocks }: Poll): boolean {
  if (!newest || place === null || newest.place !== place) return false;
  return clocks.monoMs > newest.clocks.monoMs && clocks.bootMs > newest.clocks.bootMs;
}

/**
 * Up to which epoch a poll's release is believed. A copy releases what it has copied, and the original may still write.
 * Spec: ID-13
 */
export function releasedBy(ctx: StepContext, { host, place, released: said }: Poll): Epoch {
  const { lease } = ctx;
  // An epoch that was never given out cannot be released.
  const released = Math.min(said, ctx.durable.epoch);
  if (lease?.member !== host || released < lease.epoch || !isElsewhere(lease.place, place)) return released;
  return mayStillHold(ctx, lease) ? Math.min(released, lease.epoch - 1) : released;
}

/** Whether `epoch` was granted to the same host at another location: only one may open in it. Spec: ID-13 */
export function isGrantedElsewhere(ctx: StepContext, epoch: Epoch, place: string | null): boolean {
  const { lease } = ctx;
  return lease?.epoch === epoch && isElsewhere(lease.place, place) && mayStillHold(ctx, lease);
}

/**
 * Whether the original may still hold the lease, whatever the relocated agent reports. If time can end the reign, only
 * time counts. If not, the release counts after the whole wait: a restart of the host by its operator looks the same.
 */
function mayStillHold(ctx: StepContext, lease: LeaseRecord): boolean {
  const { durable, live } = ctx;
  const { phase, settings } = durable;
  const isAdopted = phase.kind === "reigning" && !phase.opened && phase.how === "adopt";
  const others = durable.electorate.members.filter((name) => name !== lease.member && isElectable(ctx, name));
  const mayTimeOut = !isAdopted && !hasNoExpiry(ctx) && others.length > 0;
  return mayTimeOut || live.at - live.leaseAt < expiryWaitMs(lease, settings);
}
