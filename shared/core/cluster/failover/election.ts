/**
 * The search for a successor: once the old reign is certainly over, positions are collected and the next primary is
 * elected.
 */
import { type Padding, paddingOf } from "../../../domain/messages.ts";
import { START_REFUSED } from "../../../domain/engines.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  amountOf,
  commonPoint,
  comparePositions,
  coversPosition,
  logBeyond,
  lsnDistance,
  type Position,
} from "../../../domain/position.ts";
import { lastOpenedEpoch, unseenEpochs } from "../../../domain/reign.ts";
import { lossLimitOf } from "../../../domain/settings.ts";
import { abort } from "./abort.ts";
import { CONSEQUENCES } from "./causes.ts";
import {
  type Candidate,
  candidatesOf,
  catchUpFrom,
  choose,
  eligibleMembers,
  freezeMode,
  ineligible,
  notFinal,
} from "./candidates.ts";
import { countFailover, heldBackMs } from "./budget.ts";
import { isHeard } from "../datasources.ts";
import { markFailed } from "./old-primary.ts";
import { startEpoch } from "./new-epoch.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { awaitMembers, isLastAwaited } from "./outage.ts";
import { inquire } from "./inquiry.ts";
import { whyNobodySucceeds } from "./policy.ts";
import { beginSalvage, hasLostFetcher, isFetcherAtWork, isFetching, emitTailOutcome } from "./salvage.ts";
import { ownEpochOf } from "../voucher.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { judgeHandover, resultOf, STOP_PATIENCE_MS } from "../operations/switchover.ts";
import { awaitForgottenReign, awaitPromises, isOfTime, provenBy } from "../lease/promises.ts";
import { emitFailoverSteps, type StepContext, emit, emitOnce, member, setPhase, setStep } from "../context.ts";
import { emitUnobserved, emitUnprotected } from "../durability/observed.ts";
import { isProtected, type Missing, missingQuorums } from "../durability/sync-sets.ts";

export function emitCandidates(work: StepContext): void {
  const { phase } = work.durable;
  if (phase.kind !== "collecting") return;
  const verdicts = Object.keys(work.durable.members).map((name) => ({ name, why: ineligible(work, phase, name) }));
  const candidates = verdicts.filter(({ why }) => why === null).map(({ name }) => name);
  emit(work, { kind: "positions-collecting", op: phase.op, mode: freezeMode(phase), candidates }, phase.op);
  for (const { name, why } of verdicts) {
    if (why !== null) emit(work, { kind: "candidate-passed-over", op: phase.op, member: name, why }, phase.op);
  }
}

/** Spec: CHOOSE-3 */
export function collect(work: StepContext, given: PhaseOf<"collecting">): void {
  const phase = allowEveryCandidate(work, given);
  if (isStoodDown(work, phase)) return abort(work, phase, "not-automatic", []);
  if (isOfTime(phase.proof) && awaitPromises(work, phase.epoch)) return noteRelease(work, phase);
  if (phase.proof !== "asserted" && awaitForgottenReign(work, phase.epoch)) return;
  if (awaitMembers(work, phase)) return;
  if (phase.inquiry.kind === "asking") return inquire(work, phase);
  if (phase.cause === "switch") return handOver(work, phase);
  if (abortIfRefused(work, phase)) return;
  if (hasLostFetcher(work, phase)) return setPhase(work, { ...phase, salvage: { kind: "none" } });
  if (isFetcherAtWork(work, phase)) work.live = { ...work.live, phaseAt: work.live.at };
  if (isFetching(work, phase)) return;
  const eligible = eligibleMembers(work, phase);
  const ready = eligible.filter((name) => notFinal(work, phase, name) === null);
  const waited = work.live.at - work.live.phaseAt;
  const { failsafeReturnMs, failoverMs } = work.durable.settings;
  const holder = returningHolder(work, phase);
  const { awaitsHolder } = CONSEQUENCES[phase.cause];
  // A primary that a switch or a power loss has stopped holds every write. It is worth a longer wait.
  const returnMs = awaitsHolder === "of-switch" || isLastAwaited(work, phase) ? failoverMs : failsafeReturnMs;
  const isHolderReady = holder !== null && ready.includes(holder);
  if (awaitBudget(work, phase, { waited, ready })) return;
  if (holder !== null && !isHolderReady && awaitsHolder !== "while-held-back" && waited < returnMs) return;
  const complete = ready.length > 0 && ready.length === eligible.length && !isUnheardAwaited(work, phase);
  const mayDecide = complete || (ready.length > 0 && waited >= patienceMs(work, phase));
  const isAwaitingTarget = phase.target !== null && (!ready.includes(phase.target) || awaitCatchUp(work, phase));
  const unread = missingQuorums(work, ready);
  if (mayDecide && !isAwaitingTarget && !awaitReadQuorums(work, phase, unread)) {
    if (!beginSalvage(work, phase, ready)) decide(work, phase, ready, eligible);
    return;
  }
  if (waited < failoverMs) return;
  if (unread.length > 0 && !goesOnUnread(phase)) return abort(work, phase, "read-quorum-missing", missingIn(unread));
  if (phase.target === null || ready.length === 0) return abort(work, phase, "no-candidate", []);
  const code = ready.includes(phase.target) ? "target-behind" : "target-not-eligible";
  abort(work, phase, code, [phase.target]);
}

/** Aborts the election, with the agent's own reason, if its target's start was refused. Spec: OPEN-4 */
function abortIfRefused(work: StepContext, phase: PhaseOf<"collecting">): boolean {
  const { op, target } = phase;
  const started = target === null ? null : resultOf(work, target, { kind: "start", op });
  if (target === null || started?.code !== START_REFUSED) return false;
  const { id, code, detail } = started;
  emitOnce(work, { kind: "command-result", member: target, id, outcome: "failed", code, detail }, op);
  abort(work, phase, "target-not-eligible", [target]);
  return true;
}

/** In AUTOMATIC every member can be elected, even if another policy had reserved this election for the last primary. */
function allowEveryCandidate(work: StepContext, phase: PhaseOf<"collecting">): PhaseOf<"collecting"> {
  const { target, byOperator, isForced } = phase;
  if (target === null || byOperator || isForced || work.durable.policy !== "automatic") return phase;
  const opened = { ...phase, target: null };
  work.durable = { ...work.durable, phase: opened };
  return opened;
}

/**
 * Waits for members that alone may hold acknowledged commits, unless an operator goes on without them. Reports it once.
 * Spec: SYNC-1, SYNC-7
 */
function awaitReadQuorums(work: StepContext, phase: PhaseOf<"collecting">, unread: Missing[]): boolean {
  if (unread.length === 0 || goesOnUnread(phase)) return false;
  const { op } = phase;
  const sets = unread.map(({ version }) => version);
  emitOnce(work, { kind: "read-quorum-awaited", op, sets, missing: missingIn(unread) }, op);
  return true;
}

/** Spec: SYNC-7 */
function goesOnUnread({ isForced, mayLose }: PhaseOf<"collecting">): boolean {
  return isForced || mayLose;
}

function missingIn(unread: Missing[]): MemberName[] {
  return [...new Set(unread.flatMap(({ missing }) => missing))];
}

/** If the old primary has released its epoch after time had ended it, promises no longer hold up the election. */
function noteRelease(work: StepContext, phase: PhaseOf<"collecting">): void {
  if (!hasReleased(work, { epoch: phase.epoch, primary: phase.deposed })) return;
  if (provenBy(work, phase.epoch, "released") !== "released") return;
  work.durable = { ...work.durable, phase: { ...phase, proof: "released", inquiry: { kind: "clear" } } };
}

/** Whether a change of policy has withdrawn the decision from the coordinator during the search. */
function isStoodDown(
  work: StepContext,
  { cause, target, deposed, byOperator, isForced }: PhaseOf<"collecting">,
): boolean {
  if (byOperator || isForced || work.durable.policy === "automatic") return false;
  // The election was for the last primary alone, until AUTOMATIC opened it to all. Under another policy it ends.
  return whyNobodySucceeds(work, cause) !== null || (CONSEQUENCES[cause].isForHolder && target !== deposed);
}

/**
 * A named target that lacks log first fetches it from the most advanced candidate (Slony-I's rule).
 * Spec: CHOOSE-5
 */
function awaitCatchUp(work: StepContext, phase: PhaseOf<"collecting">): boolean {
  const upstream = catchUpFrom(work, phase);
  if (upstream === null || phase.target === null) return false;
  emitOnce(work, { kind: "catching-up", op: phase.op, member: phase.target, upstream }, phase.op);
  return true;
}

/**
 * Elects the switch's target if it has all that the stopped primary wrote. Otherwise the old primary is opened again.
 * Spec: SWITCH-4
 */
function handOver(work: StepContext, phase: PhaseOf<"collecting">): void {
  const { plan } = work.durable;
  if (plan?.kind !== "switch") throw new Error("a handover without its plan");
  const verdict = judgeHandover(work, plan);
  const isFinal = ineligible(work, phase, plan.target) === null && notFinal(work, phase, plan.target) === null;
  if (verdict === "complete" && isFinal) return succeed(work, phase, plan.target);
  const waited = work.live.at - work.live.phaseAt;
  const isLost = !isHeard(work, plan.primary);
  if (verdict === "unread" && !isLost && waited < STOP_PATIENCE_MS) return;
  const isBehind = verdict === "waiting" || verdict === "complete";
  if (isBehind && waited < patienceMs(work, phase)) return;
  const { op } = plan;
  const found = isBehind ? "target-incomplete" : verdict === "unread" ? "stop-not-clean" : verdict;
  const code = isLost ? "primary-lost" : found;
  emit(work, { kind: "switch-rolled-back", op, member: plan.primary, step: "stopping", code }, op);
  setStep(work, { ...plan, step: { kind: "undoing", code } });
  setPhase(work, { ...phase, cause: "switch-undone" });
}

/** The last primary, if the election waits for its return: after a lost lease or an undone switch, for example. */
function returningHolder(work: StepContext, phase: PhaseOf<"collecting">): MemberName | null {
  const { plan } = work.durable;
  const { awaitsHolder } = CONSEQUENCES[phase.cause];
  if (awaitsHolder === "of-switch" && plan?.kind === "switch") {
    return isHeard(work, plan.primary) ? plan.primary : null;
  }
  if (awaitsHolder === "always") return phase.deposed;
  // While a failover is held back, the last primary's server is started again, and may be reopened.
  if (heldBackMs(work, phase) > 0 && awaitsHolder === "while-held-back") return phase.deposed;
  if (isLastAwaited(work, phase)) return phase.deposed;
  return awaitsHolder === "while-failsafe" && !mayNotReturn(work, phase.deposed) ? phase.deposed : null;
}

/** Waits while the budget holds this failover back. Reports that once. Spec: CHOOSE-7 */
function awaitBudget(
  work: StepContext,
  phase: PhaseOf<"collecting">,
  { waited, ready }: { waited: number; ready: readonly MemberName[] },
): boolean {
  const forMs = heldBackMs(work, phase);
  // The wait is over once the winner fetches log that only the old primary's disk holds.
  if (waited >= forMs || phase.salvage.kind !== "none") return false;
  const wasOpen = work.durable.reigns.some(({ epoch, opened }) => epoch === phase.epoch && opened);
  if (wasOpen && ready.includes(phase.deposed)) return false;
  emitOnce(work, { kind: "failover-held-back", op: phase.op, forMs }, phase.op);
  return true;
}

/**
 * How long the election waits for positions. After a time without a primary, and while a new coordinator instance has not heard every
 * member, agents poll at their normal interval. Each needs the time for one poll.
 */
export function patienceMs(state: ClusterState, phase: PhaseOf<"collecting">): number {
  const { collectMs, pollMs, pollTimeoutMs } = state.durable.settings;
  const isPaceOfRest = phase.cause === "retry" || isUnheardAwaited(state, phase);
  return isPaceOfRest ? collectMs + pollMs + pollTimeoutMs : collectMs;
}

/** Whether a member that this coordinator instance has not heard may have more log. FAILED ones are not waited for. */
function isUnheardAwaited(state: ClusterState, phase: PhaseOf<"collecting">): boolean {
  return state.durable.electorate.members.some(
    (name) => ineligible(state, phase, name) === "no-report" && state.durable.members[name]?.state !== "failed",
  );
}

/** Whether the last primary cannot return by itself, so that waiting for it is pointless. */
function mayNotReturn(work: StepContext, holder: MemberName): boolean {
  return member(work, holder).reason.kind !== "failsafe-shun";
}

/** Spec: ALONE-3 */
function decide(work: StepContext, phase: PhaseOf<"collecting">, ready: MemberName[], eligible: MemberName[]): void {
  const { op } = phase;
  for (const name of eligible.filter((other) => !ready.includes(other))) {
    emit(
      work,
      { kind: "candidate-passed-over", op, member: name, why: notFinal(work, phase, name) ?? "no-report" },
      op,
    );
  }
  const candidates = candidatesOf(work, ready, returningHolder(work, phase));
  emitPositions(work, op, ready);
  const choice = choose(candidates);
  const chosenByForce = phase.isForced ? candidates.find((candidate) => candidate.member === phase.target) : undefined;
  if (chosenByForce) return electWinner(work, phase, chosenByForce, candidates);
  switch (choice.kind) {
    case "none":
      return abort(work, phase, "no-candidate", []);
    case "diverged":
      return abort(work, phase, "candidates-diverged", choice.members);
    case "chosen":
      return electWinner(work, phase, choice.winner, candidates);
  }
}

/** Reports the members' positions, as last heard. */
export function emitPositions(work: StepContext, op: number, names: readonly MemberName[]): void {
  for (const name of names) {
    const server = work.live.hosts[name]?.poll.server;
    if (!server?.position) continue;
    const { lsn, timeline } = server.position;
    const { applied, latencyMs } = server;
    emit(work, { kind: "candidate-position", op, member: name, lsn, timeline, applied, latencyMs }, op);
  }
}

/** Spec: CHOOSE-6 */
function electWinner(work: StepContext, phase: PhaseOf<"collecting">, best: Candidate, candidates: Candidate[]): void {
  const { op } = phase;
  const winner = phase.target === null ? best : candidates.find((candidate) => candidate.member === phase.target);
  if (!winner) return abort(work, phase, "target-not-eligible", [phase.target ?? best.member]);
  // Naming a target bypasses nothing: it needs everything that the most advanced candidate has.
  if (!coversPosition(winner.position, best.position)) return abort(work, phase, "target-behind", [best.member]);
  emitTailOutcome(work, phase, winner.member);
  const missing = missingIn(
    missingQuorums(
      work,
      candidates.map((candidate) => candidate.member),
    ),
  );
  if (missing.length > 0) emit(work, { kind: "read-quorum-overridden", op, member: winner.member, missing }, op);
  const lost = logLost(work, winner, { candidates, deposed: phase.deposed });
  if (lost > 0)
    emit(work, { kind: "possible-loss", op, member: winner.member, ...amountOf(winner.position, lost) }, op);
  // With sync sets in force the missing log was never acknowledged, so no limit applies.
  const isLimited = !phase.byOperator && !isProtected(work);
  if (isBeyondLimit(work, winner.position, lost) && isLimited) {
    return abort(work, phase, "loss-exceeds-limit", [winner.member]);
  }
  emitUnprotected(work, op, winner);
  emitUnobserved(work, phase, winner);
  countFailover(work, phase);
  const { lsn, timeline } = winner.position;
  emit(work, { kind: "candidate-chosen", op, member: winner.member, lsn, timeline }, op);
  if (phase.byOperator && work.durable.operation?.kind === "failover") {
    const names = candidates.map((candidate) => candidate.member);
    emitFailoverSteps(work, phase, { winner: winner.member, candidates: names });
  }
  succeed(work, phase, winner.member);
}

function succeed(work: StepContext, phase: PhaseOf<"collecting">, winner: MemberName): void {
  const { deposed } = phase;
  if (winner !== deposed && member(work, deposed).state === "online") markFailed(work, deposed, phase);
  startEpoch(work, {
    member: winner,
    parent: parentOf(work, phase, winner),
    op: phase.op,
    how: "promote",
    proof: phase.proof,
  });
}

/** The epoch whose log the winner continues. Spec: CHOOSE-2 */
function parentOf(work: StepContext, { epoch, isForced }: PhaseOf<"collecting">, winner: MemberName): number {
  const { reigns } = work.durable;
  const ownEpoch = ownEpochOf(work, winner);
  // A member that an operator opens by force continues its own log, whatever line that belongs to.
  const isOwn = unseenEpochs(reigns, epoch).includes(ownEpoch) || (isForced && ownEpoch > 0);
  return isOwn ? ownEpoch : lastOpenedEpoch(reigns, epoch);
}

/**
 * The most log that the winner lacks of any of these: the old primary's log, as last heard or as stored
 * with its lease; log that a member lost to an older copy of its data directory; another candidate's log. Only a winner
 * by force can have diverged from another candidate.
 * Spec: CHOOSE-6
 */
export function logLost(
  work: StepContext,
  winner: Candidate,
  { candidates, deposed }: { candidates: Candidate[]; deposed: MemberName },
): number {
  const heard = deposed === winner.member ? undefined : work.live.hosts[deposed]?.poll.server;
  const known: LogEnd[] = [
    { position: heard?.position ?? null, ...paddingOf(heard?.health) },
    { position: work.lease?.position ?? null, ...paddingOf(work.lease) },
    ...Object.values(work.durable.identities).map(({ lost }) => ({ position: lost, paddingBytes: 0 })),
  ];
  const others = candidates.map(({ position }) => logLacking(winner.position, position));
  return Math.max(0, ...known.map((end) => recordsLacking(winner.position, end)), ...others);
}

/** Whether a successor would lack more log than may be lost. */
export function isBeyondLimit({ durable }: Pick<ClusterState, "durable">, { engine }: Position, lost: number): boolean {
  return lost > lossLimitOf(durable.settings, engine).bytes;
}

/** Where a log ends, and which bytes before that hold no records. */
interface LogEnd extends Padding {
  position: Position | null;
}

function recordsLacking(own: Position, { position, paddingBytes, paddingEnd }: LogEnd): number {
  if (position === null || comparePositions(position, own) !== "covers") return 0;
  const lackingUpTo = (lsn: string): number => Math.max(0, Number(lsnDistance(lsn, own.lsn)));
  return lackingUpTo(position.lsn) - Math.min(paddingBytes, lackingUpTo(paddingEnd ?? position.lsn));
}

/** How much of `other` lies beyond what both logs have in common. */
function logLacking(own: Position, other: Position): number {
  const common = commonPoint(own, other);
  return common === null ? 0 : logBeyond(other, common);
}
