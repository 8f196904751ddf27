/** The end of a reign: the old primary's state, the operation under way, and whether a successor may be elected now. */
import { pickPadding } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { comparePositions } from "../../../domain/position.ts";
import { recordOrderlyEnd } from "./budget.ts";
import { CONSEQUENCES, EXCLUSIONS } from "./causes.ts";
import { emitCandidates } from "./election.ts";
import { markOldPrimary } from "./old-primary.ts";
import { interruptDurability } from "../durability/change.ts";
import { whyPolicyForbidsElection } from "./policy.ts";
import { mustInquire } from "./inquiry.ts";
import { effectiveProof } from "../lease/promises.ts";
import { listBootingMembers } from "./outage.ts";
import type { AbortCode, FailoverCause } from "../state/events.ts";
import { mayBeBusyWithSwitch } from "../operations/undo-switch.ts";
import type { EndProof } from "../state/state.ts";
import { dropUnopenedSets } from "../durability/sync-sets.ts";
import {
  type StepContext,
  emit,
  beginOperation,
  endOperation,
  endPlan,
  nextOp,
  recordUnconfirmedHosts,
  setPhase,
  setStep,
} from "../state/context.ts";
import { abandonRecovery } from "../operations/recovery-plan.ts";

/**
 * Tells a running primary to fence itself, and stops extending its lease. The phase `deposing` then waits for the
 * proof. Spec: FENCE-2
 */
export function fencePrimary(
  ctx: StepContext,
  { epoch, primary }: { epoch: number; primary: MemberName },
  cause: FailoverCause,
): void {
  const op = nextOp(ctx);
  emit(ctx, { kind: "primary-fencing", op, epoch, member: primary, cause });
  setPhase(ctx, { kind: "deposing", epoch, primary, op, cause });
}

/**
 * Ends a reign once it is proved that its primary can no longer commit. An election begins, unless the policy or
 * missing members make it wait. Spec: PROOF-1
 */
export function endReign(
  ctx: StepContext,
  reign: { epoch: number; primary: MemberName; op: number },
  proof: EndProof,
  given: FailoverCause,
): void {
  const { epoch, primary } = reign;
  const inquiry = { kind: mustInquire(ctx, reign, proof) ? "asking" : "clear" } as const;
  interruptDurability(ctx, "primary-lost");
  const cause = resolveSwitch(ctx, primary, given);
  // For the proof `revoked` the replicas were already frozen under an operation number. A new number would freeze them
  // again.
  const op = proof === "revoked" ? Math.max(reign.op, ctx.durable.plan?.op ?? 0) : nextOp(ctx);
  dropUnopenedSets(ctx, { epoch, primary });
  const host = ctx.live.hosts[primary];
  emit(ctx, {
    kind: "reign-ended",
    epoch,
    member: primary,
    proof,
    cause: proof === "released" ? (host?.poll.releaseCause ?? "none") : "none",
    ...(host && { silentMs: ctx.live.at - host.handledAt }),
  });
  emitMissingPromise(ctx, { epoch, primary });
  storeLastPosition(ctx, { epoch, primary });
  if (proof === "released") recordFailedPromotion(ctx, { epoch, primary }, given);
  markOldPrimary(ctx, primary, cause, proof);
  recordOrderlyEnd(ctx, reign, cause);
  const byOperator = isOperatorsFailover(ctx, cause);
  const refusal = whyPolicyForbidsElection(ctx, cause) ?? whyWait(ctx, { epoch, deposed: primary, cause, byOperator });
  if (refusal !== null) {
    if (ctx.durable.plan?.kind === "recover") abandonRecovery(ctx, ctx.durable.plan);
    // An operator's `fail`, `shun` or `offline` was meant to end this reign, and has succeeded. Any other operation has
    // failed.
    else endOperation(ctx, cause in EXCLUSIONS ? "" : "promotion-failed");
    return setPhase(ctx, {
      kind: "vacant",
      epoch,
      deposed: primary,
      op,
      proof: effectiveProof(ctx, epoch, proof),
      cause,
      code: refusal,
      welcomed: null,
    });
  }
  continueOrReplaceOperation(ctx, op, { cause, byOperator });
  emit(ctx, { kind: "failover-started", op, epoch, deposed: primary, cause }, op);
  const { policy } = ctx.durable;
  setPhase(ctx, {
    kind: "collecting",
    epoch,
    deposed: primary,
    op,
    proof: effectiveProof(ctx, epoch, proof),
    cause,
    salvage: { kind: "none" },
    inquiry,
    // Outside AUTOMATIC, a primary that has lost its lease may be reopened, but no other member may be promoted.
    target: CONSEQUENCES[cause].operation === "reopening" && policy !== "automatic" ? primary : null,
    byOperator,
    isForced: false,
    mayLose: false,
  });
  emitCandidates(ctx);
}

/**
 * Stores the old primary's last position with its lease, so that the loss can be measured even after the coordinator
 * restarts.
 */
function storeLastPosition(ctx: StepContext, { epoch, primary }: { epoch: number; primary: MemberName }): void {
  const server = ctx.live.hosts[primary]?.poll.server;
  const { lease } = ctx;
  if (!server?.position || lease?.epoch !== epoch || lease.member !== primary) return;
  if (lease.position !== null && comparePositions(server.position, lease.position) !== "covers") return;
  const { paddingEnd: _, ...granted } = lease;
  ctx.lease = { ...granted, position: server.position, ...pickPadding(server.health) };
}

/** Stores why a promotion has failed, so that it is not repeated in vain. Spec: DEFECT-6 */
function recordFailedPromotion(
  ctx: StepContext,
  { epoch, primary }: { epoch: number; primary: MemberName },
  cause: FailoverCause,
): void {
  if (cause !== "promotion-failed" && cause !== "promotion-timed-out") return;
  const command = ctx.durable.commands[primary];
  const result = ctx.live.hosts[primary]?.poll.results.find(({ id }) => id === command?.id);
  const failure = (command?.kind === "promote" && result?.code) || cause;
  const reigns = ctx.durable.reigns.map((reign) => (reign.epoch === epoch ? { ...reign, failure } : reign));
  ctx.durable = { ...ctx.durable, reigns };
}

/** If the primary stopped because a member gave it no promise, this logs which member. Spec: ALONE-7 */
function emitMissingPromise(ctx: StepContext, { epoch, primary }: { epoch: number; primary: MemberName }): void {
  const troubles = ctx.live.hosts[primary]?.poll.server?.health.troubles ?? [];
  const missing = troubles.find(({ code }) => code === "promise-missing");
  if (missing) emit(ctx, { kind: "promise-missing", epoch, member: primary, detail: missing.detail });
}

/**
 * Returns `members-awaited` if the election must wait, and otherwise null. After all members were down, it waits for
 * those that may have more log. An operator's failover does not wait. Spec: CHOOSE-11
 */
function whyWait(
  ctx: StepContext,
  ended: { epoch: number; deposed: MemberName; cause: FailoverCause; byOperator: boolean },
): AbortCode | null {
  const isRequested = ended.byOperator || CONSEQUENCES[ended.cause].isPlanned;
  const awaited = isRequested ? [] : listBootingMembers(ctx, ended);
  if (awaited.length === 0) return null;
  emit(ctx, { kind: "members-awaited", members: awaited, forMs: ctx.durable.settings.bootWaitMs });
  return "members-awaited";
}

/** Whether an operator has asked for this failover. Then neither the failover budget nor the loss limit applies. */
function isOperatorsFailover({ durable: { operation } }: StepContext, cause: FailoverCause): boolean {
  if (operation?.requestedBy !== "operator" || CONSEQUENCES[cause].overridesOperator) return false;
  return operation.kind === "failover" || operation.kind === "datasource-fail";
}

/**
 * Handles a switch that is under way when a reign ends: it continues, is undone, or gives way to a failover. Returns
 * the cause for the election. Spec: SWITCH-6
 */
function resolveSwitch(ctx: StepContext, primary: MemberName, cause: FailoverCause): FailoverCause {
  const { plan } = ctx.durable;
  if (plan?.kind !== "switch" || cause === "switch") return cause;
  const { op } = plan;
  if (plan.step.kind === "stopping") {
    // The switch was stopping the old primary, or opening its target, and that has failed. The old primary still has
    // all the log, so it is reopened.
    const code = primary === plan.target ? "target-lost" : "stop-not-clean";
    emit(ctx, { kind: "switch-rolled-back", op, member: plan.primary, step: "stopping", code }, op);
    setStep(ctx, { ...plan, step: { kind: "undoing", code } });
    return "switch-undone";
  }
  if (plan.step.kind === "undoing" && cause === "switch-undone") return cause;
  const { step } = plan;
  if (step.kind === "returning") emit(ctx, { kind: "switch-target-failed", op, member: plan.target }, op);
  else if (step.kind !== "undoing")
    emit(ctx, { kind: "switch-rolled-back", op, member: plan.primary, step: step.kind, code: "primary-lost" }, op);
  const isCancelled = step.kind === "undoing" && step.code === "cancelled";
  if (isCancelled && mayBeBusyWithSwitch(ctx, plan)) recordUnconfirmedHosts(ctx, [plan.primary], "work");
  // A switch that was being undone keeps its own failure code. The exception is a switch that failed before it blocked
  // any session: that failure was probably the first sign that the primary was dying, so the code is `primary-lost`.
  const isExplained = step.kind === "undoing" && (isCancelled || step.isOpen !== true);
  endPlan(ctx, isExplained ? step.code : "primary-lost");
  return cause;
}

/**
 * Ends the operation under way and begins a new one, unless the election is part of the same failover or switch. Agents
 * refuse commands of the older operation from then on. Spec: POLICY-7, SWITCH-6
 */
function continueOrReplaceOperation(
  ctx: StepContext,
  op: number,
  by: { cause: FailoverCause; byOperator: boolean },
): void {
  const { operation, plan } = ctx.durable;
  const { cause, byOperator } = by;
  const next = CONSEQUENCES[cause].operation;
  if (plan?.kind === "switch" && next === "switch") return;
  if (cause === "operator-asserted" && operation?.kind === "failover") return;
  if (plan?.kind === "recover") abandonRecovery(ctx, plan);
  else if (operation) endOperation(ctx, cause === "operator-failed" ? "" : "promotion-failed");
  beginOperation(ctx, op, next === "switch" ? "failover" : next, byOperator);
}
