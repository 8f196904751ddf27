/**
 * Computes how soon a host must poll again.
 *
 * A poll takes CPU time on both sides, and a new primary needs that time to open. So only the hosts that an operation
 * waits for poll at `pollInOperationMs`. When an agent's poll completes a step, that agent nudges the hosts that are
 * needed next (nudges.ts). All others poll a little faster than at rest, in case a nudge is lost.
 *
 * `pollInOperationMs` is 20 ms by default. At 50 ms, waiting for the next poll was the largest idle part of a failover.
 *
 * Any wait can last for hours, and Cloudflare counts every request. So each host has an allowance of quick polls, and
 * slows down when that is used up. Whatever clients or an operator newly wait for gets a new allowance. Spec: POLL-7
 */
import type { Poll } from "../../../domain/messages.ts";
import type { HostName } from "../../../domain/names.ts";
import { computeMinPauseMs, countPoll } from "../../../domain/pauses.ts";
import { DEFAULT_SETTINGS } from "../../../domain/settings.ts";
import { isShortLease, isTolerantLease, RENEWAL_MS, SHORT_LEASE_POLL_MS } from "../../../domain/short-lease.ts";
import type { StepContext } from "../state/context.ts";
import { nextDeadlineAt } from "./deadlines.ts";
import { isDeciding, isStandby } from "../coordinators/installation.ts";
import { expiryAt } from "../lease/lease.ts";
import { owesRouteConfirmation } from "../failover/old-routes.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState, LiveHost, SwitchPlan } from "../state/state.ts";
import { owesConfirmation } from "../operations/confirmations.ts";
import { areSessionsLeaving, isSavingSessions, remainingMoveMs } from "../operations/moving-sessions.ts";
import { mustWaitForProfile } from "../operations/alike-target.ts";
import { isConverting } from "../state/upgrade-holds.ts";

/**
 * If no poll has reported the receipt of a command for this long, it is not under way: it was lost, or its agent has
 * restarted.
 */
const COMMAND_LOST_MS = 1_000;
/** The other members poll this long after the primary's poll for its lease renewal. */
const WITNESS_LAG_MS = 150;
/** Hosts that an operation does not wait for poll at this multiple of `pollInOperationMs`. */
const ALERT_INTERVAL_FACTOR = 5;
/** After its stream broke, a replica polls faster for this long: a failover may be near. */
const STALL_WATCH_MS = 10_000;
/**
 * After a dataservice was created, its agents poll faster for this long, because the bootstrap probably follows soon.
 */
const FOUNDING_WATCH_MS = 30_000;
/**
 * All hosts of a dataservice poll one Durable Object, which Cloudflare limits to about 1,000 requests a second. So in a
 * large dataservice, hosts pause longer during an operation. These are the limits, in polls a second, for the members
 * that the operation waits for, and for all other hosts together.
 */
const MAX_AWAITED_POLLS = 500;
const MAX_OTHER_POLLS = 400;

/**
 * An event often sets off several steps, each of which needs a poll: a replica comes ONLINE, joins the sync set, and so
 * on. So agents that poll rarely at rest use the default interval for a while.
 */
const UNSETTLED_FOR_MS = 6_000;
const UNSETTLED_POLL_MS = DEFAULT_SETTINGS.pollMs;

/**
 * A distant host needs minutes to use up its allowance. So a host also slows down once it has been hurried for longer
 * than a failover may take: its pause is then this share of the further time.
 */
const LONG_WAIT = { afterMs: DEFAULT_SETTINGS.failoverMs, share: 0.25 };

/** A standby is polled only in an outage, and takes over only on recent polls of all members. */
function isUnsettled(state: ClusterState, host: HostName): boolean {
  // The primary slows down first, so that the others hear of its last early renewal.
  const forMs = UNSETTLED_FOR_MS - (host === state.lease?.member ? 2 * UNSETTLED_POLL_MS : 0);
  return state.live.at - state.live.eventAt < forMs || isStandby(state);
}

/** Whether a host would sleep through the steps that follow an event, unless it is nudged. */
export function isSleepingTooLong(state: ClusterState, { poll, reply, handledAt }: LiveHost): boolean {
  if (!isUnsettled(state, poll.host) || minPauseMs(state, poll.host) > UNSETTLED_POLL_MS) return false;
  return handledAt + (reply?.nextPollMs ?? 0) > state.live.at + UNSETTLED_POLL_MS;
}

/** Counts `poll` against its sender's allowance, and returns the pause until that host's next poll. */
export function scheduleNextPoll(ctx: StepContext, poll: Poll): number {
  const occasion = describeOccasion(ctx);
  const hosts = ctx.live.extraPolls?.occasion === occasion ? ctx.live.extraPolls.hosts : {};
  const [before, restingMs] = [hosts[poll.host], restingPollMs(ctx)];
  // A switch has a timeout, and must not take longer because it had to wait.
  const isHurried = wantedPollMs(ctx, poll) < restingMs && ctx.durable.plan?.kind !== "switch";
  const hurriedAt = isHurried ? (before?.hurriedAt ?? ctx.live.at) : null;
  const counted = { ...countPoll(before, ctx.live.at, restingMs), hurriedAt };
  ctx.live = { ...ctx.live, extraPolls: { occasion, hosts: { ...hosts, [poll.host]: counted } } };
  return computeNextPollMs(ctx, poll);
}

/**
 * A text that changes when a failover or a switch advances, and with an operator's command. What the coordinator
 * retries by itself, such as an election or a recovery, must not change it.
 */
function describeOccasion(state: ClusterState): string {
  const { epoch, phase, plan, operation, confirmations } = state.durable;
  const isExpired = state.live.at >= (expiryAt(state) ?? Infinity) && promisedUntil(state) === null;
  return [
    epoch,
    phase.kind === "reigning" && [phase.opened, phase.isSuspected, isExpired],
    phase.kind === "deposing" && [isExpired, phase.kind],
    plan?.kind === "switch" && plan.step.kind,
    operation?.requestedBy === "operator" && operation.op,
    confirmations?.at(-1)?.version,
  ].join();
}

/** The shortest pause that the host's allowance permits. */
function minPauseMs(state: ClusterState, host: HostName): number {
  const { lease, live } = state;
  if (isStandby(state)) return 0;
  const extra = live.extraPolls?.hosts[host];
  const waitedMs = live.at - (extra?.hurriedAt ?? live.at);
  const pauseMs = Math.max(computeMinPauseMs(extra), Math.round((waitedMs - LONG_WAIT.afterMs) * LONG_WAIT.share));
  const primary = lease && lease.member !== host ? live.hosts[lease.member] : undefined;
  if (!primary?.reply) return pauseMs;
  // The primary may renew its lease early, and a member that heard of that late would delay a failover.
  const untilPrimaryMs = primary.handledAt + primary.reply.nextPollMs - live.at;
  return untilPrimaryMs > 0 ? Math.min(pauseMs, Math.ceil(untilPrimaryMs) + WITNESS_LAG_MS) : pauseMs;
}

/** Milliseconds until the sender of `poll` must poll again, at the latest at the next deadline. Spec: POLL-7 */
export function computeNextPollMs(state: ClusterState, poll: Poll): number {
  const pauseMs = minPauseMs(state, poll.host);
  const intervalMs = Math.min(restingPollMs(state), Math.max(wantedPollMs(state, poll), pauseMs));
  if (!isDeciding(state)) return intervalMs;
  const { settings, members } = state.durable;
  const untilDeadlineMs = Math.ceil((nextDeadlineAt(state) ?? Infinity) - state.live.at);
  const renewalMs = untilRenewalMs(state, poll);
  // Members keep every deadline, whatever their allowance. No decision waits for a router at a deadline.
  const dueMs = poll.server
    ? Math.min(untilDeadlineMs, Math.max(renewalMs, Math.min(pauseMs, UNSETTLED_POLL_MS)))
    : Math.max(Math.min(untilDeadlineMs, renewalMs), pauseMs);
  const sharedMs = isAwaited(state, poll) ? sharedIntervalMs(members, MAX_AWAITED_POLLS) : 0;
  return Math.max(settings.pollInOperationMs, sharedMs, Math.min(intervalMs, dueMs));
}

/** The interval that would suit what is under way. It is infinite if nothing is. */
function wantedPollMs(state: ClusterState, poll: Poll): number {
  const { settings, identities } = state.durable;
  const pollMs = isUnsettled(state, poll.host) ? UNSETTLED_POLL_MS : Infinity;
  if (!isDeciding(state)) return pollMs;
  if (isAwaited(state, poll)) return settings.pollInOperationMs;
  const alertIntervalMs = Math.max(
    ALERT_INTERVAL_FACTOR * settings.pollInOperationMs,
    sharedIntervalMs(identities, MAX_OTHER_POLLS),
    remainingMoveMs(state),
  );
  return shouldPollFaster(state, poll) ? Math.min(pollMs, alertIntervalMs) : pollMs;
}

/**
 * The time until a host should poll for the lease's renewal. The primary polls when its lease is due, even if it has
 * polled out of turn. The other members poll just after it. Their clocks must confirm a lease's expiry, and count from
 * their first reply after the renewal, so a late reply would delay a failover. Spec: LEASE-7
 */
function untilRenewalMs({ durable: { settings }, lease, live }: ClusterState, { host, server }: Poll): number {
  if (!lease || !isTolerantLease(settings.ttlMs)) return Infinity;
  // A route ends with the lease. A router that polls rarely, and just before a renewal, would tolerate much less.
  if (!server && settings.pollMs <= RENEWAL_MS) return Infinity;
  const dueAt = live.leaseAt + Math.max(settings.pollMs, RENEWAL_MS);
  if (host === lease.member) return dueAt > live.at ? Math.ceil(dueAt - live.at) : Infinity;
  if (live.at < dueAt + 2 * WITNESS_LAG_MS) return Math.ceil(Math.max(0, dueAt - live.at)) + WITNESS_LAG_MS;
  // The renewal is late, and connectors must hear of it before their routes expire.
  return live.at < live.leaseAt + lease.ttlMs ? UNSETTLED_POLL_MS : Infinity;
}

/** The poll interval at which these hosts together send `maxPollsPerSecond` polls a second. */
function sharedIntervalMs(hosts: Record<HostName, unknown>, maxPollsPerSecond: number): number {
  return Math.ceil((Object.keys(hosts).length * 1_000) / maxPollsPerSecond);
}

/**
 * The poll interval at rest. A longer interval needs a longer lease (Spec: LEASE-9), so until the primary has that
 * lease, agents poll as often as its present lease requires. That includes hosts with only a connector, because a route
 * is valid no longer than the lease. Spec: SETTING-3
 */
function restingPollMs({ durable: { settings }, lease }: ClusterState): number {
  const { pollMs, pollTimeoutMs, ttlMs } = settings;
  if (isShortLease(Math.min(ttlMs, lease?.ttlMs ?? ttlMs))) return Math.min(pollMs, SHORT_LEASE_POLL_MS);
  if (lease === null || lease.ttlMs >= ttlMs) return pollMs;
  return Math.min(pollMs, Math.floor((lease.ttlMs * 2) / 3) - 2 * pollTimeoutMs - 1);
}

/** Whether the next step depends on this host's report, or on a command that its next poll will receive. */
export function isAwaited(state: ClusterState, poll: Poll): boolean {
  if (poll.server === null) return false;
  // The agent polls by itself when it has carried out its command.
  if (hasCommandUnderWay(state, poll)) return false;
  const { phase, plan, upgrade } = state.durable;
  // So it does at the end of a job, and `pg_upgrade` needs the processor.
  const job = upgrade?.jobs[poll.host]?.id;
  if (job !== undefined && job !== poll.jobs?.upgrade?.id) return true;
  if (isConverting(state)) return false;
  // While promises run, no timeout ends the reign, so no agent's clock is needed to confirm the lease's expiry.
  const expiry = promisedUntil(state) === null ? expiryAt(state) : null;
  switch (phase.kind) {
    case "founding":
    case "vacant":
      return false;
    case "deposing":
      // By the coordinator's own clock the lease has expired, so the next poll of any member can confirm the expiry.
      if (expiry !== null && state.live.at >= expiry) return true;
      return phase.primary === poll.host;
    case "collecting":
      return phase.deposed !== poll.host;
    case "reigning":
      if (!phase.opened) return phase.primary === poll.host;
      if (expiry !== null && state.live.at >= expiry) return true;
      if (phase.isSuspected) return phase.primary !== poll.host;
      if (mustWaitForProfile(state, poll.host)) return true;
      if (plan?.kind === "switch") return isAwaitedBySwitch(state, plan, poll);
      return plan?.kind === "recover" && plan.member === poll.host && !isCopying(state, poll);
  }
}

function isAwaitedBySwitch(state: ClusterState, { step, primary, target }: SwitchPlan, { host }: Poll): boolean {
  switch (step.kind) {
    case "settling":
      return host === primary && !areSessionsLeaving(state);
    case "returning":
      return host === primary && remainingMoveMs(state) === 0;
    case "preparing":
      return host === primary && !isSavingSessions(state);
    case "holding":
    case "draining":
    case "stopping":
    case "undoing":
      return host === primary;
    case "flushing":
      return host === primary || host === target;
  }
}

function hasCommandUnderWay({ durable, live }: ClusterState, { host, results }: Poll): boolean {
  const command = durable.commands[host];
  if (!command) return false;
  const result = results.find(({ id }) => id === command.id);
  if (result) return result.outcome === "accepted";
  const sent = live.hosts[host]?.sent;
  return sent?.id === command.id && live.at - sent.at < COMMAND_LOST_MS;
}

/** Whether this host rebuilds its data directory. That can take hours, and its agent polls by itself when it is done. */
function isCopying({ durable: { plan } }: ClusterState, { host }: Poll): boolean {
  if (plan?.kind !== "recover" || plan.member !== host) return false;
  return plan.step.kind === "rebuilding" || plan.step.kind === "provisioning";
}

/** Whether an operation that involves this host is under way, or may be near. */
function shouldPollFaster(state: ClusterState, poll: Poll): boolean {
  if (owesConfirmation(state, poll.host) || owesRouteConfirmation(state, poll.host)) return true;
  if (isCopying(state, poll)) return false;
  const { durable, live } = state;
  const { phase, plan } = durable;
  if (plan?.kind === "switch" || hasCommandUnderWay(state, poll)) return true;
  if (plan?.kind === "recover" && plan.member === poll.host) return true;
  if (durable.durabilityChange !== null && poll.server !== null) return true;
  if ((durable.config?.change || durable.upgrade?.operation) && poll.server !== null) return true;
  if (phase.kind === "founding") return live.at - live.phaseAt < FOUNDING_WATCH_MS;
  if (phase.kind !== "reigning" || !phase.opened) return phase.kind !== "vacant";
  const stalledAt = live.hosts[poll.host]?.stalledAt ?? null;
  const record = durable.members[poll.host];
  const isWatched = record?.role === "replica" && (record.state === "online" || record.state === "offline");
  return isWatched && stalledAt !== null && live.at - stalledAt < STALL_WATCH_MS;
}
