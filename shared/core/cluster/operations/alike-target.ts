/**
 * Checks the target of a switch for defects, before connectors make any client wait. It compares the servers' profiles
 * (their configuration), which are read anew for this switch. Spec: ALIKE-3, DEFECT-3
 */
import { hasUnverifiedConfig } from "../../../domain/config-change.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isNearlyCaughtUp } from "../../../domain/position.ts";
import { emit, type StepContext } from "../state/context.ts";
import { isStoppedByHost } from "../members/datasources.ts";
import { type Defect, listDefects, scoreDefects } from "../defects/defects.ts";
import type { SwitchFailure } from "../state/events.ts";
import {
  settingsAwaitingRestart,
  differencesFor,
  knownProfile,
  owesProfile,
  profileWaitMs,
  setProfiles,
  unintendedDifferences,
} from "../members/profiles.ts";
import { awaitsLogins } from "../members/reach.ts";
import type { ClusterState, SwitchPlan } from "../state/state.ts";
import { wasProbedInStep } from "./undo-switch.ts";

/** The transcript lists at most this many differences. */
const MAX_NAMED = 20;
/** A replica that lags more than this would make a switch wait. */
const MAX_LATENCY_MS = 2_000;

type TargetDecision =
  | { kind: "wait" | "continue" }
  | { kind: "refuse"; code: SwitchFailure }
  | { kind: "retarget"; target: MemberName };

/**
 * Decides whether the switch waits, continues, is refused or takes another target. `others` are the replicas that could
 * be the target instead, and `best` picks one from a list of them.
 */
export function evaluateSwitchTarget(
  ctx: StepContext,
  plan: SwitchPlan,
  { others, best }: { others: readonly MemberName[]; best: (names: MemberName[]) => MemberName | null },
): TargetDecision {
  const { op, primary, target } = plan;
  if (ctx.live.profiles.comparedOp === op) return { kind: "continue" };
  const mayWait = ctx.live.at - ctx.live.planAt < profileWaitMs(ctx);
  if (mayWait && [primary, target].some((name) => owesProfileForSwitch(ctx, name))) return { kind: "wait" };
  if (mayWait && awaitsLogins(ctx, primary, target)) return { kind: "wait" };
  const weight = weightForSwitch(ctx, target);
  if (plan.isAnyTarget && weight > 0) {
    if (mayWait && others.some((name) => owesProfileForSwitch(ctx, name))) return { kind: "wait" };
    const better = best(others.filter((name) => isKeepingUp(ctx, name, primary) && riskWeight(ctx, name) < weight));
    if (better !== null) return { kind: "retarget", target: better };
  }
  const blockers = findTargetBlockers(ctx, plan);
  const isExplained = blockers.some(({ advice }) => advice !== null);
  // The operator may have repaired the target just before the command, so a fresh probe is awaited before a refusal.
  if (mayWait && isExplained && !wasProbedInStep(ctx, target)) return { kind: "wait" };
  setProfiles(ctx, { comparedOp: op });
  emitDifferences(ctx, plan);
  emitDefects(ctx, plan, blockers);
  if (blockers.some((defect) => defect.switch === "refused")) return { kind: "refuse", code: "target-not-applying" };
  // A host that is shutting down stops its server anyway, so a refusal would only turn the switch into a failover.
  if (blockers.length === 0 || plan.isForced || isStoppedByHost(ctx, primary)) return { kind: "continue" };
  return { kind: "refuse", code: isExplained ? "target-unfit" : "target-refuses-logins" };
}

/**
 * Whether the target has stopped applying log since it was checked; if so, emits the reason. The switch can then be
 * undone at once, and clients need not wait for a timeout.
 */
export function hasTargetStopped(ctx: StepContext, plan: SwitchPlan): boolean {
  if (plan.step.kind === "preparing" && ctx.live.profiles.comparedOp !== plan.op) return false;
  const stopping = listDefects(ctx, plan.target).filter((defect) => defect.switch === "refused");
  emitDefects(ctx, plan, stopping);
  return stopping.length > 0;
}

/** The target's defects that stop a switch that is not forced. Spec: DEFECT-3 */
function findTargetBlockers(state: ClusterState, { primary, target }: SwitchPlan): Defect[] {
  // A setting that awaits a restart of the primary does not count, because the switch is that restart.
  const pending = settingsAwaitingRestart(state.live.hosts[primary]?.poll.server).map((name) => name.toLowerCase());
  // A defect that the primary has too does not count either, because clients lose nothing by the switch.
  const present = listDefects(state, primary);
  const accepted = new Set([
    ...pending,
    ...(state.durable.config?.change?.names ?? []),
    ...present.map(({ code }) => code),
  ]);
  return listDefects(state, target).filter(
    (defect) => defect.switch === "refused" || (defect.switch === "needs-force" && !accepted.has(defect.code)),
  );
}

function emitDefects(ctx: StepContext, { op, target: member }: SwitchPlan, defects: readonly Defect[]): void {
  const found = defects.flatMap(({ advice }) => advice ?? []);
  if (found.length > 0) emit(ctx, { kind: "target-has-defects", op, member, defects: found }, op);
}

function emitDifferences(ctx: StepContext, { op, primary, target: member }: SwitchPlan): void {
  const both = [primary, member];
  // A member whose profile has not been read cannot be compared.
  if (both.some((name) => ctx.live.hosts[name]?.poll.profile === undefined)) return;
  const isFresh = both.every((name) => {
    const { answered, failure } = knownProfile(ctx, name);
    return answered >= ctx.live.profiles.forSwitch && failure === null;
  });
  const all = unintendedDifferences(ctx, member);
  const isUnsure = !isFresh || differencesFor(ctx, member) === null;
  if (all.length === 0 && !isUnsure) return;
  const differences = all.slice(0, MAX_NAMED);
  emit(ctx, { kind: "target-differs", op, member, primary, differences, count: all.length, isUnsure }, op);
}

/**
 * Whether a member has yet to send the profile that this switch has requested. That includes a member that a new
 * coordinator instance has not heard yet.
 */
function owesProfileForSwitch(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  return !poll || (poll.profile !== undefined && knownProfile(state, name).answered < state.live.profiles.forSwitch);
}

/** Whether the switch under way waits for this member's profile. */
export function mustWaitForProfile(state: ClusterState, name: MemberName): boolean {
  const { plan } = state.durable;
  const { comparedOp, forSwitch } = state.live.profiles;
  if (plan?.kind !== "switch" || plan.step.kind !== "preparing" || comparedOp === plan.op) return false;
  return (plan.isAnyTarget === true || plan.target === name) && owesProfile(state, name, forSwitch);
}

/** Removes each replica whose defects are worse than those of a replica that keeps up with the primary. */
export function withMildestDefects(
  state: ClusterState,
  names: readonly MemberName[],
  primary: MemberName,
): MemberName[] {
  const near = names.filter((name) => isKeepingUp(state, name, primary));
  const least = Math.min(...near.map((name) => riskWeight(state, name)));
  return names.filter((name) => riskWeight(state, name) <= least);
}

/**
 * How risky a member is as the target. A configuration change that has not yet been seen to work weighs more than any
 * known defect. Spec: CONFIG-4
 */
function riskWeight(state: ClusterState, name: MemberName): number {
  return hasUnverifiedConfig(state.durable.config, name) ? Infinity : weightForSwitch(state, name);
}

/**
 * The weight of a member's defects, without the slight ones. Those are no reason to pass over the replica that has
 * applied most, or has the higher priority.
 */
function weightForSwitch(state: ClusterState, name: MemberName): number {
  return scoreDefects(listDefects(state, name).filter(({ grade }) => grade !== "slight"));
}

function isKeepingUp({ live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const end = live.hosts[primary]?.poll.server?.position;
  const { applied = null, latencyMs = null } = live.hosts[name]?.poll.server ?? {};
  if (latencyMs !== null) return latencyMs <= MAX_LATENCY_MS;
  return !!end && applied !== null && isNearlyCaughtUp(end, applied);
}
