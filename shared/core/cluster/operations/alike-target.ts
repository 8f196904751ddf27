/** Before a switch holds any client, its target is compared with the primary, by profiles that are read for it. Spec: ALIKE-3 */
import { isOnTrial } from "../../../domain/config-change.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isNear } from "../../../domain/position.ts";
import { emit, type StepContext } from "../context.ts";
import { isStoppedByHost } from "../datasources.ts";
import {
  awaitsRestart,
  differencesFor,
  knownProfile,
  owesProfile,
  profileWaitMs,
  setProfiles,
  unlikenessOf,
  unmeantFor,
} from "../profiles.ts";
import type { ClusterState, SwitchPlan } from "../state.ts";

/** The transcript names so many differences. */
const MAX_NAMED = 20;
/** A replica with older data would make a switch wait. */
const MAX_LATENCY_MS = 2_000;

type Verdict = { kind: "wait" | "continue" | "refuse" } | { kind: "retarget"; target: MemberName };

/** `others`: the replicas that could be the target instead. `best` chooses among some of them. */
export function judgeTarget(
  ctx: StepContext,
  plan: SwitchPlan,
  { others, best }: { others: readonly MemberName[]; best: (names: MemberName[]) => MemberName | null },
): Verdict {
  const { op, primary, target } = plan;
  if (ctx.live.profiles.comparedOp === op) return { kind: "continue" };
  const mayWait = ctx.live.at - ctx.live.planAt < profileWaitMs(ctx);
  if (mayWait && [primary, target].some((name) => owesSwitch(ctx, name))) return { kind: "wait" };
  const unlikeness = unlikenessOf(ctx, target);
  if (plan.isAnyTarget && unlikeness > 0) {
    if (mayWait && others.some((name) => owesSwitch(ctx, name))) return { kind: "wait" };
    const better = best(others.filter((name) => isKeepingUp(ctx, name, primary) && doubtOf(ctx, name) < unlikeness));
    if (better !== null) return { kind: "retarget", target: better };
  }
  setProfiles(ctx, { comparedOp: op });
  tell(ctx, plan);
  // A host that is shutting down stops its server anyway.
  const isRefused = turnsAway(ctx, plan) && !plan.isForced && !isStoppedByHost(ctx, primary);
  return { kind: isRefused ? "refuse" : "continue" };
}

/** A setting for which the primary's server awaits its restart does not count: the switch is that restart. */
function turnsAway(state: ClusterState, { primary, target }: SwitchPlan): boolean {
  const pending = awaitsRestart(state.live.hosts[primary]?.poll.server).map((name) => name.toLowerCase());
  const coming = new Set([...pending, ...(state.durable.config?.change?.names ?? [])]);
  return unmeantFor(state, target).some(({ name, effect }) => effect === "logins" && !coming.has(name));
}

function tell(ctx: StepContext, { op, primary, target: member }: SwitchPlan): void {
  const both = [primary, member];
  // Agents of released versions report no profile.
  if (both.some((name) => ctx.live.hosts[name]?.poll.profile === undefined)) return;
  const isFresh = both.every((name) => {
    const { answered, failure } = knownProfile(ctx, name);
    return answered >= ctx.live.profiles.forSwitch && failure === null;
  });
  const all = unmeantFor(ctx, member);
  const isUnsure = !isFresh || differencesFor(ctx, member) === null;
  if (all.length === 0 && !isUnsure) return;
  const differences = all.slice(0, MAX_NAMED);
  emit(ctx, { kind: "target-differs", op, member, primary, differences, count: all.length, isUnsure }, op);
}

/** A new instance of the coordinator may not have heard the member yet. */
function owesSwitch(state: ClusterState, name: MemberName): boolean {
  const poll = state.live.hosts[name]?.poll;
  return !poll || (poll.profile !== undefined && knownProfile(state, name).answered < state.live.profiles.forSwitch);
}

/** Whether the switch under way waits for this member's profile. */
export function awaitsProfile(state: ClusterState, name: MemberName): boolean {
  const { plan } = state.durable;
  const { comparedOp, forSwitch } = state.live.profiles;
  if (plan?.kind !== "switch" || plan.step.kind !== "preparing" || comparedOp === plan.op) return false;
  return (plan.isAnyTarget === true || plan.target === name) && owesProfile(state, name, forSwitch);
}

/** Leaves out each replica that differs more from the primary than one that keeps up with it. */
export function mostAlike(state: ClusterState, names: readonly MemberName[], primary: MemberName): MemberName[] {
  const near = names.filter((name) => isKeepingUp(state, name, primary));
  const least = Math.min(...near.map((name) => doubtOf(state, name)));
  return names.filter((name) => doubtOf(state, name) <= least);
}

/** A configuration that is not proved yet weighs more than any known difference. Spec: CONFIG-4 */
function doubtOf(state: ClusterState, name: MemberName): number {
  return isOnTrial(state.durable.config, name) ? Infinity : unlikenessOf(state, name);
}

function isKeepingUp({ live }: ClusterState, name: MemberName, primary: MemberName): boolean {
  const end = live.hosts[primary]?.poll.server?.position;
  const { applied = null, latencyMs = null } = live.hosts[name]?.poll.server ?? {};
  if (latencyMs !== null) return latencyMs <= MAX_LATENCY_MS;
  return !!end && applied !== null && isNear(end, applied);
}
