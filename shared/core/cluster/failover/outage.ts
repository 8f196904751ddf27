/**
 * After all members were down at once, as in a power loss, the first one that is back may lack acknowledged commits.
 * They may be on the disk of a host that is still booting. So the election waits up to `bootWaitMs` for members that
 * may have more log. An operator's `failover` ends the wait. Spec: CHOOSE-11
 */
import type { MemberName } from "../../../domain/names.ts";
import { whyIneligible, presentCandidates } from "./candidates.ts";
import { CONSEQUENCES } from "./causes.ts";
import { listMembersWithMoreLog, NOT_UP } from "./more-log.ts";
import { emit, endOperation, setPhase, type StepContext } from "../state/context.ts";
import { isReporting } from "../members/datasources.ts";
import type { AbortCode, Ineligible } from "../state/events.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";

/** The reign that has ended. `code` says why there is no primary, once that is known. */
type EndedReign = Pick<PhaseOf<"vacant">, "epoch" | "deposed"> & { code?: AbortCode };

/** These reasons only mean that a member is not back yet. It may become eligible soon. */
const NOT_BACK: ReadonlySet<Ineligible> = new Set(["no-report", "silent", ...NOT_UP]);

/** Returns the members for which the phase `vacant` waits, if its code is `members-awaited`. */
export function listAwaitedMembers(state: ClusterState, phase: PhaseOf<"vacant">): MemberName[] {
  return [...new Set([...listBootingMembers(state, phase), ...listMembersWithMoreLog(state, phase)])];
}

/**
 * Returns the members to wait for. That is none unless all were down, and none once enough are back. Spec: CHOOSE-11
 */
export function listBootingMembers(state: ClusterState, ended: EndedReign): MemberName[] {
  if (!wereAllDown(state, ended)) return [];
  // Only members that poll now count, because a report from before the outage does not show that a member is back.
  const eligible = presentCandidates(state, ended);
  // The old primary has every commit that it acknowledged, so nobody else is needed.
  if (eligible.includes(ended.deposed)) return [];
  if (isProtected(state) && eligible.length > 0 && missingQuorums(state, eligible).length === 0) return [];
  return state.durable.electorate.members.filter((name) => {
    if (eligible.includes(name)) return false;
    const why = whyIneligible(state, ended, name);
    return !isReporting(state, name) || (why !== null && NOT_BACK.has(why));
  });
}

/**
 * Gives up an election that began before the outage was noticed, and waits for the members in the phase `vacant`
 * instead. Such an election begins if a router host's clock confirmed the lease's expiry, or if the old primary's agent
 * was back first. Returns true if it gave up. Spec: CHOOSE-11
 */
export function suspendForBootingMembers(ctx: StepContext, phase: PhaseOf<"collecting">): boolean {
  if (phase.salvage.kind !== "none") return false;
  // The phase `vacant` would lose the record that the old primary's server counts as writable.
  if (phase.unanswered && phase.inquiry.kind === "asking") return false;
  const { epoch, deposed, proof } = phase;
  const ended = { epoch, deposed, proof };
  return isBooting(ctx) && suspendFor(ctx, phase, listBootingMembers(ctx, ended));
}

/** Likewise gives up an election whose winner lacks log of a member that is coming back. Spec: CHOOSE-13 */
export function suspendForMoreLog(ctx: StepContext, phase: PhaseOf<"collecting">): boolean {
  return !phase.hasWaited && suspendFor(ctx, phase, listMembersWithMoreLog(ctx, phase));
}

function suspendFor(ctx: StepContext, phase: PhaseOf<"collecting">, members: MemberName[]): boolean {
  const { epoch, deposed, op, proof, cause } = phase;
  const isRequested = phase.byOperator || phase.target !== null || CONSEQUENCES[cause].isPlanned;
  if (members.length === 0 || isRequested || ctx.durable.plan !== null) return false;
  emit(ctx, { kind: "members-awaited", members, forMs: ctx.durable.settings.bootWaitMs });
  endOperation(ctx, "members-awaited");
  setPhase(ctx, { kind: "vacant", epoch, deposed, proof, op, cause, code: "members-awaited", welcomed: null });
  return true;
}

/** Whether the first member came back less than `bootWaitMs` ago. */
function isBooting(state: ClusterState): boolean {
  const { members, identities, settings } = state.durable;
  const reporting = Object.keys(members).filter((name) => isReporting(state, name));
  const sinceMs = state.live.wallMs - Math.min(...reporting.map((name) => identities[name]?.startedWallMs ?? 0));
  return sinceMs >= 0 && sinceMs < settings.bootWaitMs;
}

/**
 * Whether all members were down, and the old primary is back or still expected. The election then waits for its
 * position. A restarted coordinator gives it `failoverMs` to report. Spec: CHOOSE-3
 */
export function isOldPrimaryAwaited(state: ClusterState, ended: EndedReign): boolean {
  const why = whyIneligible(state, ended, ended.deposed);
  const isUnheard = why === "no-report" && state.live.at < state.durable.settings.failoverMs;
  return wereAllDown(state, ended) && (why === null || isUnheard);
}

/**
 * Whether all members were down at once. That is assumed if every agent that reports now has started since the old
 * primary's lease was last extended. If no agent reports, returns true only if the outage was already noticed.
 */
function wereAllDown(state: ClusterState, { epoch, code }: EndedReign): boolean {
  const { durable, lease } = state;
  if (lease?.epoch !== epoch || lease.grantedWallMs === 0) return false;
  const reporting = Object.keys(durable.members).filter((name) => isReporting(state, name));
  if (reporting.length === 0) return code === "members-awaited";
  return reporting.every((name) => (durable.identities[name]?.startedWallMs ?? 0) > lease.grantedWallMs);
}
