/** Measures how much of the old primary's log a successor lacks. */
import { pickPadding } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { commonPoint, getLogUnit, logBeyond, type Position } from "../../../domain/position.ts";
import type { LossFacts } from "../../../domain/problems/missing-commits.ts";
import { getLossLimit } from "../../../domain/settings.ts";
import { mayBeOutdated, toMissingFacts } from "./missing-commits.ts";
import { findFinalReport, type LogEnd, measureMissingRecords } from "../durability/primary-log.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";
import { isLackingUnlogged, countUnlogged } from "../members/unlogged.ts";
import type { Candidate } from "./candidates.ts";
import { whyLogIsIncomplete } from "./incomplete-log.ts";
import { lastReadReport } from "../members/datasources.ts";

/**
 * Returns null if the best candidate is known to have every acknowledged commit. Otherwise returns how much log it is
 * known to lack. That is a lower bound, because the primary may have written more after its last report. Spec: SITE-3
 */
export function possibleLoss(
  state: ClusterState,
  { deposed, epoch, proof }: PhaseOf<"collecting">,
  { best, candidates }: { best: Candidate; candidates: Candidate[] },
): number | null {
  const names = candidates.map(({ member }) => member);
  const hasReadQuorums = missingQuorums(state, names).length === 0 && !mayBeOutdated(state);
  if (hasReadQuorums && isProtected(state)) return null;
  const lost = measureLostLog(state, best, { candidates, deposed });
  const wasOpen = state.durable.reigns.some((reign) => reign.epoch === epoch && reign.opened);
  const isEndKnown = wasOpen && proof === "released" && lastReadReport(state, deposed)?.isWhole === true;
  if (whyLogIsIncomplete(state, { deposed, epoch }) !== undefined) return lost;
  return hasReadQuorums && isEndKnown && lost === 0 ? null : lost;
}

/**
 * Returns the largest amount of log that the winner lacks, compared with:
 * - the old primary's position, as last reported or as stored with its lease;
 * - the position that a member had before its data directory was replaced by an older copy;
 * - each other candidate. Only a forced winner can lack log of one of those.
 * Spec: CHOOSE-6
 */
export function measureLostLog(
  ctx: ClusterState,
  winner: Candidate,
  { candidates, deposed }: { candidates: Candidate[]; deposed: MemberName },
): number {
  const reported = deposed === winner.member ? undefined : lastReadReport(ctx, deposed);
  const known: LogEnd[] = [
    { position: reported?.position ?? null, ...pickPadding(reported?.health) },
    { position: ctx.lease?.position ?? null, ...pickPadding(ctx.lease) },
    ...Object.values(ctx.durable.identities).map(({ lost }) => ({ position: lost, paddingBytes: 0 })),
  ];
  const others = candidates.map(({ position }) => measureMissingLog(winner.position, position));
  return Math.max(
    countUnlogged(ctx, winner.member),
    ...known.map((end) => measureMissingRecords(winner.position, end)),
    ...others,
  );
}

/**
 * Returns why only an operator may promote this winner, or null. With synchronous durability the amount of missing log
 * does not matter: either a client was told of a commit in it, or none was. Spec: SYNC-15, CHOOSE-6
 */
export function whyLossNeedsOperator(
  state: ClusterState,
  winner: Candidate,
  election: { candidates: Candidate[]; deposed: MemberName },
): "commits-missing" | "loss-exceeds-limit" | null {
  if (state.durable.durability === "sync") return winner.missing ? "commits-missing" : null;
  return isBeyondLimit(state, winner.position, measureLostLog(state, winner, election)) ? "loss-exceeds-limit" : null;
}

/** The facts with which to say what the promotion of this winner would lose. */
export function buildLossFacts(
  state: ClusterState,
  { deposed, epoch }: { deposed: MemberName; epoch: number },
  { best, candidates }: { best: Candidate; candidates: Candidate[] },
): LossFacts {
  const { live, lease } = state;
  const polledAt = live.hosts[deposed]?.handledAt;
  const reportedWallMs = polledAt === undefined ? lease?.grantedWallMs : live.wallMs - (live.at - polledAt);
  return {
    deposed,
    lacks: measureLostLog(state, best, { candidates, deposed }),
    lossUnit: getLogUnit(best.position.engine),
    // The sum above varies by fractions of a millisecond, which would look like another problem each time.
    reportedWallMs: reportedWallMs ? Math.floor(reportedWallMs / 1_000) * 1_000 : null,
    isEndKnown: findFinalReport(state, { primary: deposed, epoch }) !== null,
    ...toMissingFacts(best.member, best.missing ?? { cause: "degraded", primary: deposed }),
  };
}

/**
 * Whether the loss exceeds the configured limit. If the successor also lacks data that was never logged, the limit is
 * 0, because the size of that data is unknown.
 */
export function isBeyondLimit(state: ClusterState, position: Position, lost: number): boolean {
  return lost > (isLackingUnlogged(state, position) ? 0 : getLossLimit(state.durable.settings, position.engine).bytes);
}

/** Returns how far `other` goes beyond the last point that both logs share. */
function measureMissingLog(own: Position, other: Position): number {
  const common = commonPoint(own, other);
  return common === null ? 0 : logBeyond(other, common);
}
