/**
 * Distinguishes a slow candidate from a dead one. `collectMs` is short, so that a dead candidate does not delay the
 * failover. But on a busy host a live one needs longer to report its final position, and it may have the most log.
 * Spec: CHOOSE-3
 */
import { whyIneligible } from "./candidates.ts";
import { hasCode } from "../../../domain/task-codes.ts";
import type { MemberName } from "../../../domain/names.ts";
import { isReporting, isOnline } from "../members/datasources.ts";
import { parseNonceCounter } from "../identity/duplicate-agents.ts";
import { isElectable } from "../lease/electorate.ts";
import { findCommandResult } from "../operations/switchover.ts";
import { isSlowToAnswer, recentMs } from "../members/replication.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";

type Collecting = PhaseOf<"collecting">;

/**
 * A candidate's silence means nothing until another one has polled this many times, because the coordinator itself may
 * be slow. Spec: CHOOSE-3
 */
const MIN_POLLS = 3;

/** The longest time for which an election waits for slow candidates. Spec: CHOOSE-3 */
export function slowCandidateTimeoutMs(state: ClusterState): number {
  return Math.min(recentMs(state), state.durable.settings.failoverMs);
}

/** Whether a member has no final position yet, but is alive and about to report one. Spec: CHOOSE-3 */
export function hasSlowCandidate(
  state: ClusterState,
  phase: Collecting,
  { eligible, ready }: { eligible: readonly MemberName[]; ready: readonly MemberName[] },
): boolean {
  // Once the winner fetches the old primary's log, the wait for candidates is over, although the phase's clock has
  // restarted.
  if (phase.salvage.kind !== "none" || state.live.at - state.live.phaseAt >= slowCandidateTimeoutMs(state))
    return false;
  const doesSilenceCount = ready.some((name) => countPollsSinceReignEnd(state, name) >= MIN_POLLS);
  return state.durable.electorate.members.some((name) => {
    if (ready.includes(name) || !isReporting(state, name)) return false;
    if (name === phase.deposed && !eligible.includes(name)) return false;
    if (doesSilenceCount && countPollsSinceReignEnd(state, name) === 0) return false;
    if (eligible.includes(name)) return !hasFailedToFreeze(state, phase, name);
    return isOnline(state, name) && isElectable(state, name) && isSlowToAnswer(state, name);
  });
}

/**
 * Returns the old primary if an operator has asked to reopen it and its server is still starting; otherwise null.
 * Spec: RECOVER-4
 */
export function startingOldPrimary(state: ClusterState): MemberName | null {
  const { phase } = state.durable;
  if (phase.kind !== "collecting" || !phase.byOperator || phase.target !== phase.deposed) return null;
  const isStarting = isReporting(state, phase.deposed) && state.live.hosts[phase.deposed]?.poll.server?.health.start;
  return isStarting ? phase.deposed : null;
}

/** How often the member has polled since the old reign ended, including the poll that is being handled. */
function countPollsSinceReignEnd({ live }: ClusterState, name: MemberName): number {
  const host = live.hosts[name];
  if (!host) return 0;
  const answered = host.issued.filter(({ nonce }) => (parseNonceCounter(live, nonce) ?? 0) > live.endNonce).length;
  return answered + Number(host.reply === null && host.handledAt === live.at);
}

/**
 * Whether the member's `freeze` has failed or was refused. One that has only timed out does not count, because it is
 * sent again.
 */
function hasFailedToFreeze(state: ClusterState, { op }: Collecting, name: MemberName): boolean {
  const result = findCommandResult(state, name, { kind: "freeze", op });
  return (result?.outcome === "failed" || result?.outcome === "refused") && !hasCode(result, "not-in-time");
}

/**
 * How long the election waits for the candidates' positions. During a failover agents poll fast. After a time without a
 * primary, or before a restarted coordinator has heard them, they poll at their normal interval, and need one more
 * poll. Spec: CHOOSE-3
 */
export function collectTimeoutMs(state: ClusterState, phase: Collecting): number {
  const { collectMs, pollMs, pollTimeoutMs } = state.durable.settings;
  const isPollingSlowly = phase.cause === "retry" || hasUnheardMember(state, phase);
  return isPollingSlowly ? collectMs + pollMs + pollTimeoutMs : collectMs;
}

/**
 * Whether a member has not reported since this coordinator started. It may have the most log, unless it is FAILED. An old
 * primary that has released its epoch is FAILED too, but its agent was alive then, and can hand its log over.
 */
export function hasUnheardMember(state: ClusterState, phase: Collecting): boolean {
  const isExpected = (name: MemberName): boolean =>
    state.durable.members[name]?.state !== "failed" || (name === phase.deposed && phase.proof === "released");
  return state.durable.electorate.members.some(
    (name) => whyIneligible(state, phase, name) === "no-report" && isExpected(name),
  );
}
