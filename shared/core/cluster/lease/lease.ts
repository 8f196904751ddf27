/**
 * Leases, as the coordinator counts them.
 *
 * A lease has expired only when two clocks have counted the whole wait: the coordinator's, and that of one agent, the
 * witness. The witness starts to count when it gets the first reply after the last grant, and must not restart meanwhile.
 * So one clock that jumps or sleeps can at worst delay a failover, never hurry it.
 *
 * The holder's agent counts the same lease by itself (shared/core/member/lease.ts), and ends it earlier on purpose.
 */
import { smallestElapsedMs } from "../../../domain/clocks.ts";
import type { Poll } from "../../../domain/messages.ts";
import type { Epoch } from "../../../domain/reign.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import { isShortLease, leftWhenDueMs, MIN_LONG_LEASE_MS, RESTART_LEASE_MS } from "../../../domain/short-lease.ts";
import { TIMINGS } from "../../../domain/timing.ts";
import { isElsewhere, isSameStart } from "../identity/duplicate-agents.ts";
import type { LeaseRecord, LiveHost, LiveState, Witness } from "../state.ts";
import type { StepContext } from "../context.ts";
import { isAboutToRestart } from "./agent-restart.ts";

/** How many nonces are remembered per host: after a lost reply an agent returns an older one, and can be a witness. */
const NONCES_KEPT = 8;

/** The first protocol version whose agents keep their firewall under a short lease. */
const KNOWS_SHORT_LEASES = 3;

/**
 * How long the next lease for the sender of `poll` runs. A short one would not last for the orderly stop of a switch, and
 * an older agent would not open behind its firewall with it.
 * Spec: SETTING-5
 */
export function grantedMs(ctx: StepContext, poll: Poll): number {
  const { settings, plan } = ctx.durable;
  if (isAboutToRestart(ctx, poll)) return Math.max(settings.ttlMs, RESTART_LEASE_MS);
  if (!isShortLease(settings.ttlMs)) return settings.ttlMs;
  const isStopNear = plan?.kind === "switch" && plan.primary === poll.host && plan.step.kind !== "preparing";
  if (isStopNear) return TIMINGS.medium.ttlMs;
  return poll.hasLeaseDoor && poll.protocol < KNOWS_SHORT_LEASES ? MIN_LONG_LEASE_MS : settings.ttlMs;
}

/** The whole wait for the end of the current lease; null when there is none. */
export function waitMs(ctx: Pick<StepContext, "durable" | "lease">): number | null {
  return ctx.lease ? expiryWaitMs(ctx.lease, ctx.durable.settings) : null;
}

/**
 * Whether time cannot end the current lease: in MAINTENANCE, and after it until the holder has confirmed the new
 * policy. Only an operator sets MAINTENANCE, and only `asserted` ends the reign of a holder that is never heard again.
 * Spec: POLICY-2
 */
export function hasNoExpiry({ durable, lease }: Pick<StepContext, "durable" | "lease">): boolean {
  if (!lease) return false;
  if (durable.policy === "maintenance") return true;
  const { endlessBelow: expiresFromPolicyVersion } = durable;
  return (durable.identities[lease.member]?.policyVersion ?? 0) < expiresFromPolicyVersion;
}

/** When the current lease can expire at the earliest, on the coordinator's clock (`live.at`); null without an expiry. */
export function expiryAt(ctx: Pick<StepContext, "durable" | "lease" | "live">): number | null {
  const wait = waitMs(ctx);
  return wait === null || hasNoExpiry(ctx) ? null : ctx.live.leaseAt + wait;
}

/**
 * Whether the lease of `epoch` has certainly expired. The lease of an earlier epoch proves nothing about this one.
 * Spec: LEASE-4, PROOF-4
 */
export function isExpired(ctx: StepContext, epoch: Epoch): boolean {
  const { lease, live } = ctx;
  const wait = waitMs(ctx);
  if (lease?.epoch === epoch && !hasNoExpiry(ctx) && hasRebooted(ctx, lease)) return true;
  if (lease?.epoch !== epoch || wait === null || hasNoExpiry(ctx) || live.at - live.leaseAt < wait) return false;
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

/** Whether the holder's machine reports from another boot that it has released the epoch. Spec: ID-16 */
export function hasRebooted(
  { live }: Pick<StepContext, "live">,
  { member, epoch, place, machine }: LeaseRecord,
): boolean {
  const poll = live.hosts[member]?.poll;
  if (!poll || machine === undefined || poll.machine !== machine) return false;
  return isElsewhere(place, poll.place) && poll.released >= epoch;
}

/** When a poll that is handled at `at` was sent at the earliest: its sender has counted the time since a reply. */
export function sentAtOf(host: LiveHost | undefined, poll: Poll, at: number): number {
  const issued = issuedFor(host, poll);
  const countedAt = issued && poll.nonceClocks ? issued.at + smallestElapsedMs(poll.nonceClocks, poll.clocks) : 0;
  return Math.min(at, Math.max(countedAt, host?.sentAt ?? 0));
}

/** Records a grant or an extension that the reply to `poll` carries. */
export function grant(ctx: StepContext, poll: Poll, lease: Omit<LeaseRecord, "serial" | "grantedWallMs">): void {
  const grantedWallMs = lastAliveWallMs(ctx, poll, lease.epoch);
  restartExpiryWait(ctx, { ...lease, serial: ctx.lease?.serial ?? 0, grantedWallMs });
}

/**
 * When the holder was certainly alive. A poll can arrive long after its sender has died, so that is when the nonce which
 * it returns was issued.
 * Spec: CHOOSE-11
 */
function lastAliveWallMs({ lease, live }: StepContext, poll: Poll, epoch: Epoch): number {
  if (lease?.epoch !== epoch) return live.wallMs;
  return issuedFor(live.hosts[poll.host], poll)?.wallMs ?? lease.grantedWallMs;
}

/** The nonce that a poll returns, if this coordinator instance remembers it. */
function issuedFor(host: LiveHost | undefined, poll: Poll): LiveHost["issued"][number] | undefined {
  return host?.issued.find(({ nonce }) => nonce === poll.nonce);
}

/**
 * For how long a holder may write from now on if it gets a new lease, and the margin for that time. A shorter lease does
 * not replace an earlier one that ends later. Until the holder's poll shows that it has the newest reply, a reply with an
 * earlier lease may still reach it.
 * Spec: SETTING-2
 */
export function longestRight(ctx: StepContext, poll: Poll): Pick<LeaseRecord, "ttlMs" | "marginMs"> {
  const { durable, lease, live } = ctx;
  const [ttlMs, { marginMs }] = [grantedMs(ctx, poll), durable.settings];
  if (lease?.epoch !== durable.epoch) return { ttlMs, marginMs };
  const newest = issuedFor(live.hosts[poll.host], poll);
  const leftMs = live.leaseAt + lease.ttlMs - live.at;
  const heldMs = newest?.serial === lease.serial ? Math.max(leftMs, poll.leaseRemainingMs ?? 0) : lease.ttlMs;
  if (heldMs <= ttlMs) return { ttlMs, marginMs };
  return { ttlMs: Math.min(Math.ceil(heldMs), lease.ttlMs), marginMs: Math.max(marginMs, lease.marginMs) };
}

/** Starts the wait for the lease's end again, on every clock. Nonces issued earlier make no witness of it. */
export function restartExpiryWait(ctx: StepContext, lease: LeaseRecord): void {
  ctx.lease = { ...lease, serial: lease.serial + 1 };
  ctx.live = { ...ctx.live, leaseAt: ctx.live.at };
  ctx.confirm = true;
}

/**
 * Whether to extend the holder's lease: a third is used, or less of a short or a tolerant one, by the coordinator's count or by the holder's.
 * The holder's count shows whether the reply with the last extension was lost.
 * Spec: LEASE-7
 */
export function isThirdUsed(ctx: StepContext, poll: Poll): boolean {
  if (!ctx.lease) return false;
  // If leases are longer by now, this one must be replaced at once: agents may poll less often.
  const ttl = Math.max(ctx.lease.ttlMs, grantedMs(ctx, poll));
  const left = Math.min(ctx.live.leaseAt + ttl - ctx.live.at, poll.leaseRemainingMs ?? 0);
  return left <= leftWhenDueMs(ttl);
}

/** The witness record of a host after a poll that returned `poll.nonce`. Spec: LEASE-4 */
export function witnessAfter(host: LiveHost | undefined, poll: Poll, serial: number): Witness | null {
  const known = host?.witness ?? null;
  const current = known !== null && known.startCount === poll.startCount && known.serial === serial;
  if (current || poll.nonce === null || poll.nonceClocks === null) return current ? known : null;
  const issued = issuedFor(host, poll);
  if (!issued || issued.serial !== serial || !host || !isSameStart(host.poll, poll)) return null;
  return { startCount: poll.startCount, serial, base: poll.nonceClocks };
}

/** Creates the nonce of a reply. It must be unique, not secret: it shows which coordinator instance was heard. */
export function issueNonce(live: LiveState, host: string, serial: number): { live: LiveState; nonce: string } {
  const nonceCounter = live.nonceCounter + 1;
  const nonce = `${live.generation}.${nonceCounter}`;
  const known = live.hosts[host];
  if (!known) throw new Error(`nothing heard of ${host}`);
  const issued = [...known.issued, { nonce, serial, at: live.at, wallMs: live.wallMs }].slice(-NONCES_KEPT);
  return { live: { ...live, nonceCounter, hosts: { ...live.hosts, [host]: { ...known, issued } } }, nonce };
}
