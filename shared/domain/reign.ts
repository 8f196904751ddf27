/**
 * Reigns: which member was primary in which epoch, and whose log it continued. A reign and its ancestors form a
 * lineage.
 *
 * Timeline numbers cannot distinguish two promotions from the same position, but the list of reigns can. A member's log
 * belongs to the current primary's lineage only if the last epoch in which the member itself may have written is an
 * ancestor of the current epoch.
 */
import type { MemberName } from "./names.ts";
import { comparePositions, haveForked, type Position, includesTimeline, withoutEmptyTimelines } from "./position.ts";

/** The number of a primary's reign; 0 if there was none yet. */
export type Epoch = number;

/**
 * The proof that the primary of the previous epoch could acknowledge no more writes, which allowed the next epoch to
 * start. `founded` is for the first epoch.
 */
export type ProofKind = "founded" | "released" | "expired" | "revoked" | "asserted";

export interface Reign {
  epoch: Epoch;
  member: MemberName;
  /** The epoch whose log this reign continues; 0 for the first reign. */
  parent: Epoch;
  /** `restated` means that a restored coordinator knows that there was a proof, but not which one. */
  proof: ProofKind | "restated";
  /**
   * Where this reign's log branched off from the parent's. This is the new primary's position when the epoch started,
   * corrected from its own timeline history once it is open. Null if a running server was adopted.
   */
  fork: Position | null;
  /**
   * The timeline on which the reign writes. It is assigned at the reign's start, above the timelines of all earlier
   * epochs, and is raised if the member is seen open on a higher one. So each timeline number names one branch of the
   * log.
   */
  timeline: number;
  /** Whether the member was ever seen writable in this epoch. */
  opened: boolean;
  /** Set if the reign is known to have begun with every commit that was acknowledged before it. */
  isLossless?: true;
  /** Set if the member has given up its promotion: the code of that failure. */
  failure?: string;
  /** Set if the member started this reign without the coordinator (Spec: ALONE-9). */
  isLocal?: true;
  /** When the epoch was created, in wall time. */
  mintedWallMs: number;
}

/** Lists the reigns from `epoch` back through its parents to the first one, newest first. */
export function listAncestry(reigns: readonly Reign[], epoch: Epoch): Reign[] {
  const chain: Reign[] = [];
  let at = epoch;
  while (at > 0) {
    const reign = reigns.find((candidate) => candidate.epoch === at);
    if (!reign || chain.includes(reign)) return chain;
    chain.push(reign);
    at = reign.parent;
  }
  return chain;
}

/** A member's position, and what is known about the member's own writes. */
export interface MemberLog {
  /** The last epoch in which the member itself may have written; 0 if it never has. */
  ownEpoch: Epoch;
  position: Position;
  /** Whether `position` is the true end of the log in the data directory. */
  isWhole?: boolean;
}

/**
 * Whether a member's log is part of the history that leads to `epoch`, and so has not diverged. Below, the newest reign
 * is that of `epoch`, and its fork is where its log branched off from its parent's.
 *
 * The log belongs to that history if it continues in the newest reign. It also does if it ends no later than that
 * reign's fork, and holds no writes of an epoch outside the history. Earlier forks need no check, because the newest
 * reign has everything in a log that ends before the newest fork.
 *
 * A log that left the newest reign's timeline for one that belongs to no reign was promoted manually, and no other
 * member has what it wrote from there on. The same holds for transactions written directly on a replica
 * (`Position.own`). `primary` is the position of the newest reign's member, if known. Spec: CHOOSE-2
 */
export function belongsToLineage(
  reigns: readonly Reign[],
  epoch: Epoch,
  log: MemberLog,
  primary: Position | null = null,
): boolean {
  const { ownEpoch, position } = log;
  const chain = listAncestry(reigns, epoch);
  const [newest] = chain;
  if (newest && ownEpoch !== newest.epoch) {
    if (position.own !== undefined) return false;
    if (hasLeftLineage({ reigns, newest, primary }, withoutEmptyTimelines(position))) return false;
  }
  // A log that passed through the newest reign's own timeline belongs to that reign, whatever was there before.
  if (newest?.fork && includesTimeline(position, newest.timeline)) return true;
  // A member that has followed a later reign has no writes that this reign lacks. That matters if a restored coordinator
  // has forgotten the member's own reign.
  const hasFollowed = ({ epoch: later, opened, fork, timeline }: Reign): boolean =>
    later > ownEpoch && opened && fork !== null && includesTimeline(position, timeline);
  const isOwnEpochIncluded = chain.some((reign) => reign.epoch === ownEpoch || hasFollowed(reign));
  if (!isOwnEpochIncluded && mayHoldOwnWrites(reigns, log)) return false;
  if (!newest?.fork || ownEpoch === newest.epoch) return true;
  const coverage = comparePositions(withoutEmptyTimelines(position), newest.fork);
  return coverage === "equal" || coverage === "behind";
}

/**
 * Whether a log has branched off from the newest reign, onto a timeline that belongs neither to the primary nor to a
 * later reign.
 */
function hasLeftLineage(
  { reigns, newest, primary }: { reigns: readonly Reign[]; newest: Reign; primary: Position | null },
  position: Position,
): boolean {
  if (primary !== null && haveForked(position, primary)) return true;
  const left = position.history.findIndex((end) => end.timeline === newest.timeline);
  if (left === -1) return false;
  const next = position.history[left + 1]?.timeline ?? position.timeline;
  if (primary !== null && includesTimeline(primary, next)) return false;
  return !reigns.some((reign) => reign.timeline === next && listAncestry(reigns, reign.epoch).includes(newest));
}

/**
 * Whether a member's log may hold writes that it made as the primary of `ownEpoch`. A promotion starts the timeline
 * that is assigned to its reign, or a higher one. So a log that ends on a lower timeline holds no such writes, even if
 * the member attempted to open in that epoch. Spec: CHOOSE-2
 */
function mayHoldOwnWrites(reigns: readonly Reign[], { ownEpoch, position, isWhole = false }: MemberLog): boolean {
  if (ownEpoch === 0) return false;
  const own = reigns.find((reign) => reign.epoch === ownEpoch);
  const isPromotion = own !== undefined && own.fork !== null;
  return !isPromotion || !isWhole || withoutEmptyTimelines(position).timeline >= own.timeline;
}

/**
 * Returns `epoch` if it was opened, and otherwise its nearest opened ancestor. An epoch that never opened has written
 * no log.
 */
export function lastOpenedEpoch(reigns: readonly Reign[], epoch: Epoch): Epoch {
  const reign = reigns.find((entry) => entry.epoch === epoch);
  if (!reign || reign.opened || reign.parent === 0) return epoch;
  return lastOpenedEpoch(reigns, reign.parent);
}

/**
 * Lists `epoch` and its ancestors back to the last one that was seen open, which is left out. A member may have opened
 * in any of the listed epochs without the coordinator seeing it, and its log then continues in that epoch.
 */
export function listUnopenedEpochs(reigns: readonly Reign[], epoch: Epoch): Epoch[] {
  const lineage = listAncestry(reigns, epoch);
  const opened = lineage.findIndex((reign) => reign.opened);
  return lineage.slice(0, opened === -1 ? lineage.length : opened).map((reign) => reign.epoch);
}

/**
 * How far a reported timeline number may be above all numbers that the coordinator has assigned. Manual promotions
 * cannot explain a larger gap, so such a report is false. Trusting it would make every later promotion take far too
 * long, because a promotion needs one file for each timeline number that it skips. Spec: OPEN-9
 */
export const TIMELINE_LEEWAY = 100;

/**
 * Chooses the timeline for a new reign that continues `position`. It is above all assigned timelines, and also above
 * `seen` as far as `TIMELINE_LEEWAY` allows.
 *
 * Two servers that are promoted from the same position could otherwise choose the same number, with identical history
 * files. Suppose db1 opens unseen and db4 follows it, and then db3 is promoted. db4 would stream from db3, on top of
 * records that db3 never had, and everything would look healthy. Spec: OPEN-9
 */
export function nextTimeline(reigns: readonly Reign[], position: Position, seen = 0): number {
  const highestAssigned = Math.max(position.timeline, ...reigns.map((reign) => reign.timeline));
  return Math.max(highestAssigned, Math.min(seen, highestAssigned + TIMELINE_LEEWAY)) + 1;
}

/**
 * Corrects `fork` from the timeline history of the open primary. Returns `fork` unchanged if that history is unknown.
 */
export function exactFork(fork: Position | null, primary: Position): Position | null {
  const last = primary.history.at(-1);
  if (!fork || !last || primary.timeline === fork.timeline) return fork;
  return { ...fork, timeline: last.timeline, lsn: last.endLsn, history: primary.history.slice(0, -1) };
}

/**
 * Updates a reign whose member was seen open at `position`. The fork is corrected because the member may have received
 * more log after it was elected.
 */
export function toOpenedReign(entry: Reign, position: Position | null): Reign {
  if (!position) return { ...entry, opened: true };
  return {
    ...entry,
    opened: true,
    timeline: Math.max(entry.timeline, position.timeline),
    fork: exactFork(entry.fork, position),
  };
}
