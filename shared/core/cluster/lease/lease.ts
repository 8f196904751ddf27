/**
 * Leases, as the coordinator counts them.
 *
 * A lease has expired only when two clocks have counted the whole wait: the coordinator's, and that of one agent, the
 * witness. The witness starts counting when it gets its first reply after the last grant, and must not restart
 * meanwhile. So one clock that jumps or sleeps can delay a failover, but never hurry it.
 *
 * The primary's agent counts the same lease by itself (shared/core/member/lease.ts), and deliberately ends it earlier.
 *
 * An extension raises the lease's own serial number and not the state's version, so members need not rewrite their
 * state for each one. A coordinator that was restored to a moment between two extensions goes unnoticed. That is safe,
 * because after a restart it waits out a whole lease. Spec: LEASE-4
 */
import { smallestElapsedMs } from "../../../domain/clocks.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isShortLease, renewalThresholdMs, RESTART_LEASE_MS } from "../../../domain/short-lease.ts";
import { TIMINGS } from "../../../domain/timing.ts";
import { isElsewhere, isSameStart } from "../identity/duplicate-agents.ts";
import type { LeaseRecord, LiveHost, Witness } from "../state/state.ts";
import type { StepContext } from "../state/context.ts";
import { isAboutToRestart } from "./agent-restart.ts";

/**
 * Each reply has a nonce, which the agent returns. Several are remembered per host, so that an agent that has missed a
 * reply can still be a witness.
 */
const NONCES_KEPT = 8;

/**
 * The duration of the next lease for the sender of `poll`. The lease is longer than `ttlMs` before an announced restart
 * of the agent. A short lease is also lengthened during a switch, where it would not outlast the clean shutdown.
 * Spec: SETTING-5
 */
export function nextLeaseMs(ctx: StepContext, poll: Poll): number {
  const { settings, plan } = ctx.durable;
  if (isAboutToRestart(ctx, poll)) return Math.max(settings.ttlMs, RESTART_LEASE_MS);
  if (!isShortLease(settings.ttlMs)) return settings.ttlMs;
  const isStopNear = plan?.kind === "switch" && plan.primary === poll.host && plan.step.kind !== "preparing";
  return isStopNear ? TIMINGS.medium.ttlMs : settings.ttlMs;
}

/**
 * How long after its last extension the lease counts as expired: its duration, the time to fence, and a margin. Returns
 * null without a lease.
 */
export function totalWaitMs(ctx: Pick<StepContext, "durable" | "lease">): number | null {
  return ctx.lease ? expiryWaitMs(ctx.lease, ctx.durable.settings) : null;
}

/**
 * Whether the current lease never expires. That is so in MAINTENANCE, and afterwards until the holder has confirmed the
 * new policy. Otherwise the coordinator could take a lease for expired while its holder still uses it. If such a holder
 * never reports again, only an operator's assertion ends its reign. Spec: POLICY-2
 */
export function hasNoExpiry({ durable, lease }: Pick<StepContext, "durable" | "lease">): boolean {
  if (!lease) return false;
  if (durable.policy === "maintenance") return true;
  const { endlessBelow: expiresFromPolicyVersion } = durable;
  return (durable.identities[lease.member]?.policyVersion ?? 0) < expiresFromPolicyVersion;
}

/**
 * The earliest time at which the current lease can expire, on the coordinator's clock (`live.at`). Returns null if it
 * never does.
 */
export function expiryAt(ctx: Pick<StepContext, "durable" | "lease" | "live">): number | null {
  const wait = totalWaitMs(ctx);
  return wait === null || hasNoExpiry(ctx) ? null : ctx.live.leaseAt + wait;
}

/**
 * Whether the lease of `epoch` has certainly expired. The lease of an earlier epoch proves nothing about this one.
 * Spec: LEASE-4, PROOF-4
 */
export function isExpired(ctx: StepContext, epoch: Epoch): boolean {
  const { lease } = ctx;
  if (lease?.epoch !== epoch || hasNoExpiry(ctx)) return false;
  // No server process survives a reboot, so there is nothing to wait for.
  return hasRebooted(ctx, lease) || haveTwoClocksCounted(ctx, lease, expiryWaitMs(lease, ctx.durable.settings));
}

/**
 * Whether every connector's proof for the primary of `epoch` has run out, unless promises extend the lease. A proof
 * ends with the lease, so this is the wait for an expiry without the time to fence. Spec: READ-4
 */
export function haveProofsEnded(ctx: StepContext, epoch: Epoch): boolean {
  const { lease, durable } = ctx;
  if (lease?.epoch !== epoch) return false;
  return haveTwoClocksCounted(ctx, lease, expiryWaitMs({ ...lease, hasLeaseDoor: true }, durable.settings));
}

/** Whether the coordinator and a witness have both counted `wait` ms since the last extension. Spec: LEASE-4 */
function haveTwoClocksCounted({ live }: StepContext, lease: LeaseRecord, wait: number): boolean {
  if (live.at - live.leaseAt < wait) return false;
  // The coordinator's clock may have jumped, so an agent's clock must have counted the same wait since the last
  // extension.
  return Object.values(live.hosts).some((host) => {
    const witness = host.witness;
    return (
      witness !== null &&
      witness.serial === lease.serial &&
      witness.startCount === host.poll.startCount &&
      smallestElapsedMs(witness.base, host.poll.clocks) >= wait
    );
  });
}

/** Whether the holder's machine has rebooted, and reports that it has released the epoch. Spec: ID-16 */
export function hasRebooted(
  { live }: Pick<StepContext, "live">,
  { member, epoch, place, machine }: LeaseRecord,
): boolean {
  const poll = live.hosts[member]?.poll;
  if (!poll || machine === undefined || poll.machine !== machine) return false;
  return isElsewhere(place, poll.place) && poll.released >= epoch;
}

/**
 * The earliest time at which this poll can have been sent. The agent reports how much time passed between a known reply
 * and this poll. That exposes a poll that has waited in a socket.
 */
export function estimateSentAt(host: LiveHost | undefined, poll: Poll, at: number): number {
  const issued = findIssuedNonce(host, poll);
  const countedAt = issued && poll.nonceClocks ? issued.at + smallestElapsedMs(poll.nonceClocks, poll.clocks) : 0;
  return Math.min(at, Math.max(countedAt, host?.sentAt ?? 0));
}

/** Records the grant or extension that the reply to `poll` carries, and restarts the wait for the lease's end. */
export function recordGrant(ctx: StepContext, poll: Poll, lease: Omit<LeaseRecord, "serial" | "grantedWallMs">): void {
  const grantedWallMs = lastAliveWallMs(ctx, poll, lease.epoch);
  restartExpiryWait(ctx, { ...lease, serial: ctx.lease?.serial ?? 0, grantedWallMs });
}

/**
 * Returns the last wall time at which the holder was certainly alive. A poll can arrive long after its sender has died,
 * so this is the time of the reply whose nonce it returns. Spec: CHOOSE-11
 */
function lastAliveWallMs({ lease, live }: StepContext, poll: Poll, epoch: Epoch): number {
  if (lease?.epoch !== epoch) return live.wallMs;
  return findIssuedNonce(live.hosts[poll.host], poll)?.wallMs ?? lease.grantedWallMs;
}

/** Finds the reply whose nonce the poll returns, if the coordinator still remembers it. */
export function findIssuedNonce(host: LiveHost | undefined, poll: Poll): LiveHost["issued"][number] | undefined {
  return host?.issued.find(({ nonce }) => nonce === poll.nonce);
}

/**
 * Returns the longest time for which the primary may write after this grant, and the safety margin for that time. After
 * `ttlMs` was lowered, an earlier lease can outlast the new one. The reply with that earlier lease may even still be in
 * transit, until a poll shows that the primary has received the newest reply.
 *
 * For example, the lease is changed from 20 s to 5 s, and the primary is cut off 1 s later. By the new value another
 * member would be opened after 7 s, while the old primary still writes for 12 s. Spec: SETTING-2
 */
export function longestValidity(ctx: StepContext, poll: Poll): Pick<LeaseRecord, "ttlMs" | "marginMs"> {
  const { durable, lease, live } = ctx;
  const [ttlMs, { marginMs }] = [nextLeaseMs(ctx, poll), durable.settings];
  if (lease?.epoch !== durable.epoch) return { ttlMs, marginMs };
  const newest = findIssuedNonce(live.hosts[poll.host], poll);
  const leftMs = live.leaseAt + lease.ttlMs - live.at;
  const heldMs = newest?.serial === lease.serial ? Math.max(leftMs, poll.leaseRemainingMs ?? 0) : lease.ttlMs;
  if (heldMs <= ttlMs) return { ttlMs, marginMs };
  return { ttlMs: Math.min(Math.ceil(heldMs), lease.ttlMs), marginMs: Math.max(marginMs, lease.marginMs) };
}

/**
 * Restarts the wait for the lease's end. The new serial number also makes all witnesses (agents whose clocks confirm an
 * expiry) start counting again.
 */
export function restartExpiryWait(ctx: StepContext, lease: LeaseRecord): void {
  ctx.lease = { ...lease, serial: lease.serial + 1 };
  ctx.live = { ...ctx.live, leaseAt: ctx.live.at };
  ctx.confirm = true;
}

/**
 * Whether the lease should be extended now, because a third of it is used (less for very short and very long leases).
 * The holder's own count is checked too, because it shows if the reply with the last extension was lost. Spec: LEASE-7
 */
export function isLeaseRunningLow(ctx: StepContext, poll: Poll): boolean {
  if (!ctx.lease) return false;
  // If `ttlMs` was raised, the old lease is replaced at once, because agents may now poll less often.
  const ttl = Math.max(ctx.lease.ttlMs, nextLeaseMs(ctx, poll));
  const left = Math.min(ctx.live.leaseAt + ttl - ctx.live.at, poll.leaseRemainingMs ?? 0);
  return left <= renewalThresholdMs(ttl);
}

/**
 * Returns the point from which this host's clocks count the wait for the lease's end, or null if they do not count yet.
 * They count from the first reply after the grant with this `serial`, and start again if the agent restarts.
 * Spec: LEASE-4
 */
export function updateWitness(host: LiveHost | undefined, poll: Poll, serial: number): Witness | null {
  const known = host?.witness ?? null;
  const current = known !== null && known.startCount === poll.startCount && known.serial === serial;
  if (current || poll.nonce === null || poll.nonceClocks === null) return current ? known : null;
  const issued = findIssuedNonce(host, poll);
  if (!issued || issued.serial !== serial || !host || !isSameStart(host.poll, poll)) return null;
  return { startCount: poll.startCount, serial, base: poll.nonceClocks };
}

/**
 * Creates the nonce for a reply. It must be unique, but not secret: it only shows which reply an agent has received.
 */
export function issueNonce(ctx: StepContext, host: string, routeEpoch: Epoch | null = null): string {
  const { live, lease } = ctx;
  const nonceCounter = live.nonceCounter + 1;
  const nonce = `${live.generation}.${nonceCounter}`;
  const known = live.hosts[host];
  if (!known) throw new Error(`nothing heard of ${host}`);
  const entry = { nonce, serial: lease?.serial ?? 0, at: live.at, wallMs: live.wallMs, routeEpoch };
  const issued = [...known.issued, entry].slice(-NONCES_KEPT);
  ctx.live = { ...live, nonceCounter, hosts: { ...live.hosts, [host]: { ...known, issued } } };
  return nonce;
}
