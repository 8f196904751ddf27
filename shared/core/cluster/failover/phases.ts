/**
 * The succession: how a reign begins, ends and is followed by the next. Each phase has one function, `advance<Phase>`.
 *
 *   founding -> reigning -> (deposing ->) collecting -> reigning ...
 *                                             `-> vacant -> collecting ...
 *
 * If the policy allows no election, `vacant` follows directly on `reigning` or `deposing`.
 *
 *   founding    The dataservice is new, and waits for the first report of every member (bootstrap.ts).
 *   reigning    One member is the primary, or is being promoted (opening.ts).
 *   deposing    A primary that is still alive was told to stop, and the coordinator waits for proof that it has.
 *   collecting  The old primary can no longer write. The replicas report their positions, and one wins (election.ts).
 *   vacant      The old primary can no longer write, but nobody can or may take over (no-primary.ts).
 *
 * The start of an epoch is the point of no return of every operation. Before it, the operation can still be given up.
 * After it, the only way on is another epoch, with its own proof that this one is over.
 */
import type { MemberName } from "../../../domain/names.ts";
import { slowCandidateTimeoutMs, collectTimeoutMs } from "./slow-candidates.ts";
import { budgetDelayMs } from "./budget.ts";
import { advanceCollecting } from "./election.ts";
import { firewallClosesAt, inquiryTimeoutMs } from "./inquiry.ts";
import { isReporting, isSilent, isStoppedByHost } from "../members/datasources.ts";
import { advanceDurability } from "../durability/change.ts";
import { emitEmptyElectorate, hasElectoratePolledSince, needsPromises, updateElectorate } from "../lease/electorate.ts";
import { endReign, fencePrimary } from "./end-of-reign.ts";
import { hasReleased, hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { evaluateBootstrap } from "./bootstrap.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import { expiryAt, hasNoExpiry, hasRebooted, isExpired } from "../lease/lease.ts";
import { startEpoch } from "./new-epoch.ts";
import { mustWaitForPromises, promisedUntil } from "../lease/promises.ts";
import type { FailoverCause } from "../state/events.ts";
import { advanceRecovery } from "../operations/recovery.ts";
import { considerRejoin, yieldToOthers } from "../operations/rejoin.ts";
import { lastPollAt } from "../state/silence.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { findStallCause } from "./stalled-commit.ts";
import { STOP_TIMEOUT_MS } from "./handover.ts";
import { advanceSwitch } from "../operations/switchover.ts";
import { advanceSync, dropUnattemptedSets, isRevoked, updateSuspicion, suspicionAt } from "../durability/sync-sets.ts";
import { advanceVacant } from "./no-primary.ts";
import { type StepContext, emit, emitOnce, beginOperation, nextOp } from "../state/context.ts";
import { advanceOpening } from "./opening.ts";

/** Advances the phase, and the switch or recovery under way, as far as the current reports and the time allow. */
export function advanceSuccession(ctx: StepContext): void {
  // One poll can end a reign, elect a successor and start its epoch, so this repeats until nothing changes. The limit
  // turns rules that would loop for ever into an error.
  for (let turn = 0; turn < 16; turn += 1) {
    const { phase, plan, electorate } = ctx.durable;
    advancePhase(ctx);
    advancePlan(ctx);
    updateElectorate(ctx);
    const { durable: now } = ctx;
    if (now.phase === phase && now.plan === plan && now.electorate === electorate) return advanceSyncAndDurability(ctx);
  }
  throw new Error(`the phase does not settle: ${ctx.durable.phase.kind}`);
}

function advancePhase(ctx: StepContext): void {
  const { phase } = ctx.durable;
  switch (phase.kind) {
    case "founding":
      return advanceFounding(ctx, phase);
    case "reigning":
      return advanceReigning(ctx, phase);
    case "deposing":
      return advanceDeposing(ctx, phase);
    case "collecting":
      // If the old primary never began to open, no commit was acknowledged under its sync set, and the election need
      // not wait for that set's members.
      dropUnattemptedSets(ctx, { epoch: phase.epoch, primary: phase.deposed });
      return advanceCollecting(ctx, phase);
    case "vacant":
      dropUnattemptedSets(ctx, { epoch: phase.epoch, primary: phase.deposed });
      return advanceVacant(ctx, phase);
  }
}

function advancePlan(ctx: StepContext): void {
  const { plan } = ctx.durable;
  if (!plan) return considerRejoin(ctx);
  if (plan.kind === "switch") advanceSwitch(ctx, plan);
  else if (!yieldToOthers(ctx, plan)) advanceRecovery(ctx, plan);
}

/** Advances the sync sets and a change of durability. A step of that change can require new sync sets at once. */
function advanceSyncAndDurability(ctx: StepContext): void {
  advanceSync(ctx);
  const { durabilityChange } = ctx.durable;
  advanceDurability(ctx);
  if (ctx.durable.durabilityChange !== durabilityChange) advanceSync(ctx);
}

/** Starts the first epoch once the reports of all members allow it. Spec: FOUND-2 */
function advanceFounding(ctx: StepContext, phase: PhaseOf<"founding">): void {
  const verdict = evaluateBootstrap(ctx, phase);
  if (verdict.kind === "waiting") return;
  if (verdict.kind === "blocked") {
    emitOnce(ctx, { kind: "founding-blocked", why: verdict.why, members: verdict.members });
    return;
  }
  const op = nextOp(ctx);
  beginOperation(ctx, op, "founding", false);
  emit(ctx, { kind: "founded", primary: phase.primary, how: verdict.how }, op);
  startEpoch(ctx, { member: phase.primary, parent: 0, op, how: verdict.how, proof: "founded" });
}

/**
 * Ends the reign if one of three proofs shows that the primary can no longer commit. Nearly always none does, and the
 * primary's health is checked. Spec: OPEN-8, FOUND-3, PROOF-4, PROOF-5
 */
function advanceReigning(ctx: StepContext, phase: PhaseOf<"reigning">): void {
  // The primary's agent reports that no process of its server is left. This is how a crash is noticed at once.
  if (hasReleased(ctx, phase)) return endReign(ctx, phase, "released", findReleaseCause(ctx, phase));
  // The agent is silent, and its lease has run out. This is how a lost host is noticed.
  if (hasTimedOut(ctx, phase)) return endReign(ctx, phase, "expired", findExpiryCause(ctx, phase));
  // With synchronous replication there is a quicker proof: so many replicas have stopped receiving that the primary can
  // complete no commit. Promises show that it is alive, and then it is left alone.
  if (isRevoked(ctx, phase) && !mustWaitForPromises(ctx, phase.epoch))
    return endReign(ctx, phase, "revoked", "agent-silent");
  if (phase.opened) checkOpenPrimary(ctx, phase);
  else advanceOpening(ctx, phase);
}

/**
 * Fences a primary that is alive but unfit. If its agent has fallen silent, may begin to freeze the replicas, so that
 * it can complete no commit (the proof `revoked`).
 */
function checkOpenPrimary(ctx: StepContext, phase: PhaseOf<"reigning">): void {
  // A primary whose data was replaced by an older copy would write on top of a log that lacks acknowledged commits.
  if (hasLostLog(ctx, phase.primary)) return fencePrimary(ctx, phase, "log-lost");
  const stall = findStallCause(ctx, phase);
  return stall ? fencePrimary(ctx, phase, stall) : updateSuspicion(ctx, phase);
}

/** Whether time alone proves that the primary has stopped. If a timeout cannot end this reign, that is logged once. */
function hasTimedOut(ctx: StepContext, phase: PhaseOf<"reigning">): boolean {
  const { primary, epoch } = phase;
  // A primary that has not confirmed the end of MAINTENANCE may still believe that its lease never ends.
  if (phase.opened && ctx.durable.policy !== "maintenance" && hasNoExpiry(ctx) && isSilent(ctx, primary))
    emitOnce(ctx, { kind: "lease-without-end", member: primary, epoch });
  // A server that is being adopted (taken over while it is already writable) needed no lease to write, so the end of a
  // lease does not stop it.
  if (!phase.opened && phase.how === "adopt") return false;
  if (!isExpired(ctx, epoch) || reportsValidLease(ctx, phase)) return false;
  // A primary that cannot reach the coordinator keeps writing if all other electable members promise not to take over.
  // If there is no such member, it keeps writing without any promise, so the expired lease proves nothing.
  emitEmptyElectorate(ctx, phase);
  if (!needsPromises(ctx, phase)) return false;
  // Otherwise it has stopped, provided that no promise is running, and that the members have had a chance to report one.
  return !mustWaitForPromises(ctx, epoch) && arePromisesKnown(ctx, phase);
}

/**
 * Whether a member has reported since the lease ended, so that the coordinator would know of any promise. Without this
 * check, a coordinator that returns from an outage would end a healthy reign if a router host happened to poll first.
 * Spec: PROOF-7
 */
function arePromisesKnown(ctx: StepContext, { primary }: { primary: MemberName }): boolean {
  const { lease, live } = ctx;
  // Promises do not matter if the primary's host has rebooted, because its server has stopped in any case.
  return !lease || hasRebooted(ctx, lease) || hasElectoratePolledSince(ctx, primary, live.leaseAt + lease.ttlMs);
}

/**
 * Whether the poll being handled is the primary's own, and says that it is open and may still write, usually on promises.
 * No successor exists yet, so the reply can simply extend its lease. Spec: PROOF-4
 */
function reportsValidLease({ live }: StepContext, { primary, epoch }: PhaseOf<"reigning">): boolean {
  const host = live.hosts[primary];
  if (host?.handledAt !== live.at || host.poll.server?.phase !== "open") return false;
  const { attempted, released, leaseRemainingMs } = host.poll;
  return attempted === epoch && released < epoch && (leaseRemainingMs ?? 0) > 0;
}

/**
 * Distinguishes an outage of the coordinator from a failed primary. If no member was heard for a whole lease, the
 * coordinator was unreachable: the primary has stopped itself, and will return. If others were heard, it has failed.
 * Spec: ALONE-3
 */
function findExpiryCause(ctx: StepContext, phase: PhaseOf<"reigning">): FailoverCause {
  if (!phase.opened) return "promotion-timed-out";
  const { awayUntil, hosts } = ctx.live;
  const lastPolledAt = hosts[phase.primary]?.handledAt ?? 0;
  const wasUnreachable = awayUntil !== null && lastPolledAt <= awayUntil;
  const isRecent = awayUntil !== null && ctx.live.at - awayUntil < ctx.durable.settings.ttlMs;
  return wasUnreachable && isRecent ? "lease-lost" : "agent-silent";
}

function findReleaseCause(ctx: StepContext, phase: PhaseOf<"reigning">): FailoverCause {
  if (!phase.opened) return "promotion-failed";
  const cause = ctx.live.hosts[phase.primary]?.poll.releaseCause ?? "none";
  switch (cause) {
    case "server-died":
    case "found-in-recovery":
      return isStoppedByHost(ctx, phase.primary) ? "stopped-by-host" : "server-died";
    case "lease-lost":
      return "lease-lost";
    case "promotion-failed":
      return "promotion-failed";
    case "log-lost":
      return "log-lost";
    case "commanded":
      // A fence that the coordinator has commanded is normally reported in the phase `deposing`. Here its operation was
      // given up, or the coordinator has restarted.
      return ctx.durable.plan?.kind === "switch" ? "switch-undone" : "release-unexplained";
    case "unexpectedly-writable":
    case "none":
      return "release-unexplained";
  }
}

/** Waits until a primary that was told to stop reports that it has, or until its lease has expired. Spec: PROOF-4, PROOF-5 */
function advanceDeposing(ctx: StepContext, phase: PhaseOf<"deposing">): void {
  if (hasReleased(ctx, phase)) return endReign(ctx, phase, "released", phase.cause);
  // A promotion is always sent with a lease. If none was granted in this epoch, no server can have opened in it.
  const wasGranted = ctx.lease?.epoch === phase.epoch;
  if (wasGranted && isExpired(ctx, phase.epoch)) emitEmptyElectorate(ctx, phase);
  const isTimedOut = !wasGranted || (isExpired(ctx, phase.epoch) && needsPromises(ctx, phase));
  // The primary may be writing on promises, so those must end first. The exception is when two agents report as the
  // primary: the coordinator refuses both, so they would renew their promises for ever. In that case the phase moves on
  // to `collecting`. There the replicas are frozen, which stops them from promising, and the election waits for the
  // last promise to end.
  const mayEnd =
    hasDuplicateAgent(ctx, phase.primary) || !(mustWaitForPromises(ctx, phase.epoch) || mayHoldPromises(ctx, phase));
  if (isTimedOut && mayEnd) endReign(ctx, phase, "expired", phase.cause);
}

/** Whether a primary that is being fenced may be writing on promises that no member has been able to report. Spec: PROOF-7 */
function mayHoldPromises(ctx: StepContext, phase: PhaseOf<"deposing">): boolean {
  if (ctx.lease?.epoch !== phase.epoch) return false;
  const host = ctx.live.hosts[phase.primary];
  const hasReportedLease = host !== undefined && host.handledAt + (host.poll.leaseRemainingMs ?? 0) > ctx.live.at;
  const isOtherMemberReporting = ctx.durable.electorate.members.some(
    (name) => name !== phase.primary && isReporting(ctx, name),
  );
  return (hasReportedLease && !isOtherMemberReporting) || !arePromisesKnown(ctx, phase);
}

/**
 * When the phase can next change without an event, on the coordinator's clock (`live.at`). Returns null if only an
 * event can change it.
 */
export function phaseDeadline(state: ClusterState): number | null {
  const due = nextPhaseTimeout(state);
  // If that timeout has passed and the phase has not changed, running promises may be the reason. The phase can then
  // next change when they end.
  return due !== null && due <= state.live.at ? (promisedUntil(state) ?? due) : due;
}

function nextPhaseTimeout(state: ClusterState): number | null {
  const { phase, settings } = state.durable;
  const since = state.live.phaseAt;
  switch (phase.kind) {
    case "founding":
      return null;
    case "vacant":
      return phase.code === "members-awaited" ? since + settings.bootWaitMs : null;
    case "reigning": {
      const expiry = expiryAt(state);
      if (phase.opened && expiry === null && hasNoExpiry(state)) {
        return lastPollAt(state, phase.primary) + settings.silentMs;
      }
      if (phase.opened) {
        const earlier = [suspicionAt(state, phase) ?? 0, firewallClosesAt(state) ?? 0].filter(
          (at) => at > state.live.at,
        );
        return earlier.length === 0 ? expiry : Math.min(...earlier, expiry ?? Infinity);
      }
      const opening = since + settings.promoteMs;
      // An expiry time in the past means that the coordinator waits for an agent's clock to confirm the expiry. The
      // promotion's timeout is then the next deadline.
      return expiry !== null && expiry > state.live.at ? Math.min(expiry, opening) : opening;
    }
    case "deposing":
      return expiryAt(state);
    case "collecting": {
      const stages = [
        ...(phase.inquiry.kind === "asking" ? [since + inquiryTimeoutMs(state)] : []),
        since + settings.salvageMs,
        since + slowCandidateTimeoutMs(state),
        ...(phase.cause === "switch" ? [since + STOP_TIMEOUT_MS] : []),
        since + budgetDelayMs(state, phase),
        since + collectTimeoutMs(state, phase),
        since + settings.failsafeReturnMs,
        since + settings.failoverMs,
      ].toSorted((a, b) => a - b);
      return stages.find((stage) => stage > state.live.at) ?? since + settings.failoverMs;
    }
  }
}
