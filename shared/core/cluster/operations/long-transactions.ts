/**
 * Deals with long transactions while a switch is preparing and no client has to wait yet. If the first `prepare`
 * reports any, the step continues in stages:
 *
 *   waiting -> terminating -> rolling-back -> applying
 *       `----------------------------------------^
 *
 * Spec: SWITCH-10
 */
import type { CommandResult, TransactionOrder } from "../../../domain/messages.ts";
import type { Settings } from "../../../domain/settings.ts";
import { LONG_TRANSACTION_MS, type TransactionFate } from "../../../domain/transactions.ts";
import { emit, forgetCommand, setStep, type StepContext } from "../state/context.ts";
import { isStoppedByHost } from "../members/datasources.ts";
import type { PreparingStage, SwitchPlan, SwitchStep } from "../state/state.ts";

/**
 * The longest wait for transactions if the primary's host is stopping its server. That host waits only 90 s for the
 * whole switch.
 */
const MAX_WAIT_AT_STOP_MS = 30_000;
/** InnoDB can take ten times as long to roll a transaction back as to write it. Spec: SWITCH-10 */
const ROLLBACK_TIMEOUT_MS = 600_000;

export function getPreparingStage(step: SwitchStep): PreparingStage | undefined {
  return step.kind === "preparing" ? step.stage : undefined;
}

/** The time that the present stage adds to the timeouts of the step and of the switch. */
export function extraWaitMs(step: SwitchStep): number {
  const stage = getPreparingStage(step);
  return stage && "forMs" in stage ? stage.forMs : 0;
}

/**
 * What the `prepare` command of this stage does about transactions. After the wait, those older than `drainMs` are
 * terminated, or those older than `transactionWaitMs` if that is shorter, but none younger than a second. A transaction
 * that began late in the wait is therefore left to the `draining` step. Spec: SWITCH-10
 */
export function transactionOrder(step: SwitchStep, settings: Settings): { transactions?: TransactionOrder } {
  const { transactionWaitMs, drainMs } = settings;
  const minAgeMs = Math.max(LONG_TRANSACTION_MS, Math.min(transactionWaitMs, drainMs));
  const stage = getPreparingStage(step)?.kind;
  if (stage === "waiting") return { transactions: { kind: "wait", forMs: extraWaitMs(step), minAgeMs } };
  if (stage === "rolling-back") return { transactions: { kind: "await-rollback", forMs: extraWaitMs(step) } };
  return stage === "terminating" ? { transactions: { kind: "terminate", minAgeMs } } : {};
}

/** Handles the result of a finished `prepare`. Returns `staged` if another stage has begun. */
export function handlePrepareResult(
  ctx: StepContext,
  plan: SwitchPlan,
  result: CommandResult,
): "ready" | "staged" | "prepare-failed" | "open-transactions" {
  const stage = getPreparingStage(plan.step)?.kind;
  const report = (fate: TransactionFate): void => emitOpenTransactions(ctx, plan, result, fate);
  if (result.outcome !== "done") {
    report({ fate: "terminated" });
    return "prepare-failed";
  }
  if (stage === "terminating") {
    report({ fate: "terminated", rollbackMs: ROLLBACK_TIMEOUT_MS });
    return beginStage(ctx, plan, { kind: "rolling-back", forMs: ROLLBACK_TIMEOUT_MS });
  }
  if (stage === undefined) {
    if (!result.transactions || ctx.durable.settings.transactionWaitMs === 0) return "ready";
    const maxMs = isStoppedByHost(ctx, plan.primary) ? MAX_WAIT_AT_STOP_MS : Infinity;
    const forMs = Math.min(ctx.durable.settings.transactionWaitMs, maxMs);
    report({ fate: "awaited", forMs });
    return beginStage(ctx, plan, { kind: "waiting", forMs });
  }
  if (stage === "waiting" && result.transactions) {
    if (!plan.noKill) return beginStage(ctx, plan, { kind: "terminating" });
    report({ fate: "spared" });
    return "open-transactions";
  }
  const until = ctx.live.hosts[plan.primary]?.poll.server?.position;
  return until ? beginStage(ctx, plan, { kind: "applying", until }) : "prepare-failed";
}

export function emitOpenTransactions(
  ctx: StepContext,
  { op, primary: member, isUpgrade }: SwitchPlan,
  { transactions }: CommandResult,
  fate: TransactionFate,
): void {
  if (!transactions) return;
  const entry = { kind: "open-transactions", op, member, ...fate, ...transactions } as const;
  emit(ctx, entry, op);
  // The operator follows the upgrade's transcript, not that of its switch.
  const upgrade = isUpgrade && ctx.durable.upgrade?.operation;
  if (upgrade) ctx.effects.push({ kind: "transcript", op: upgrade.op, entry });
}

/** Begins a stage, and restarts the switch's timeout. Spec: SWITCH-10 */
export function beginStage(ctx: StepContext, plan: SwitchPlan, stage?: PreparingStage): "staged" {
  forgetCommand(ctx, plan.primary);
  ctx.live = { ...ctx.live, planAt: ctx.live.at };
  setStep(ctx, { ...plan, step: { kind: "preparing", ...(stage && { stage }) } });
  return "staged";
}
