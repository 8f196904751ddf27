/** The end of an election: the winner is chosen and checked, a possible loss is recorded, and the winner's epoch starts. */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { toLogAmount, comparePositions, coversPosition, includesTimeline } from "../../../domain/position.ts";
import { lastOpenedEpoch, listUnopenedEpochs } from "../../../domain/reign.ts";
import { abortElection } from "./abort.ts";
import { CONSEQUENCES } from "./causes.ts";
import {
  type Candidate,
  buildCandidates,
  type CandidateChoice,
  chooseMostAdvanced,
  whyNotFinal,
  winnerInSite,
} from "./candidates.ts";
import { countFailover } from "./budget.ts";
import { isOutOfSpace } from "../members/disk-space.ts";
import { markFailed } from "./old-primary.ts";
import { startEpoch } from "./new-epoch.ts";
import { hasReleased } from "../identity/duplicate-agents.ts";
import { whyLogIsIncomplete } from "./incomplete-log.ts";
import { emitTailOutcome } from "./salvage.ts";
import { replaceIfUnreachable } from "./stand-in.ts";
import { findOwnEpoch } from "../state/voucher.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { recordHandover } from "./handover.ts";
import { recordPossibleLoss } from "../operations/lost-writes.ts";
import { emitFailoverSteps, type StepContext, emit, member } from "../state/context.ts";
import { emitUnobserved, emitUnprotected } from "../durability/observed.ts";
import { listDefects } from "../defects/defects.ts";
import { isIntactSince } from "../durability/primary-log.ts";
import { isProtected, listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { isInActiveSite } from "../members/sites.ts";
import { measureLostLog, possibleLoss, whyLossNeedsOperator } from "./loss.ts";
import { exceedsAcceptedLoss } from "./consent.ts";
import { lastReadReport } from "../members/datasources.ts";

type Collecting = PhaseOf<"collecting">;

/**
 * Elects the best of the `ready` members, or aborts the election if none has all the log of the others. `preferred` wins
 * a tie. Spec: ALONE-3
 */
export function electBest(
  ctx: StepContext,
  phase: Collecting,
  { eligible, ready, preferred }: { eligible: MemberName[]; ready: MemberName[]; preferred: MemberName | null },
): void {
  const { op } = phase;
  for (const name of eligible.filter((other) => !ready.includes(other))) {
    emit(
      ctx,
      { kind: "candidate-passed-over", op, member: name, why: whyNotFinal(ctx, phase, name) ?? "no-report" },
      op,
    );
  }
  const candidates = buildCandidates(ctx, ready, preferred);
  emitPositions(ctx, op, ready);
  const choice = chooseCandidate(ctx, candidates);
  const chosenByForce = phase.isForced ? candidates.find((candidate) => candidate.member === phase.target) : undefined;
  if (chosenByForce) return electWinner(ctx, phase, chosenByForce, candidates);
  switch (choice.kind) {
    case "chosen":
      return electWinner(ctx, phase, replaceIfUnreachable(ctx, phase, { best: choice.winner, candidates }), candidates);
    case "none":
      return abortElection(ctx, phase, "no-candidate", []);
    // Each of these members has writes that the others lack, and only an operator may decide whose are lost.
    case "diverged":
      return abortElection(ctx, phase, "candidates-diverged", choice.members);
  }
}

/**
 * Like `chooseMostAdvanced`, but resolves one kind of divergence. A successor may crash after its first write and before it is seen
 * open. If the old primary then returns, each has log that the other lacks. The earlier election has already given up
 * the old primary's extra log, so with `autoRebuild` the successor's timeline continues. Spec: REBUILD-8
 */
export function chooseCandidate({ durable }: ClusterState, candidates: Candidate[]): CandidateChoice {
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind !== "diverged" || !durable.settings.autoRebuild) return choice;
  const onTimeline = (timeline: number) => candidates.filter(({ position }) => includesTimeline(position, timeline));
  const newest = durable.reigns.findLast(({ timeline }) => onTimeline(timeline).length > 0);
  // The proof `restated` marks a reign that was reconstructed after a restore of the coordinator. Nothing is known
  // about its election, so it is not certain that the old primary's extra log was given up.
  return !newest || newest.opened || newest.proof === "restated"
    ? choice
    : chooseMostAdvanced(onTimeline(newest.timeline));
}

/** Makes the last checks on the winner, logs what its promotion may lose, and starts its epoch. Spec: CHOOSE-6 */
function electWinner(ctx: StepContext, phase: Collecting, best: Candidate, candidates: Candidate[]): void {
  const { op } = phase;
  const names = candidates.map((candidate) => candidate.member);
  const winner =
    phase.target === null
      ? winnerInSite(ctx, phase, best, candidates)
      : candidates.find((candidate) => candidate.member === phase.target);
  if (!winner) return abortElection(ctx, phase, "target-not-eligible", [phase.target ?? best.member]);
  // A named target must have all the log of the best candidate, or naming it would silently lose commits. (A forced target
  // is passed in as `best`, and so always passes.)
  if (!coversPosition(winner.position, best.position)) return abortElection(ctx, phase, "target-behind", [best.member]);
  emitTailOutcome(ctx, phase, winner.member);
  // An operator has accepted the loss that was shown. It may be larger now, if a candidate has gone since. Spec: SITE-3
  if (exceedsAcceptedLoss(ctx, phase, { best: winner, candidates }))
    return abortElection(ctx, phase, "loss-not-accepted", [winner.member]);
  // This comes before any loss is logged, because none is to be expected. Spec: SYNC-15
  const obstacle = whyLossNeedsOperator(ctx, winner, { candidates, deposed: phase.deposed });
  if (obstacle === "commits-missing" && !phase.isLossAccepted && !mayLoseCommits(phase))
    return abortElection(ctx, phase, obstacle, [winner.member]);
  const missing = listMissingMembers(missingQuorums(ctx, names));
  if (missing.length > 0) emit(ctx, { kind: "read-quorum-overridden", op, member: winner.member, missing }, op);

  const lost = measureLostLog(ctx, winner, { candidates, deposed: phase.deposed });
  const loss = {
    ...toLogAmount(winner.position, lost),
    ...(keepsAcknowledgedCommits(ctx, phase) && { isUnacknowledged: true as const }),
  };
  if (lost > 0) emit(ctx, { kind: "possible-loss", op, member: winner.member, ...loss }, op);
  // Any `failover` overrides the limit of asynchronous replication. Spec: CHOOSE-6
  if (obstacle === "loss-exceeds-limit" && !phase.byOperator)
    return abortElection(ctx, phase, obstacle, [winner.member]);

  emitUnprotected(ctx, op, winner);
  emitUnobserved(ctx, phase, winner);
  // This must come after `emitUnobserved`, because `recordLoss` looks for the event that it emits.
  recordLoss(ctx, phase, winner, candidates);
  countFailover(ctx, phase);
  const { lsn, timeline } = winner.position;
  emit(ctx, { kind: "candidate-chosen", op, member: winner.member, lsn, timeline }, op);
  if (phase.byOperator && ctx.durable.operation?.kind === "failover")
    emitFailoverSteps(ctx, phase, { winner: winner.member, candidates: names });
  beginReign(ctx, phase, winner.member, isKnownToLoseNothing(ctx, phase, winner, candidates));
}

/**
 * Whether it is certain that the winner has every commit that was acknowledged in the epoch that has ended. This is
 * stricter than `recordLoss`: a session that moves hides a loss from its client, while a cut only costs a reconnect.
 *
 * One loss goes unnoticed: somebody turns off the wait for replicas, and the primary's host is lost before its agent
 * reports that. Spec: KEEP-4
 */
function isKnownToLoseNothing(ctx: StepContext, phase: Collecting, best: Candidate, candidates: Candidate[]): boolean {
  const { epoch, deposed } = phase;
  const reign = ctx.durable.reigns.find((each) => each.epoch === epoch);
  // Sessions belong to an earlier epoch if this one never opened, and this election says nothing about that one.
  if (!reign?.opened) return false;
  // A restored coordinator may have forgotten what was reported about the reign, such as an incomplete log.
  if (ctx.durable.restoration !== null || reign.proof === "restated") return false;
  if (mayLoseCommits(phase) || phase.proof === "asserted") return false;
  if (ctx.events.some(({ kind }) => kind === "durability-unobserved")) return false;
  if (whyLogIsIncomplete(ctx, phase) !== undefined) return false;
  // Commits may be on another machine with the same identity, or in a data directory that was replaced.
  if (!isIntactSince(ctx.durable, { primary: deposed, epoch })) return false;
  // Positions do not show what a replication filter has left out.
  if (best.member !== deposed && listDefects(ctx, best.member).some(({ harm }) => harm === "may-lack-rows"))
    return false;
  // `possibleLoss` counts nothing as missing from a log that it cannot compare with the winner's.
  const end = lastReadReport(ctx, deposed)?.position;
  if (end ? comparePositions(end, best.position) === "diverged" : !isProtected(ctx)) return false;
  return possibleLoss(ctx, phase, { best, candidates }) === null;
}

/** Marks the old primary as failed, and starts the winner's epoch. The reply to the winner's next poll promotes it. */
export function beginReign(ctx: StepContext, phase: Collecting, winner: MemberName, hasAllCommits: boolean): void {
  const { deposed } = phase;
  if (mayStillWriteUnmanaged(ctx, phase)) return abortElection(ctx, phase, "upstream-writable", [deposed]);
  if (winner !== deposed && member(ctx, deposed).state === "online") markFailed(ctx, deposed, phase);
  // A failover to another site means that the active site is lost, so commits must not wait for its replicas.
  if (phase.cause !== "switch" && !isInActiveSite(ctx, winner)) ctx.durable = { ...ctx.durable, isSiteLost: true };
  startEpoch(ctx, {
    member: winner,
    parent: findParentEpoch(ctx, phase, winner),
    op: phase.op,
    how: "promote",
    proof: phase.proof,
    isLossless: phase.cause === "switch" || keepsAcknowledgedCommits(ctx, phase),
  });
  recordHandover(ctx, phase, winner, hasAllCommits);
}

/** Records on the old primary that it may hold commits that the winner lacks, until an operator acknowledges it. Spec: LOSS-1 */
function recordLoss(ctx: StepContext, phase: Collecting, best: Candidate, candidates: Candidate[]): void {
  const lost = possibleLoss(ctx, phase, { best, candidates });
  const isInDoubt = lost !== null || ctx.events.some(({ kind }) => kind === "durability-unobserved");
  // On a full disk, MySQL's reported position includes commits that never reach its log. So the amount is left unknown
  // here, and is measured later in the stopped server's files. Spec: FENCE-10
  const isAmountUnknown =
    phase.proof === "released" && best.member !== phase.deposed && isOutOfSpace(ctx, phase.deposed);
  // If the old primary itself wins, it has its own log. That log is complete if it was flushed by a planned stop.
  const isReopened = best.member === phase.deposed;
  const isFlushed = isReopened && (CONSEQUENCES[phase.cause].isPlanned || phase.cause === "operator-restart");
  const cause = lost === null || isFlushed ? undefined : whyLogIsIncomplete(ctx, phase);
  // If another member wins, a loss is recorded whenever one is possible. If the old primary is reopened, a loss is
  // recorded only if log is known to be missing.
  const mayHaveLost = isReopened ? (lost ?? 0) > 0 : isInDoubt;
  if (cause !== undefined || mayHaveLost)
    recordPossibleLoss(ctx, phase.deposed, isAmountUnknown ? null : toLogAmount(best.position, lost ?? 0), cause);
}

/**
 * Whether the dataservice's original primary may still accept writes although its epoch counts as released. That
 * happens after a restore of the coordinator, if the command to adopt the running server never reached its agent.
 * Nobody has stopped that server then, so a successor would be a second writer. Spec: ID-9
 */
function mayStillWriteUnmanaged(ctx: StepContext, { epoch, deposed, proof }: Collecting): boolean {
  const server = ctx.live.hosts[deposed]?.poll.server;
  if (proof !== "released" || ctx.durable.reigns.some(({ opened }) => opened)) return false;
  if (hasReleased(ctx, { epoch, primary: deposed })) return false;
  return !server || (server.report.state !== "stopped" && !isInRecovery(server.report));
}

/**
 * Whether an operator has chosen to continue without replicas that may hold acknowledged commits. The event
 * `read-quorum-overridden` then names them. Spec: SYNC-7
 */
export function mayLoseCommits({ isForced, mayLose }: Collecting): boolean {
  return isForced || mayLose;
}

/** Whether synchronous replication guarantees that the winner has every acknowledged commit. */
function keepsAcknowledgedCommits(ctx: StepContext, phase: Collecting): boolean {
  return isProtected(ctx) && !mayLoseCommits(phase) && phase.proof !== "asserted";
}

/** Returns the epoch whose log the winner continues. That is usually the last one that was seen open. Spec: CHOOSE-2 */
function findParentEpoch(ctx: StepContext, { epoch, isForced }: Collecting, winner: MemberName): number {
  const { reigns } = ctx.durable;
  const ownEpoch = findOwnEpoch(ctx, winner);
  // A member that an operator opens by force continues its own log, even if that has diverged.
  if (isForced && ownEpoch > 0 && !listUnopenedEpochs(reigns, epoch).includes(ownEpoch)) return ownEpoch;
  // A later primary may have opened without the coordinator seeing it. The winner may be that member, or have
  // replicated from it. Spec: CHOOSE-12
  const position = ctx.live.hosts[winner]?.poll.server?.position;
  const isContinued = (unseen: number): boolean =>
    unseen === ownEpoch ||
    reigns.some(
      (reign) => reign.epoch === unseen && reign.fork && position && includesTimeline(position, reign.timeline),
    );
  return listUnopenedEpochs(reigns, epoch).find(isContinued) ?? lastOpenedEpoch(reigns, epoch);
}

/** Logs the last reported position of each member. */
export function emitPositions(ctx: StepContext, op: number, names: readonly MemberName[]): void {
  for (const name of names) {
    const server = ctx.live.hosts[name]?.poll.server;
    if (!server?.position) continue;
    const { lsn, timeline } = server.position;
    const { applied, latencyMs } = server;
    emit(ctx, { kind: "candidate-position", op, member: name, lsn, timeline, applied, latencyMs }, op);
  }
}
