/** The operator's command to cancel the operation under way. */
import { type ClusterResponse, refuseNoPrimary, refused } from "../state/responses.ts";
import { activePrimary } from "../members/datasources.ts";
import { abortElection } from "../failover/abort.ts";
import { startingOldPrimary } from "../failover/slow-candidates.ts";
import { unattendedCopy } from "../members/copies.ts";
import { cancelRecovery } from "../operations/recovery.ts";
import { postponeRejoin } from "../operations/rejoin.ts";
import { isUndoable, rollBack } from "../operations/switchover.ts";
import { type StepContext, beginOperation, emit, endOperation, nextOp, setPlan } from "../state/context.ts";
import type { ClusterState } from "../state/state.ts";

interface CancelCommandOptions {
  by: string;
  logRequest: () => void;
}

/**
 * Cancels a recovery, a provision, a restart, or a switch that can still be undone. If no operation runs, it cancels a
 * clone that an agent is still making for an operation that has ended. The response names the operation, which ends
 * with the code `cancelled`. Spec: CANCEL-1
 */
export function cancelOperation(
  ctx: StepContext,
  targetOp: number | undefined,
  { by, logRequest }: CancelCommandOptions,
): ClusterResponse {
  const { operation, plan, phase } = ctx.durable;
  if (targetOp !== undefined && targetOp !== operation?.op)
    return refused(
      "wrong-state",
      `operation ${targetOp} is not under way: \`operations ${targetOp}\` shows how it has ended`,
    );
  if (operation === null) return cancelCopy(ctx, { by, logRequest });
  const { op } = operation;
  if (!isCancellable(ctx)) {
    return refused("operation-under-way", `operation ${op} can no longer be undone: wait for it to finish`);
  }
  logRequest();
  emit(ctx, { kind: "operation-cancelled", op, by }, op);
  if (plan?.kind === "switch") rollBack(ctx, plan, "cancelled");
  else if (plan) {
    for (const name of [plan.member, ...plan.waiting]) postponeRejoin(ctx, name);
    cancelRecovery(ctx, plan);
  } else if (phase.kind === "collecting") {
    endOperation(ctx, "cancelled");
    abortElection(ctx, phase, "target-not-eligible", [phase.deposed]);
  }
  return { kind: "accepted", op };
}

export function isCancellable(state: ClusterState): boolean {
  const { plan } = state.durable;
  return plan === null ? startingOldPrimary(state) !== null : plan.kind !== "switch" || isUndoable(plan.step);
}

/**
 * Cancels a clone that is still running although its operation has ended. It starts a recovery whose only step tells
 * the agent to stop copying. Spec: CANCEL-1
 */
function cancelCopy(ctx: StepContext, { by, logRequest }: CancelCommandOptions): ClusterResponse {
  const { dataservice } = ctx.durable;
  const member = unattendedCopy(ctx);
  if (member === null) return refused("wrong-state", `no operation of '${dataservice}' is under way`);
  if (activePrimary(ctx) === null) return refuseNoPrimary(ctx);
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "datasource-recover", true);
  emit(ctx, { kind: "operation-cancelled", op, by }, op);
  const none = { waiting: [], recovered: [], failed: [] };
  setPlan(ctx, { kind: "recover", op, member, step: { kind: "cancelling" }, isWhole: false, ...none });
  postponeRejoin(ctx, member);
  return { kind: "accepted", op };
}
