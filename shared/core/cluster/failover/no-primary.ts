/** The phase `vacant`: the dataservice has no primary. This decides when another election is tried. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  buildCandidates,
  chooseMostAdvanced,
  eligibleMembers,
  whyIneligible,
  presentCandidates,
} from "./candidates.ts";
import { emitCandidates } from "./election.ts";
import { markFailedUnlessMaintenance } from "./old-primary.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { isStoppedByHost } from "../members/datasources.ts";
import { findCommandResult } from "../operations/switchover.ts";
import { canFetchTail } from "./salvage.ts";
import { chooseCandidate } from "./winner.ts";
import type { AbortCode, FailoverCause } from "../state/events.ts";
import type { ClusterState, EndProof, OperationRecord, PhaseOf } from "../state/state.ts";
import { mayInquireAgain, needsInquiry } from "./inquiry.ts";
import { isStartAdvancing } from "./more-log.ts";
import { listAwaitedMembers } from "./outage.ts";
import { isProofByTimeout, effectiveProof } from "../lease/promises.ts";
import { missingQuorums } from "../durability/sync-sets.ts";
import {
  type StepContext,
  emit,
  beginOperation,
  member,
  nextOp,
  setPhase,
  restartPhaseTimer,
} from "../state/context.ts";
import { isBeyondLimit, measureLostLog, whyLossNeedsOperator } from "./loss.ts";
import { mayWin } from "../members/sites.ts";
import { findBlockedWinner } from "./unpromotable.ts";

/** Starts another election as soon as a member can be elected, unless an operator has to decide first. Spec: STATE-5 */
export function advanceVacant(ctx: StepContext, phase: PhaseOf<"vacant">): void {
  // MAINTENANCE changes no member's state, so the old primary may still be ONLINE. It is marked as failed once that
  // policy has ended.
  if (member(ctx, phase.deposed).state === "online") markFailedUnlessMaintenance(ctx, phase.deposed, phase);
  // A crash recovery can take longer than any fixed wait, so its progress restarts the wait. Spec: CHOOSE-13
  if (phase.code === "members-awaited" && listAwaitedMembers(ctx, phase).some((name) => isStartAdvancing(ctx, name)))
    restartPhaseTimer(ctx);
  const next = nextAttempt(ctx, phase);
  if (next) retryElection(ctx, phase, { kind: "failover", byOperator: false, isForced: false, ...next });
}

interface ElectionAttempt {
  kind: OperationRecord["kind"];
  target: MemberName | null;
  cause: FailoverCause;
  byOperator: boolean;
  isForced: boolean;
  mayLose?: boolean;
  isLossAccepted?: boolean;
}

/** Returns the election to start now, or null to keep waiting. Spec: UPSTREAM-1, POLICY-4 */
function nextAttempt(
  ctx: StepContext,
  phase: PhaseOf<"vacant">,
): (Pick<ElectionAttempt, "target" | "cause"> & Partial<ElectionAttempt>) | null {
  const { policy } = ctx.durable;
  const { deposed, welcomed } = phase;
  if (welcomed !== null && !isSetByOperator(member(ctx, welcomed).reason)) {
    const isReady = whyIneligible(ctx, { ...phase, target: welcomed, isForced: true }, welcomed) === null;
    const byForce = { target: welcomed, cause: "retry", byOperator: true, isForced: true } as const;
    return policy === "automatic" && isReady ? byForce : null;
  }
  if (policy !== "automatic") return planReopening(ctx, phase);
  const nowReleased = hasReleased(ctx, { epoch: phase.epoch, primary: deposed }) && phase.proof !== "released";
  const isOutdated = phase.code === "upstream-writable" && (nowReleased || mayInquireAgain(ctx, phase));
  if (isStillBlocked(ctx, phase) && !isOutdated) return null;
  return eligibleMembers(ctx, phase).length > 0 ? { target: null, cause: "retry" } : null;
}

/**
 * Outside AUTOMATIC only the old primary is reopened: in MAINTENANCE once an operator has started its server, and in
 * MANUAL if it had stopped itself at the end of its lease. Spec: POLICY-5, ALONE-3
 */
function planReopening(
  ctx: StepContext,
  phase: PhaseOf<"vacant">,
): Pick<ElectionAttempt, "target" | "cause" | "kind"> | null {
  const { deposed, code } = phase;
  const { state, reason } = member(ctx, deposed);
  const isRestart = ctx.durable.policy === "maintenance" && state === "online" && code !== "operators-word";
  const isReturn = ctx.durable.policy === "manual" && reason.kind === "failsafe-shun";
  if (!isRestart && !isReturn) return null;
  // `target-not-eligible` may only mean that the old primary was not back in time, so it is tried again. Any other
  // reason that needs an operator would stop the next attempt too.
  if (code !== "target-not-eligible" && isStillBlocked(ctx, phase)) return null;
  if (whyIneligible(ctx, { ...phase, target: deposed }, deposed) !== null) return null;
  return { kind: "reopening", target: deposed, cause: isRestart ? "operator-restart" : "lease-lost" };
}

/**
 * Whether the reason for which the last election was given up still holds. Some reasons end when a member returns, and
 * others need an operator. Spec: CHOOSE-11, STATE-5
 */
function isStillBlocked(ctx: StepContext, phase: PhaseOf<"vacant">): boolean {
  switch (phase.code) {
    case "members-awaited":
      return isWaitingForBoot(ctx, phase);
    case "loss-exceeds-limit":
      return findLossObstacle(ctx, phase) !== null;
    case "commits-missing":
      // An election that has just ended would only end so again.
      return ctx.live.at === ctx.live.phaseAt || (findLossObstacle(ctx, phase) !== null && !isFetchDue(ctx, phase));
    case "no-candidate":
    case "not-automatic":
      return false;
    case "no-candidate-in-site":
    case "loss-not-accepted":
      return !presentCandidates(ctx, phase).some((name) => mayWin(ctx, name));
    case "promotion-failed":
      return findBlockedWinner(ctx, phase) !== null;
    case "read-quorum-missing":
      return missingQuorums(ctx, eligibleMembers(ctx, phase)).length > 0 && !isFetchDue(ctx, phase);
    // After `lease-lost` the target was the old primary, chosen by the policy. A target that an operator named needs a
    // new decision.
    case "target-not-eligible":
      return phase.cause !== "lease-lost";
    case "candidates-diverged":
    case "coordinator-restored":
    case "operators-word":
    case "target-behind":
    case "upstream-writable":
      return true;
  }
}

function isWaitingForBoot(ctx: StepContext, phase: PhaseOf<"vacant">): boolean {
  return !hasWaitedInVain(ctx, phase) && listAwaitedMembers(ctx, phase).length > 0;
}

function hasWaitedInVain({ durable, live }: StepContext, { code }: PhaseOf<"vacant">): boolean {
  return code === "members-awaited" && live.at - live.phaseAt >= durable.settings.bootWaitMs;
}

/**
 * Whether to fetch the log of an old primary that is back, but does not resume: its server has failed to start, or is
 * to stay stopped. Spec: SYNC-15, CHOOSE-10
 */
function isFetchDue(ctx: StepContext, phase: PhaseOf<"vacant">): boolean {
  const { deposed, op } = phase;
  const hasStartFailed = findCommandResult(ctx, deposed, { kind: "start", op })?.outcome === "failed";
  const staysStopped = isSetByOperator(member(ctx, deposed).reason) || isStoppedByHost(ctx, deposed);
  const isLate = ctx.live.at - ctx.live.phaseAt >= ctx.durable.settings.failoverMs;
  return (hasStartFailed || (staysStopped && isLate)) && canFetchTail(ctx, phase);
}

/** Returns why the likely successor could be promoted only by an operator, or null. */
export function findLossObstacle(
  state: ClusterState,
  phase: Pick<PhaseOf<"vacant">, "epoch" | "deposed">,
): AbortCode | null {
  const candidates = buildCandidates(state, eligibleMembers(state, phase), null);
  const choice = chooseCandidate(state, candidates);
  if (choice.kind !== "chosen") return choice.kind === "none" ? "no-candidate" : "candidates-diverged";
  return whyLossNeedsOperator(state, choice.winner, { candidates, deposed: phase.deposed });
}

/** Whether the likely successor lacks more log than the limit allows. */
export function isLossBeyondLimit(ctx: StepContext, phase: Pick<PhaseOf<"vacant">, "epoch" | "deposed">): boolean {
  const candidates = buildCandidates(ctx, eligibleMembers(ctx, phase), null);
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind !== "chosen") return true;
  const lost = measureLostLog(ctx, choice.winner, { candidates, deposed: phase.deposed });
  return isBeyondLimit(ctx, choice.winner.position, lost);
}

/** Starts another election for a reign whose end is already proved. Returns its operation number. Spec: STATE-5 */
export function retryElection(ctx: StepContext, phase: PhaseOf<"vacant">, attempt: ElectionAttempt): number {
  const op = nextOp(ctx);
  const { epoch, deposed, unanswered } = phase;
  const { kind, cause, target, byOperator, isForced, mayLose = false } = attempt;
  const proof = bestProof(ctx, phase);
  if (!ctx.durable.operation) beginOperation(ctx, op, kind, byOperator);
  emit(ctx, { kind: "failover-started", op, epoch, deposed, cause }, op);
  const inquiry = { kind: !isForced && needsInquiry(ctx, deposed, proof) ? "asking" : "clear" } as const;
  setPhase(ctx, {
    kind: "collecting",
    epoch,
    deposed,
    op,
    proof,
    cause,
    inquiry,
    salvage: { kind: "none" },
    target,
    byOperator,
    isForced,
    mayLose,
    ...(attempt.isLossAccepted && { isLossAccepted: true as const }),
    ...(hasWaitedInVain(ctx, phase) && { hasWaited: true as const }),
    ...(unanswered && { unanswered: { ...unanswered, times: unanswered.times + 1 } }),
  });
  emitCandidates(ctx);
  return op;
}

/**
 * Returns the proof for the next election. If the old primary has released its epoch since the last one, `released`
 * replaces the stored proof. But the release of an epoch that never opened says nothing about the primary before it. In
 * that case an operator's assertion remains the proof.
 */
function bestProof(ctx: StepContext, { epoch, deposed, proof }: PhaseOf<"vacant">): EndProof {
  if (!hasReleased(ctx, { epoch, primary: deposed })) return proof;
  const released = effectiveProof(ctx, epoch, "released");
  return isProofByTimeout(released) && proof === "asserted" ? proof : released;
}

/**
 * An operator who forces the election of another member asserts that the old reign is over. That replaces a proof by
 * timeout, so that promises no longer block the election. Spec: SYNC-7, POLICY-3
 */
export function assertReignOver(ctx: StepContext, { epoch, deposed, proof }: PhaseOf<"vacant">): EndProof {
  if (!isProofByTimeout(proof)) return proof;
  emit(ctx, { kind: "reign-ended", epoch, member: deposed, proof: "asserted", cause: "none" });
  return "asserted";
}

/**
 * Starts an operation that opens the last primary again. Returns the operation's number, which stays the same although
 * later attempts get higher ones.
 */
export function beginReopening(
  ctx: StepContext,
  phase: PhaseOf<"vacant">,
  attempt: Parameters<typeof retryElection>[2],
): number {
  const op = nextOp(ctx);
  beginOperation(ctx, op, attempt.kind, true);
  retryElection(ctx, phase, attempt);
  return op;
}
