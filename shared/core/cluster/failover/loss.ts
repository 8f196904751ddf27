/** Measures how much of the old primary's log a successor lacks. */
import { type Padding, pickPadding } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { commonPoint, comparePositions, logBeyond, lsnDistance, type Position } from "../../../domain/position.ts";
import { getLossLimit } from "../../../domain/settings.ts";
import { isProtected, missingQuorums } from "../durability/sync-sets.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { isLackingUnlogged, countUnlogged } from "../unlogged.ts";
import type { Candidate } from "./candidates.ts";
import { whyLogIsIncomplete } from "./incomplete-log.ts";
import { lastReadReport } from "../datasources.ts";

/**
 * Whether this coordinator took over from another by force, so that its state may be outdated. The other coordinator
 * may have changed the electorate or the sync sets, and told only members that were lost with it. Spec: SITE-3
 */
export function mayBeOutdated({ durable }: ClusterState): boolean {
  return durable.installation.standing === "forced";
}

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
 * Whether the loss exceeds the configured limit. If the successor also lacks data that was never logged, the limit is
 * 0, because the size of that data is unknown.
 */
export function isBeyondLimit(state: ClusterState, position: Position, lost: number): boolean {
  return lost > (isLackingUnlogged(state, position) ? 0 : getLossLimit(state.durable.settings, position.engine).bytes);
}

/** The end of a log, and the padding before it that holds no records and so cannot be lost. */
interface LogEnd extends Padding {
  position: Position | null;
}

/** Returns how much of the log up to this end is missing at `own`. */
export function measureMissingRecords(own: Position, { position, paddingBytes, paddingEnd }: LogEnd): number {
  if (position === null || comparePositions(position, own) !== "covers") return 0;
  const missingUpTo = (lsn: string): number => Math.max(0, Number(lsnDistance(lsn, own.lsn)));
  return missingUpTo(position.lsn) - Math.min(paddingBytes, missingUpTo(paddingEnd ?? position.lsn));
}

/** Returns how far `other` goes beyond the last point that both logs share. */
function measureMissingLog(own: Position, other: Position): number {
  const common = commonPoint(own, other);
  return common === null ? 0 : logBeyond(other, common);
}
