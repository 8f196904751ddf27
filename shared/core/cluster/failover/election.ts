/**
 * The phase `collecting`, which is the election of the old primary's successor. The old primary is `phase.deposed`.
 *
 * The ordinary election is short. Each replica stops receiving log and reports its final position, and the one with the
 * most log wins (winner.ts). Most of this file is about when not to elect yet, because an election that is held too
 * early produces a second primary or loses commits.
 *
 * `advanceCollecting` runs again at every poll and deadline, so to wait is simply to return. A function named
 * `mustWaitFor…` may also log why it waits. All timeouts count from `live.phaseAt`, and a wait that is making progress
 * restarts them with `restartPhaseTimer`.
 */
import { START_REFUSED } from "../../../domain/engines.ts";
import type { MemberName } from "../../../domain/names.ts";
import { abortElection } from "./abort.ts";
import { collectTimeoutMs, hasUnheardMember, hasSlowCandidate, startingOldPrimary } from "./slow-candidates.ts";
import { CONSEQUENCES } from "./causes.ts";
import {
  buildCandidates,
  findCatchUpSource,
  eligibleMembers,
  freezeMode,
  whyIneligible,
  whyNotFinal,
  winnerInSite,
  toShownReason,
} from "./candidates.ts";
import { budgetDelayMs } from "./budget.ts";
import { isReporting, isStoppedByHost } from "../members/datasources.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { suspendForBootingMembers, suspendForMoreLog, isOldPrimaryAwaited } from "./outage.ts";
import { advanceInquiry } from "./inquiry.ts";
import { whyPolicyForbidsElection } from "./policy.ts";
import { mustWaitForTail, beginSalvage, hasLostFetcher, isTailBeingRead, isTailAdvancing } from "./salvage.ts";
import type { PhaseOf } from "../state/state.ts";
import { emitStartProgress } from "../operations/recovery.ts";
import { findCommandResult } from "../operations/switchover.ts";
import { mustWaitForForgottenReign, mustWaitForPromises, isProofByTimeout, effectiveProof } from "../lease/promises.ts";
import { type StepContext, emit, emitOnce, member, setPhase, restartPhaseTimer } from "../state/context.ts";
import { type MissingQuorum, listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { isSetByOperator } from "../../../domain/datasource.ts";
import { mayWin } from "../members/sites.ts";
import { advanceHandover, mustWaitForStoppedPrimary } from "./switch-election.ts";
import { isAttemptRequested, screenCandidates } from "./unpromotable.ts";
import { chooseCandidate, electBest, mayLoseCommits } from "./winner.ts";

type Collecting = PhaseOf<"collecting">;

/**
 * Takes the election one step further. After an ordinary crash none of the guards applies, and `electWhenReady` runs at
 * once. The guards that prevent a second primary come first, and then those that wait for the old one. Spec: CHOOSE-3
 */
export function advanceCollecting(ctx: StepContext, given: Collecting): void {
  const phase = dropTargetIfAutomatic(ctx, given);
  // An operator who leaves AUTOMATIC during the election wants no more automatic decisions.
  if (isForbiddenByPolicy(ctx, phase)) return abortElection(ctx, phase, "not-automatic", []);

  // If neither the old primary nor an operator has said that it has stopped, it may still be writing on the replicas'
  // promises not to take over. So this waits until those end, or until the old primary reports its stop. Spec: ALONE-4
  if (isProofByTimeout(phase.proof) && mustWaitForPromises(ctx, phase.epoch)) return upgradeProofIfReleased(ctx, phase);
  // A coordinator that was restored from a backup may have forgotten a newer primary, which writes on promises. A
  // successor would be a second writer. Only an operator's assertion overrides that.
  if (phase.proof !== "asserted" && mustWaitForForgottenReign(ctx, phase.epoch)) return;
  // After a power loss, the first replica to boot may lack commits that are on a host that is still booting. The
  // phase then becomes `vacant` until the others are back.
  if (suspendForBootingMembers(ctx, phase)) return;
  // If only clocks say that the old primary has stopped, the replicas first ask its server. They keep receiving until
  // then, because log that still arrives is evidence that it writes.
  if (phase.inquiry.kind === "asking") return advanceInquiry(ctx, phase);

  // A planned switch has its winner already, and only checks that it has the complete log.
  if (phase.cause === "switch") return advanceHandover(ctx, phase);
  // When a switch is undone, the stopped primary is healthy and has every commit. A short silence of its agent must not
  // lead to the election of another member.
  if (phase.cause === "switch-undone" && mustWaitForStoppedPrimary(ctx)) return restartPhaseTimer(ctx);
  // An election can be for one named member, its `target`. If that member's agent has refused to start its server, give
  // up at once. Otherwise the operator would wait for `failoverMs`, and would not learn why the server does not start.
  if (abortIfStartRefused(ctx, phase)) return;
  // An operator has asked to reopen the old primary, whose crash recovery can take minutes. That must not time out.
  if (startingOldPrimary(ctx) !== null) {
    restartPhaseTimer(ctx);
    return emitStartProgress(ctx, phase.op, phase.deposed);
  }

  // The likely winner may be fetching the tail: log that only the old primary's disk holds (salvage.ts). If that member
  // fails, the next best one fetches. A promotion before the fetch has ended would lose those commits.
  if (hasLostFetcher(ctx, phase)) return setPhase(ctx, { ...phase, salvage: { kind: "none" } });
  // Progress restarts the timeout. In a switch it does not, because the old primary can simply be reopened.
  if (isTailAdvancing(ctx, phase)) restartPhaseTimer(ctx);
  if (mustWaitForTail(ctx, phase)) return;
  electWhenReady(ctx, phase);
}

/** The candidates at this moment of the election. */
interface Progress {
  /** The members that can be elected. */
  eligible: MemberName[];
  /** Those of them whose position is final, because they receive no more log. */
  ready: MemberName[];
  waitedMs: number;
}

/** Elects the best candidate once enough positions are final. Gives up after `failoverMs`. */
function electWhenReady(ctx: StepContext, phase: Collecting): void {
  const eligible = eligibleMembers(ctx, phase);
  const ready = eligible.filter((name) => whyNotFinal(ctx, phase, name) === null);
  const progress = { eligible, ready, waitedMs: ctx.live.at - ctx.live.phaseAt };
  const returning = findReturningPrimary(ctx, phase);

  // Without this pause, a fault that kills every primary would move the role from member to member at full speed.
  if (mustWaitForBudget(ctx, phase, progress)) return;
  // An old primary that comes back has every commit, so reopening it loses nothing.
  if (returning !== null && mustWaitForReturn(ctx, phase, returning, progress)) return;

  const mayDecide = hasEnoughPositions(ctx, phase, progress);
  // The most advanced candidate may be in a site that is not allowed to have the primary. A candidate in an allowed
  // site then first copies the missing log from it.
  if (mayDecide && lacksWinnerInSite(ctx, phase, ready)) return waitForWinnerInSite(ctx, phase);
  // Likewise, a target that an operator has named must first have all the log that the other candidates have.
  if (phase.target !== null && ready.includes(phase.target)) emitCatchingUp(ctx, phase, phase.target);
  const isTargetPending =
    phase.target !== null && (!ready.includes(phase.target) || findCatchUpSource(ctx, phase, phase.target) !== null);
  // With synchronous replication, an acknowledged commit may be only on replicas that are not ready, and would be
  // lost. A read quorum is so many ready replicas that one of them must have every acknowledged commit.
  const unmetQuorums = missingQuorums(ctx, ready);
  // The old primary's whole log does as well.
  if (mayDecide && !isTargetPending && unmetQuorums.length > 0 && beginSalvage(ctx, phase, ready)) return;
  if (!mayDecide || isTargetPending || mustWaitForReadQuorums(ctx, phase, unmetQuorums)) {
    if (progress.waitedMs >= ctx.durable.settings.failoverMs) abortAfterTimeout(ctx, phase, ready, unmetQuorums);
    return;
  }

  // A winner that cannot be promoted is not tried, and the old primary is awaited instead.
  const { names, blocked } = screenCandidates(ctx, phase, buildCandidates(ctx, ready, returning));
  if (blocked && !isAttemptRequested(phase)) return abortElection(ctx, phase, "promotion-failed", [blocked.member]);
  const isKept = (name: MemberName): boolean => phase.target !== null || names.includes(name) || !ready.includes(name);

  // If the old primary's disk has log that no replica has, the likely winner fetches it first. A later call then elects
  // that member.
  if (beginSalvage(ctx, phase, ready.filter(isKept))) return;
  // If that log cannot be fetched, as from a server that is starting, that server is waited for. It then wins itself.
  if (suspendForMoreLog(ctx, phase)) return;
  electBest(ctx, phase, { eligible: eligible.filter(isKept), ready: ready.filter(isKept), preferred: returning });
}

/**
 * Whether all candidates have reported a final position, or at least one has and the others seem to be dead. A member
 * that is only slow is waited for, because it may have the most log.
 */
function hasEnoughPositions(ctx: StepContext, phase: Collecting, { eligible, ready, waitedMs }: Progress): boolean {
  // An operator who fails over to another site has accepted the loss of what the silent members hold. Spec: SITE-3
  const awaited = phase.toSite ? eligible.filter((name) => isReporting(ctx, name)) : eligible;
  const complete = ready.length > 0 && awaited.every((name) => ready.includes(name)) && !hasUnheardMember(ctx, phase);
  const isMoreToCome = hasSlowCandidate(ctx, phase, { eligible, ready }) || isTailBeingRead(ctx, phase);
  return !isMoreToCome && (complete || (ready.length > 0 && waitedMs >= collectTimeoutMs(ctx, phase)));
}

function abortAfterTimeout(
  ctx: StepContext,
  phase: Collecting,
  ready: MemberName[],
  unmetQuorums: MissingQuorum[],
): void {
  if (unmetQuorums.length > 0 && !mayLoseCommits(phase))
    return abortElection(ctx, phase, "read-quorum-missing", listMissingMembers(unmetQuorums));
  if (phase.target === null || ready.length === 0) return abortElection(ctx, phase, "no-candidate", []);
  const code = ready.includes(phase.target) ? "target-behind" : "target-not-eligible";
  abortElection(ctx, phase, code, [phase.target]);
}

/** Whether too many recent failovers delay this one. Spec: CHOOSE-7 */
function mustWaitForBudget(ctx: StepContext, phase: Collecting, { waitedMs, ready }: Progress): boolean {
  const forMs = budgetDelayMs(ctx, phase);
  // The fetch of the old primary's remaining log begins only after the delay, and resets `waitedMs`. That reset must
  // not start the delay again.
  if (waitedMs >= forMs || phase.salvage.kind !== "none") return false;
  // The delay gives the old primary's server time to restart, so it ends when that server is back. A member whose
  // promotion has failed does not end it, or that promotion would be repeated without a pause.
  const wasOpen = ctx.durable.reigns.some(({ epoch, opened }) => epoch === phase.epoch && opened);
  if (wasOpen && ready.includes(phase.deposed)) return false;
  emitOnce(ctx, { kind: "failover-held-back", op: phase.op, forMs }, phase.op);
  return true;
}

/** Returns the old primary if it is expected back, as after a lost lease or an undone switch. It then wins a tie. */
function findReturningPrimary(ctx: StepContext, phase: Collecting): MemberName | null {
  // The table in causes.ts says, for each cause of a failover, when the old primary is waited for.
  const { plan } = ctx.durable;
  const { waitsForOldPrimary } = CONSEQUENCES[phase.cause];
  if (waitsForOldPrimary === "of-switch" && plan?.kind === "switch") {
    return isReporting(ctx, plan.primary) && !isStoppedByHost(ctx, plan.primary) ? plan.primary : null;
  }
  if (waitsForOldPrimary === "always") return phase.deposed;
  // While a failover is delayed, the old primary's server is started again. If it is back in time, it wins a tie.
  if (budgetDelayMs(ctx, phase) > 0 && waitsForOldPrimary === "while-held-back") return phase.deposed;
  if (isOldPrimaryAwaited(ctx, phase)) return phase.deposed;
  // A primary that stopped itself at the end of its lease (`failsafe-shun`) comes back by itself. One that is out for
  // any other reason does not.
  const hasOnlyLostLease =
    waitsForOldPrimary === "while-failsafe" && member(ctx, phase.deposed).reason.kind === "failsafe-shun";
  return hasOnlyLostLease ? phase.deposed : null;
}

/**
 * Whether to keep waiting for an old primary that is expected back: it is not ready yet, and its time is not up.
 * Spec: CHOOSE-3
 */
function mustWaitForReturn(ctx: StepContext, phase: Collecting, returning: MemberName, progress: Progress): boolean {
  const { failsafeReturnMs, failoverMs } = ctx.durable.settings;
  const { waitsForOldPrimary } = CONSEQUENCES[phase.cause];
  // After a switch or a power loss, its server must first be started, which is worth a longer wait.
  const returnMs =
    waitsForOldPrimary === "of-switch" || isOldPrimaryAwaited(ctx, phase) ? failoverMs : failsafeReturnMs;
  // `while-held-back` means that the old primary's server has crashed. `mustWaitForBudget` has already waited for it,
  // and it gets no more time than that.
  return (
    waitsForOldPrimary !== "while-held-back" && !progress.ready.includes(returning) && progress.waitedMs < returnMs
  );
}

/**
 * Whether replicas that may alone hold an acknowledged commit have yet to report. An operator can choose to continue
 * without them. Spec: SYNC-1, SYNC-7
 */
function mustWaitForReadQuorums(ctx: StepContext, phase: Collecting, unmetQuorums: MissingQuorum[]): boolean {
  if (unmetQuorums.length === 0 || mayLoseCommits(phase)) return false;
  const { op } = phase;
  const sets = unmetQuorums.map(({ version }) => version);
  emitOnce(ctx, { kind: "read-quorum-awaited", op, sets, missing: listMissingMembers(unmetQuorums) }, op);
  return true;
}

/** Logs it if this member must first replicate from the most advanced candidate. Spec: CHOOSE-5 */
function emitCatchingUp(ctx: StepContext, phase: Collecting, name: MemberName): void {
  const upstream = findCatchUpSource(ctx, phase, name);
  if (upstream !== null) emitOnce(ctx, { kind: "catching-up", op: phase.op, member: name, upstream }, phase.op);
}

/** Whether no candidate in a site that may have the primary has as much log as the best candidate. */
function lacksWinnerInSite(ctx: StepContext, phase: Collecting, ready: readonly MemberName[]): boolean {
  const candidates = buildCandidates(ctx, ready, null);
  const choice = chooseCandidate(ctx, candidates);
  // A target is the only member that can win, so no other is looked for.
  return phase.target === null && choice.kind === "chosen" && !winnerInSite(ctx, phase, choice.winner, candidates);
}

/**
 * Waits until a member in a site that may have the primary has started or caught up. If no such member reports, the
 * site is probably lost, and the election is given up at once. Spec: SITE-1, SITE-2
 */
function waitForWinnerInSite(ctx: StepContext, phase: Collecting): void {
  const awaited = Object.values(ctx.durable.members).filter(
    ({ name, neverPrimary, reason }) =>
      mayWin(ctx, name, phase) && isReporting(ctx, name) && !neverPrimary && !isSetByOperator(reason),
  );
  for (const { name } of awaited) emitCatchingUp(ctx, phase, name);
  if (awaited.length === 0 || ctx.live.at - ctx.live.phaseAt >= ctx.durable.settings.failoverMs)
    abortElection(ctx, phase, "no-candidate-in-site", []);
}

/** Aborts the election, with the agent's own explanation, if the target's agent refused to start its server. Spec: OPEN-4 */
function abortIfStartRefused(ctx: StepContext, phase: Collecting): boolean {
  const { op, target } = phase;
  const started = target === null ? null : findCommandResult(ctx, target, { kind: "start", op });
  if (target === null || started?.code !== START_REFUSED) return false;
  const { id, code, detail } = started;
  emitOnce(ctx, { kind: "command-result", member: target, id, outcome: "failed", code, detail }, op);
  abortElection(ctx, phase, "target-not-eligible", [target]);
  return true;
}

/**
 * Outside AUTOMATIC, an election that no operator has asked for has the old primary as its fixed target. If the policy has
 * become AUTOMATIC since, this removes that target, so that any member can win.
 */
function dropTargetIfAutomatic(ctx: StepContext, phase: Collecting): Collecting {
  const { target, byOperator, isForced } = phase;
  if (target === null || byOperator || isForced || ctx.durable.policy !== "automatic") return phase;
  const unrestricted = { ...phase, target: null };
  ctx.durable = { ...ctx.durable, phase: unrestricted };
  return unrestricted;
}

/** Whether the policy has changed since the election began, and no longer allows it. */
function isForbiddenByPolicy(ctx: StepContext, { cause, target, deposed, byOperator, isForced }: Collecting): boolean {
  if (byOperator || isForced || ctx.durable.policy === "automatic") return false;
  // After some causes, such as a lost lease, MANUAL still allows the old primary to be reopened, but allows no other
  // member to be elected.
  return (
    whyPolicyForbidsElection(ctx, cause) !== null || (CONSEQUENCES[cause].isOnlyForOldPrimary && target !== deposed)
  );
}

/**
 * Changes the proof to `released` if the old primary has meanwhile reported that it has stopped. The election then need
 * not wait for promises.
 */
function upgradeProofIfReleased(ctx: StepContext, phase: Collecting): void {
  if (!hasReleased(ctx, { epoch: phase.epoch, primary: phase.deposed })) return;
  // If this epoch's primary never opened, its release says nothing about the primary before it. That earlier primary
  // may be the one that writes on the promises.
  if (effectiveProof(ctx, phase.epoch, "released") !== "released") return;
  ctx.durable = { ...ctx.durable, phase: { ...phase, proof: "released", inquiry: { kind: "clear" } } };
}

/** Logs the candidates at the start of an election, and why each of the other members cannot be elected. */
export function emitCandidates(ctx: StepContext): void {
  const { phase } = ctx.durable;
  if (phase.kind !== "collecting") return;
  const verdicts = Object.keys(ctx.durable.members).map((name) => ({ name, why: whyIneligible(ctx, phase, name) }));
  const candidates = verdicts.filter(({ why }) => why === null).map(({ name }) => name);
  emit(ctx, { kind: "positions-collecting", op: phase.op, mode: freezeMode(phase), candidates }, phase.op);
  for (const { name, why } of verdicts) {
    if (why !== null)
      emit(
        ctx,
        { kind: "candidate-passed-over", op: phase.op, member: name, why: toShownReason(ctx, name, why) },
        phase.op,
      );
  }
}
