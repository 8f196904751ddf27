/** The last step of a recovery, in which the member follows the primary. */
import { hasCode } from "../../../domain/task-codes.ts";
import type { MemberName } from "../../../domain/names.ts";
import { POSITION_REFUSED } from "../../../domain/engines.ts";
import { hasDiverged, isReporting, isReplicating } from "../members/datasources.ts";
import { hasLostLog } from "../identity/lost-log.ts";
import {
  isWaitingForDelay,
  hasCaughtUp,
  hasReplayFailed,
  replayIdleMs,
  lacksRemovedLog,
} from "../members/replication.ts";
import type { RecoverPlan, RecoverStep } from "../state/state.ts";
import { mustFailForReplay } from "./auto-rebuild.ts";
import { hasCommandEnded, findCommandResult } from "./switchover.ts";
import { emit, member, setMember, setState, setStep, type StepContext } from "../state/context.ts";
import { failMember, continueWithNextMember } from "./recovery-plan.ts";
import { type RecoveryError, TIMEOUT_MS, SILENT, isShortOfSpace, describeProblems } from "./recovery-errors.ts";
import { tryClone, cloneOrFail, getLogEnd } from "./recovery-rebuild.ts";

/** How long a member tries to follow before an error in its own data or log counts as lasting. */
const TRY_FOLLOWING_MS = 4_000;

/** This step also records whether the member was rebuilt, because that is done only once per recovery. */
type Following = Extract<RecoverStep, { kind: "following" }>;

export function beginFollowing(
  ctx: StepContext,
  plan: RecoverPlan,
  { primary, isRebuilt }: { primary: MemberName; isRebuilt: boolean },
): void {
  const { op, member: name } = plan;
  if (!plan.restart) emit(ctx, { kind: "recovery-using", op, member: name, primary }, op);
  const { role, replicator } = member(ctx, name);
  if (replicator !== undefined) setMember(ctx, name, { replicator: undefined });
  if (role === "primary") {
    emit(ctx, { kind: "role-changed", op, member: name, from: "primary", to: "replica" }, op);
    setMember(ctx, name, { role: "replica", sinceWallMs: ctx.live.wallMs });
  }
  setState(ctx, name, "offline", { kind: "none" });
  const step: Following = { kind: "following", until: getLogEnd(ctx, primary), isRebuilt };
  setStep(ctx, { ...plan, step });
}

export function follow(
  ctx: StepContext,
  plan: RecoverPlan,
  { primary, waited, step }: { primary: MemberName; waited: number; step: Following },
): void {
  const { op, member: name } = plan;
  const until = step.until ?? getLogEnd(ctx, primary);
  if (until === null) return;
  if (step.until === null) return setStep(ctx, { ...plan, step: { ...step, until } });
  // `until` comes from the primary's last poll, which can be older than the transaction at which replay has stopped.
  const isStuck = plan.restart ? mustFailForReplay(ctx, name) : hasReplayFailed(ctx, name);
  if (isReplicating(ctx, name, primary) && hasCaughtUp(ctx, name, until) && !isStuck) {
    setState(ctx, name, "online", { kind: "none" });
    emit(ctx, { kind: "recovery-completed", op, member: name }, op);
    return continueWithNextMember(ctx, { ...plan, recovered: [...plan.recovered, name] }, "");
  }
  // The member needs a rebuild after all. The step `verifying` decides whether that is possible.
  if (mustBeRebuilt(ctx, name)) {
    return setStep(ctx, { ...plan, step: { kind: "verifying", isRebuilt: step.isRebuilt } });
  }
  if (plan.restart && isWaitingForDelay(ctx, name)) return skipDelayedReplica(ctx, plan);
  const defect = plan.restart || waited < TRY_FOLLOWING_MS ? null : defectFoundByFollowing(ctx, plan);
  if (defect !== null) return cloneOrFail(ctx, plan, defect);
  if (Math.min(waited, replayIdleMs(ctx, name) ?? waited) < TIMEOUT_MS) return;
  if (isStalledByOwnData(ctx, name) && tryClone(ctx, plan)) return;
  failMember(ctx, plan, isReporting(ctx, name) ? whyNotFollowing(ctx, plan, primary) : SILENT);
}

/**
 * In a rolling restart, stops waiting for a delayed replica after the timeout, and continues with the next member. Its
 * delay can last for hours, and no switch could begin meanwhile. The replica is left FAILED. Spec: RESTART-1
 */
export function skipDelayedReplica(ctx: StepContext, plan: RecoverPlan): void {
  const { op, member: name } = plan;
  if (ctx.live.at - ctx.live.stepAt < TIMEOUT_MS) return;
  if (!isReporting(ctx, name)) return failMember(ctx, plan, SILENT);
  setState(ctx, name, "failed", { kind: "not-replicating" });
  emit(ctx, { kind: "delay-awaited", op, member: name }, op);
  continueWithNextMember(ctx, plan, "");
}

/**
 * Whether a member is stalled by its own data, which a clone would fix, and not by the network, a login or its disk.
 * Spec: RECOVER-5
 */
function isStalledByOwnData(ctx: StepContext, name: MemberName): boolean {
  if (!isReporting(ctx, name) || isShortOfSpace(ctx, name)) return false;
  return hasLostLog(ctx, name) || hasReplayFailed(ctx, name);
}

/**
 * Returns the error that this recovery's own `follow` has hit, if only a new copy can fix it; otherwise null. An error
 * from before that command does not count, because an operator may have removed its cause. Spec: RECOVER-5
 */
function defectFoundByFollowing(ctx: StepContext, { op, member: name }: RecoverPlan): string | null {
  const result = findCommandResult(ctx, name, { kind: "follow", op });
  const problems = ctx.live.hosts[name]?.poll.server?.health.troubles ?? [];
  if (!hasCommandEnded(result) || isShortOfSpace(ctx, name)) return null;
  const problem = problems.find(({ code, names }) => code === "replay-failed" || names?.includes(POSITION_REFUSED));
  if (problem && (result.outcome === "done" || hasCode(result, "not-applied"))) return problem.detail;
  return hasCode(result, "relay-log-not-found") ? result.detail : null;
}

/** Whether streaming cannot bring a member back. A slow archive first gets time to deliver the missing log. */
export function mustBeRebuilt(ctx: StepContext, name: MemberName): boolean {
  const stillMs = Math.min(ctx.durable.settings.silentMs, TIMEOUT_MS / 2);
  return hasDiverged(ctx, name) || lacksRemovedLog(ctx, name, stillMs);
}

/** Explains why a member has not caught up, preferably with what its agent has reported. Spec: RECOVER-4 */
function whyNotFollowing(ctx: StepContext, { op, member: name }: RecoverPlan, primary: MemberName): RecoveryError {
  const result = findCommandResult(ctx, name, { kind: "follow", op });
  const reported = describeProblems(ctx, name) || (result?.outcome === "failed" ? result.detail : "");
  if (isReplicating(ctx, name, primary)) {
    const cause = reported || "its replay is delayed by its configuration, or waits for a session that reads there";
    return {
      code: "not-in-time",
      detail: `it streams, and has applied nothing for ${TIMEOUT_MS / 1_000} s: ${cause}`,
    };
  }
  return {
    code: "does-not-stream",
    detail: reported || `it gets nothing from '${primary}': its server's error log says why`,
  };
}
