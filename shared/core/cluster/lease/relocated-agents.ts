/**
 * An agent may be started on a copy of its state directory, on another machine or in another boot. The poll's `place`
 * names that location. Such a copy looks like the same host after a restart (Spec: ID-13).
 *
 * Neither the copy nor the coordinator can tell whether the original is gone. So the copy is refused while the original
 * polls, and an epoch is opened at one location only. A relocated agent cannot release the original's lease, which must
 * expire instead.
 */
import { smallestElapsedMs } from "../../../domain/clocks.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isElectable } from "./electorate.ts";
import { isElsewhere } from "../identity/duplicate-agents.ts";
import { hasNoExpiry } from "./lease.ts";
import type { ClusterState, LeaseRecord, ReplacedStart } from "../state/state.ts";
import type { StepContext } from "../state/context.ts";

/** How many earlier agent processes of a host are remembered. */
const MAX_REPLACED = 8;

/** Whether a refused poll comes from an earlier start of the host's agent, after a later start has already reported. */
export function isReplacedStart({ durable }: Pick<ClusterState, "durable">, poll: Poll): boolean {
  const known = durable.identities[poll.host];
  if (!known || known.isForked || poll.incarnation !== known.incarnation) return false;
  // Two agents for a router host are harmless, because it has no server.
  if (!Object.hasOwn(durable.members, poll.host)) return false;
  return poll.startCount < known.startCount;
}

/**
 * Records a poll from an earlier start of the host's agent. Returns true if that agent is still running: it has polled
 * after its successor in the same boot, or has kept polling for longer than a packet can be delayed.
 */
export function recordReplacedStart(ctx: StepContext, poll: Poll): boolean {
  const { host, startCount, place, clocks } = poll;
  if (isSentAfter(ctx.live.hosts[host]?.poll, poll)) return true;
  const known = ctx.live.replacedStarts[host] ?? [];
  // Copies at different locations have the same start count, but their clocks cannot be compared, so each is tracked by
  // itself.
  const isThis = (start: ReplacedStart): boolean => start.startCount === startCount && start.place === place;
  const before = known.find(isThis);
  // If its wall clock was set back, the count starts again. Otherwise the agent would stay unnoticed until that clock
  // caught up.
  const isSetBack = before && clocks.wallMs < before.clocks.wallMs && clocks.monoMs > before.clocks.monoMs;
  if (before && !isSetBack) return smallestElapsedMs(before.clocks, clocks) >= ctx.durable.settings.silentMs;
  const starts = [...known.filter((start) => !isThis(start)), { startCount, place, clocks }].slice(-MAX_REPLACED);
  ctx.live = { ...ctx.live, replacedStarts: { ...ctx.live.replacedStarts, [host]: starts } };
  return false;
}

/**
 * Whether the earlier agent sent this poll after its successor's newest one, at the same location, where only one may
 * run. Spec: ID-7
 */
function isSentAfter(newest: Poll | undefined, { place, clocks }: Poll): boolean {
  if (!newest || place === null || newest.place !== place) return false;
  return clocks.monoMs > newest.clocks.monoMs && clocks.bootMs > newest.clocks.bootMs;
}

/**
 * Returns the highest epoch that the coordinator believes this host has released. An agent on a copy of the state
 * directory reports the copied epoch as released, while the original may still be writing. Spec: ID-13
 */
export function findTrustedRelease(ctx: StepContext, { host, place, released: reported }: Poll): Epoch {
  const { lease } = ctx;
  // An epoch that was never given out cannot be released.
  const released = Math.min(reported, ctx.durable.epoch);
  if (lease?.member !== host || released < lease.epoch || !isElsewhere(lease.place, place)) return released;
  return mayStillHold(ctx, lease) ? Math.min(released, lease.epoch - 1) : released;
}

/**
 * Whether the lease of `epoch` was granted to another machine or boot than `place`, and may still be valid there. Only
 * one of them may open in an epoch. Spec: ID-13
 */
export function isGrantedElsewhere(ctx: StepContext, epoch: Epoch, place: string | null): boolean {
  const { lease } = ctx;
  return lease?.epoch === epoch && isElsewhere(lease.place, place) && mayStillHold(ctx, lease);
}

/**
 * Whether the original agent may still hold the lease, whatever the agent at the new location reports. If the reign can
 * end by timeout, only the timeout counts. If it cannot, the new agent's release is believed once the lease's whole
 * wait has passed, because an ordinary reboot looks the same as a copy.
 */
function mayStillHold(ctx: StepContext, lease: LeaseRecord): boolean {
  const { durable, live } = ctx;
  const { phase, settings } = durable;
  const isAdopted = phase.kind === "reigning" && !phase.opened && phase.how === "adopt";
  const others = durable.electorate.members.filter((name) => name !== lease.member && isElectable(ctx, name));
  const mayTimeOut = !isAdopted && !hasNoExpiry(ctx) && others.length > 0;
  return mayTimeOut || live.at - live.leaseAt < expiryWaitMs(lease, settings);
}
