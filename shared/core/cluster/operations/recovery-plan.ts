/** Begins the plan of a recovery, and ends the turn of each of its members. */
import type { StateReason } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { hasDiverged, isReporting, isReplicating, activePrimary } from "../members/datasources.ts";
import { isLogReset } from "../identity/lost-log.ts";
import type { RecoverFailure } from "../state/events.ts";
import { lacksRemovedLog } from "../members/replication.ts";
import type { RecoverPlan } from "../state/state.ts";
import { mustFailForReplay } from "./auto-rebuild.ts";
import { beginSwitchTo, bestTarget } from "./switchover.ts";
import { emit, endPlan, member, setPlan, setState, setStep, type StepContext } from "../state/context.ts";
import { isInActiveSite } from "../members/sites.ts";
import type { RecoveryError } from "./recovery-errors.ts";

/** Reports that the recovery of a member begins. */
export function emitRecoveryBegun(ctx: StepContext, plan: RecoverPlan): void {
  const { op, member: name, isWhole } = plan;
  if (plan.restart) return emit(ctx, { kind: "server-restarting", op, member: name }, op);
  emit(
    ctx,
    isWhole ? { kind: "recovery-found", op, member: name } : { kind: "recovery-started", op, member: name },
    op,
  );
  emit(ctx, { kind: "recovery-verifying", op, member: name }, op);
}

/** Stores the plan of a recovery whose operation has begun. */
export function beginRecoveryPlan(
  ctx: StepContext,
  given: Pick<RecoverPlan, "op" | "member" | "step"> & Partial<RecoverPlan>,
): void {
  const plan: RecoverPlan = { kind: "recover", isWhole: false, waiting: [], recovered: [], failed: [], ...given };
  setPlan(ctx, plan);
  emitRecoveryBegun(ctx, plan);
}

/** Begins to restart servers as part of operation `op`, which is under way. */
export function beginRestart(
  ctx: StepContext,
  { op, first, waiting, thenSwitch }: Pick<RecoverPlan, "op" | "waiting"> & { first: MemberName; thenSwitch: boolean },
): void {
  beginRecoveryPlan(ctx, { op, member: first, step: { kind: "restarting" }, waiting, restart: { thenSwitch } });
}

/**
 * Ends a recovery whose primary was lost, because a successor must be elected first. The member stays as it is. A copy
 * continues, and its member joins the next primary. Spec: RECOVER-1, PROVISION-1
 */
export function abandonRecovery(ctx: StepContext, plan: RecoverPlan): void {
  const { op } = plan;
  emit(ctx, { kind: "no-active-primary", op }, op);
  unlock(ctx, plan);
  endPlan(ctx, "no-active-primary");
}

/** Fails the recovery of one member, sets its state to say why, and continues with the next member. */
export function failMember(ctx: StepContext, plan: RecoverPlan, failure: RecoveryError & { agentCode?: string }): void {
  const { op, member: name } = plan;
  emit(ctx, { kind: "recovery-failed", op, member: name, ...failure }, op);
  const { code } = failure;
  const { state } = member(ctx, name);
  const primary = activePrimary(ctx);
  // A replica that is only slow has not failed. It replicates, and serves readers when its data is fresh enough.
  const isDamaged = ctx.live.hosts[name]?.poll.server?.isDamaged === true;
  const isServing = primary !== null && isReplicating(ctx, name, primary) && !mustFailForReplay(ctx, name);
  if (state === "offline" && !isDamaged && isServing) {
    setState(ctx, name, "online", { kind: "none" });
  } else {
    const reason = reasonToStayOut(ctx, name);
    if (reason !== null) setState(ctx, name, "failed", reason);
  }
  // A rolling restart stops here, because whatever keeps this server from coming back may affect the next one too.
  const waiting = plan.restart ? [] : plan.waiting;
  continueWithNextMember(ctx, { ...plan, waiting, failed: [...plan.failed, name] }, code);
}

/** The reason for marking a member FAILED; null if its present state already explains it. */
function reasonToStayOut(ctx: StepContext, name: MemberName): StateReason | null {
  const { state } = member(ctx, name);
  if (ctx.live.hosts[name]?.poll.server?.isDamaged === true) return { kind: "needs-provision" };
  if (state === "shunned") return null;
  if (isLogReset(ctx, name)) return { kind: "log-lost" };
  if (hasDiverged(ctx, name)) return { kind: "diverged" };
  if (lacksRemovedLog(ctx, name)) return { kind: "log-removed" };
  return state === "offline" && isReporting(ctx, name) ? { kind: "not-replicating" } : null;
}

export function continueWithNextMember(ctx: StepContext, plan: RecoverPlan, code: RecoverFailure | ""): void {
  const [name, ...waiting] = plan.waiting;
  if (name !== undefined) {
    const step = plan.restart ? ({ kind: "restarting" } as const) : ({ kind: "verifying", isRebuilt: false } as const);
    const nextPlan: RecoverPlan = { ...plan, member: name, waiting, step };
    setStep(ctx, nextPlan);
    return emitRecoveryBegun(ctx, nextPlan);
  }
  const { op, recovered, failed, isWhole } = plan;
  if (plan.restart?.thenSwitch === true && failed.length === 0) return restartPrimary(ctx, plan);
  if (isWhole) emit(ctx, { kind: "service-recovered", op, count: recovered.length }, op);
  unlock(ctx, plan);
  endPlan(ctx, failed.length === 0 ? "" : code === "" ? "some-not-recovered" : code);
}

/**
 * Restarts the primary by a switch, which shuts its server down cleanly and starts it again as a replica. The target is
 * chosen by the profiles that are known now, and fresh ones do not change it. Spec: RESTART-2, ALIKE-3
 */
function restartPrimary(ctx: StepContext, { op, recovered }: RecoverPlan): void {
  const primary = activePrimary(ctx);
  // With `--pending` only replicas in other sites may have been restarted.
  const names = recovered.some((name) => isInActiveSite(ctx, name)) ? recovered : Object.keys(ctx.durable.members);
  const target = primary === null ? null : bestTarget(ctx, names, primary);
  if (primary === null || target === null) return endPlan(ctx, "target-lost");
  beginSwitchTo(ctx, { op, primary, target });
}

function unlock(ctx: StepContext, { op, isWhole }: RecoverPlan): void {
  if (isWhole) emit(ctx, { kind: "operation-unlocked", op, policy: ctx.durable.policy }, op);
}
