/** Says which acknowledged commits a member may lack, for `ls`, `why` and the refusal of `failover`. Spec: SYNC-15 */
import { formatUtcDateTime } from "../utc.ts";

const CAUSES = {
  degraded: "has let commits succeed without a replica",
  "not-waiting": "has let commits succeed while their wait for a replica was turned off or broken",
  released: "has had no coordinator for so long that `rex agent continue` may have let its commits go on alone",
  forgotten: "may have acknowledged commits alone, which this coordinator would not know",
  unlogged: "has transactions that it has not logged",
  filtered: "has rows that a replication filter may have left out",
};
export type MissingCause = keyof typeof CAUSES;

export const MISSING_EXAMPLE = {
  /** The member that has the commits, and the best one that may lack them. */
  holder: "db1",
  successor: "db2",
  missingCause: "degraded" as MissingCause,
  missingSinceWallMs: null as number | null,
};
export type MissingFacts = typeof MISSING_EXAMPLE;

export function describeMissingCommits({ holder, successor, missingCause, missingSinceWallMs }: MissingFacts): string {
  const since = missingSinceWallMs === null ? "" : ` since ${formatUtcDateTime(missingSinceWallMs)} UTC`;
  const doubt =
    holder === successor ? "they may be in another copy of its data" : `${successor} is not known to have them`;
  return `${holder} ${CAUSES[missingCause]}${since}, and ${doubt}`;
}

export const LOSS_EXAMPLE = {
  /** How much of the old primary's reported log the successor lacks, and when that was reported. */
  lacks: 20_480,
  lossUnit: "bytes",
  reportedWallMs: null as number | null,
  /** Whether that report was of the end of its log. */
  isEndKnown: false as boolean,
};
export type LossFacts = typeof LOSS_EXAMPLE & MissingFacts & { deposed: string };

export function describeLoss({ deposed, successor, lacks, lossUnit, reportedWallMs, isEndKnown }: LossFacts): string {
  const has = `${successor} ${lacks === 0 ? "has all" : `lacks ${lacks} ${lossUnit} of`}`;
  if (isEndKnown) return `${has} the log of ${deposed}.`;
  const when = reportedWallMs ? `by ${formatUtcDateTime(reportedWallMs)} UTC` : "last";
  return `${has} ${lacks === 0 ? "that" : "what"} ${deposed} had reported ${when}. How much ${deposed} wrote after that is unknown.`;
}
