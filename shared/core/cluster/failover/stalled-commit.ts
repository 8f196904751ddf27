/**
 * A primary can be running while its clients cannot write: its disk hangs or is full, it accepts no connections, or no
 * replica can reach it to acknowledge a commit. After `stallMs` it is fenced, but only if another member can take over
 * and do better, or if only a restart can let its replicas connect.
 */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { toleranceMs } from "../../../domain/timing.ts";
import { buildCandidates, chooseMostAdvanced, eligibleMembers } from "./candidates.ts";
import { isReporting, isPossibleSuccessor, isReplicating } from "../members/datasources.ts";
import { isOutOfSpace } from "../members/disk-space.ts";
import type { FailoverCause } from "../state/events.ts";
import type { PhaseOf } from "../state/state.ts";
import { missingQuorums } from "../durability/sync-sets.ts";
import { findLossObstacle, isLossBeyondLimit } from "./no-primary.ts";
import type { StepContext } from "../state/context.ts";
import { possibleAcknowledgers, expectedAcknowledgers } from "../members/placement.ts";
import { findReachResult } from "../members/reach.ts";
import { mayWin } from "../members/sites.ts";

/**
 * Returns why the running primary must be fenced, or null if it stays.
 *
 * A replica that was silent rejoins the electorate only when it streams, which it cannot do while the primary is cut
 * off. If a read quorum needs that replica, the primary stays, and commits wait until the cut ends.
 * Spec: FENCE-2, FENCE-9
 */
export function findStallCause(ctx: StepContext, { primary, epoch }: PhaseOf<"reigning">): FailoverCause | null {
  const { policy, plan } = ctx.durable;
  // Only a poll of the primary that is being handled right now says how its disk is. During a switch nothing is done,
  // because a switch has its own timeouts.
  if (policy !== "automatic" || plan?.kind === "switch" || ctx.live.hosts[primary]?.handledAt !== ctx.live.at)
    return null;
  const symptom = findSymptom(ctx, primary);
  if (symptom === null) return null;
  // A server that waits for disk space still serves readers, and continues once there is space. If it were stopped, it
  // might not start again. Spec: FENCE-10
  const isWaitingForSpace = (symptom === "commit-stalled" || symptom === "not-accepting") && isOutOfSpace(ctx, primary);
  const cause = isWaitingForSpace ? "disk-full" : symptom;
  const others = eligibleMembers(ctx, { epoch }).filter((name) => name !== primary && isReporting(ctx, name));
  if (others.length === 0 || missingQuorums(ctx, others).length > 0)
    return (cause === "commit-stalled" || cause === "not-accepting") && mayRestartHelp(ctx, primary) ? cause : null;
  if (!others.some((name) => mayWin(ctx, name))) return null;
  // This primary still serves readers, so it is only worth replacing if the successor could commit.
  if ((symptom === "cut-off" || symptom === "disk-full") && !couldCommit(ctx, others)) return null;
  if (cause === "disk-full" && !hasSuccessorWithSpace(ctx, others)) return null;
  // If the successor lacks too much, fencing would leave no primary at all. It is better to wait for the disk.
  const reign = { epoch, deposed: primary };
  const obstacle = findLossObstacle(ctx, reign);
  // Unless the disk hangs, the successor can fetch the commits that it lacks from the stopped server.
  const mayFetch = obstacle === "commits-missing" && cause !== "commit-stalled" && ctx.durable.settings.salvageMs > 0;
  return obstacle === null || (mayFetch && !isLossBeyondLimit(ctx, reign)) ? cause : null;
}

/**
 * Whether to restart a primary that nobody can replace. That may help if the replicas that its commits wait for cannot
 * connect to it: it then completes no commit, and they cannot get the log that a successor would need. After the
 * restart it can be elected again, because its own log has every acknowledged commit. Spec: FENCE-2
 */
function mayRestartHelp(ctx: StepContext, primary: MemberName): boolean {
  const k = requiredAcknowledgements(ctx);
  const replicas = (ctx.durable.syncTold[primary]?.members ?? []).flatMap((name) => {
    const server = ctx.live.hosts[name]?.poll.server;
    return server && isReporting(ctx, name) && isInRecovery(server.report) ? [server] : [];
  });
  if (k === 0 || replicas.length < k || replicas.some(({ receiver }) => receiver.state === "streaming")) return false;
  return isPossibleSuccessor(ctx, primary) && mayWin(ctx, primary) && missingQuorums(ctx, [primary]).length === 0;
}

/**
 * Returns the symptom that has lasted for `stallMs`, if any. A hanging disk can cause either of the first two. A
 * replica of MariaDB or MySQL that has received everything counts as replicating until the next write, or until its
 * stream times out. Spec: FENCE-2, FENCE-8, FENCE-9, FENCE-10
 */
function findSymptom(ctx: StepContext, primary: MemberName): FailoverCause | null {
  const hasLasted = (ms: number | null | undefined): boolean => (ms ?? 0) >= ctx.durable.settings.stallMs;
  const { commitWaitMs, acceptWaitMs, noSpaceMs } = getHealth(ctx, primary) ?? {};
  if (hasLasted(commitWaitMs)) return "commit-stalled";
  if (hasLasted(acceptWaitMs)) return "not-accepting";
  if (hasLasted(noSpaceMs)) return "disk-full";
  if (requiredAcknowledgements(ctx) === 0) return null;
  const isCutOff = (name: MemberName): boolean =>
    (getHealth(ctx, name)?.upstreamWaitMs ?? 0) >= cutOffMs(ctx) && !isReplicating(ctx, name, primary);
  const isAlone = ctx.durable.electorate.members.every((name) => name === primary || isCutOff(name));
  return isAlone || isNeighbourBetter(ctx, primary, isCutOff) ? "cut-off" : null;
}

/**
 * Whether a replica would be a better primary. That is so if too few acknowledging replicas can reach the primary,
 * while enough of them have been able to reach that replica for `stallMs`. A network link that is down, or has only
 * just come back, does not produce this difference.
 *
 * Replicas normally report only the loss of a primary that they have reached before. With `syncSite` `remote` they are
 * also told to probe the primary, so a primary that they have never reached is replaced too. Spec: FENCE-9
 */
function isNeighbourBetter(ctx: StepContext, primary: MemberName, isCutOff: (name: MemberName) => boolean): boolean {
  const k = requiredAcknowledgements(ctx);
  const { electorate } = ctx.durable;
  const hasFound = (isReached: boolean, from: MemberName, to: MemberName): boolean => {
    const found = findReachResult(ctx, from, to);
    return found?.isReached === isReached && found.forMs >= cutOffMs(ctx);
  };
  const isReplicatingNow = (name: MemberName): boolean => isReporting(ctx, name) && isReplicating(ctx, name, primary);
  const awaited = expectedAcknowledgers(ctx, primary).filter((name) => isReporting(ctx, name));
  if (awaited.filter((name) => isReplicatingNow(name)).length >= k) return false;
  // A replica that can reach the primary and still does not replicate would do no better with another primary.
  const usable = new Set(
    awaited.filter((name) => isReplicatingNow(name) || isCutOff(name) || hasFound(false, name, primary)),
  );
  return electorate.members
    .filter((name) => name !== primary && mayWin(ctx, name) && isPossibleSuccessor(ctx, name) && isReplicatingNow(name))
    .some(
      (successor) =>
        possibleAcknowledgers(ctx, successor).filter((name) => usable.has(name) && hasFound(true, name, successor))
          .length >= k,
    );
}

/**
 * How long the replicas must have been cut off from the primary. A shorter network outage is within the configured
 * tolerance, and must not cause a failover. Spec: CALM-1
 */
function cutOffMs({ durable: { settings } }: StepContext): number {
  return Math.max(settings.stallMs, toleranceMs(settings, "sync"));
}

/**
 * Whether these members are enough for a new primary and the replicas that must acknowledge its commits. None may be
 * low on disk space, because the data that filled the primary's disk may fill theirs too.
 */
function couldCommit(ctx: StepContext, names: MemberName[]): boolean {
  const problems = names.flatMap((name) => getHealth(ctx, name)?.troubles ?? []);
  return (
    names.length > requiredAcknowledgements(ctx) &&
    !problems.some(({ code }) => code === "disk-full" || code === "disk-low")
  );
}

/**
 * Whether the likely successor has disk space, and enough replicas to acknowledge its commits have space too.
 * Spec: FENCE-10
 */
function hasSuccessorWithSpace(ctx: StepContext, names: MemberName[]): boolean {
  const withSpace = names.filter((name) => !isOutOfSpace(ctx, name));
  const electable = names.filter((name) => mayWin(ctx, name));
  const choice = chooseMostAdvanced(buildCandidates(ctx, electable, null));
  const isWinnerFit = choice.kind === "chosen" && withSpace.includes(choice.winner.member);
  return isWinnerFit && withSpace.length > requiredAcknowledgements(ctx);
}

/** How many replicas must acknowledge before a commit can complete. That is 0 if commits continue without them. */
function requiredAcknowledgements({ durable: { durability, syncPolicy } }: StepContext): number {
  return durability === "sync" && syncPolicy.onLoss === "block" ? syncPolicy.k : 0;
}

function getHealth({ live }: StepContext, name: MemberName) {
  return live.hosts[name]?.poll.server?.health;
}
