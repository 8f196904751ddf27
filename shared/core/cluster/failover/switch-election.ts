/** The election in a planned switch. The target wins if it has the stopped primary's whole log; if not, the switch is undone. */
import { expiryWaitMs } from "../../../domain/settings.ts";
import { collectTimeoutMs } from "./slow-candidates.ts";
import { whyIneligible, whyNotFinal } from "./candidates.ts";
import { reachableForMs, isReporting } from "../members/datasources.ts";
import { lastPollAt } from "../state/silence.ts";
import { mustWaitForTail, beginSalvage, emitTailOutcome } from "./salvage.ts";
import type { PhaseOf, SwitchPlan } from "../state/state.ts";
import { evaluateHandover, recordSwitchEnd, STOP_TIMEOUT_MS } from "./handover.ts";
import { type StepContext, emit, setPhase, setStep, restartPhaseTimer } from "../state/context.ts";
import { beginReign } from "./winner.ts";
import { isConverting } from "../state/upgrade-holds.ts";

/**
 * Elects the switch's target, waits for the rest of its log, or turns the election into one for the old primary.
 *
 * With `archive_mode`, PostgreSQL's stop fills its WAL segment with zeros. A target that has not received them in time
 * needs only the shutdown checkpoint behind them, and fetches that from the old primary's disk (CHOOSE-10), unless
 * `salvageMs` is 0. Spec: SWITCH-4, SWITCH-5
 */
export function advanceHandover(ctx: StepContext, phase: PhaseOf<"collecting">): void {
  const { plan } = ctx.durable;
  if (plan?.kind !== "switch") throw new Error("a handover without its plan");
  if (isConverting(ctx)) return;
  recordSwitchEnd(ctx, plan, phase.epoch);
  const verdict = evaluateHandover(ctx, plan);
  const isFinal = isTargetFinal(ctx, phase, plan);
  const waitedMs = ctx.live.at - ctx.live.phaseAt;
  if (mustWaitForTail(ctx, phase)) return;
  if (verdict === "complete" && isFinal) {
    // The target of an upgrade's switch takes over only if the upgrade is given up.
    if (plan.isUpgrade && ctx.durable.upgrade?.step.kind === "pausing") return;
    emitTailOutcome(ctx, phase, plan.target);
    return beginReign(ctx, phase, plan.target, true);
  }
  // If the target's stream has ended before the end of the log, it fetches the rest from the old primary's disk.
  const mayFetch = verdict === "waiting" && isFinal;
  if (mayFetch && beginSalvage(ctx, phase, [plan.target])) return;
  if (mustWaitForStoppedPrimary(ctx)) return restartPhaseTimer(ctx);
  const isLost = !isReporting(ctx, plan.primary);
  const isBehind = verdict === "waiting" || verdict === "complete";
  // Undoing the switch means starting the old primary again, which takes longer than waiting for a busy host's report.
  const mayStillReport = isBehind ? isReporting(ctx, plan.target) : verdict === "unread";
  if (mayStillReport && !isLost && waitedMs < STOP_TIMEOUT_MS) return;
  if (isBehind && waitedMs < collectTimeoutMs(ctx, phase)) return;

  const { op } = plan;
  const found = isBehind ? "target-incomplete" : verdict === "unread" ? "stop-not-clean" : verdict;
  const code = isLost ? "primary-lost" : found;
  emit(ctx, { kind: "switch-rolled-back", op, member: plan.primary, step: "stopping", code }, op);
  setStep(ctx, { ...plan, step: { kind: "undoing", code } });
  setPhase(ctx, { ...phase, cause: "switch-undone", salvage: { kind: "none" } });
}

function isTargetFinal(ctx: StepContext, phase: PhaseOf<"collecting">, { target }: SwitchPlan): boolean {
  return whyIneligible(ctx, phase, target) === null && whyNotFinal(ctx, phase, target) === null;
}

/** Whether the switch's target has the stopped primary's whole log, and could take over now. */
export function isHandoverReady(ctx: StepContext, phase: PhaseOf<"collecting">, plan: SwitchPlan): boolean {
  return !mustWaitForTail(ctx, phase) && evaluateHandover(ctx, plan) === "complete" && isTargetFinal(ctx, phase, plan);
}

/**
 * Whether the primary that a switch has stopped is silent, but not for as long as a lease takes to expire. Its host may
 * only be paused, or the coordinator cut off. Time in which no member is heard does not count.
 * Spec: SWITCH-6
 */
export function mustWaitForStoppedPrimary(ctx: StepContext): boolean {
  const { plan, settings } = ctx.durable;
  if (plan?.kind !== "switch" || isReporting(ctx, plan.primary)) return false;
  const silentMs = Math.min(ctx.live.at - lastPollAt(ctx, plan.primary), reachableForMs(ctx));
  return silentMs < expiryWaitMs(settings, settings);
}
