/**
 * Positions: how far a server's log reaches.
 *
 * Positions form a partial order: each of two servers can hold something that the other does not. No number and no
 * comparison of strings can express that, so every comparison in Interrex goes through `comparePositions`.
 *
 * PostgreSQL counts its log in bytes, MariaDB and MySQL in transactions. On all engines each reign's part of the log
 * has a number of its own, the timeline, so one type and one order serve them all.
 */

/** The database server that wrote a log. */
export type EngineName = "postgres" | "mariadb" | "mysql";

/**
 * An offset in a log, as PostgreSQL prints it: two hexadecimal halves, `0/3000060`. The same form holds a transaction's
 * sequence number for MariaDB, and the number of transactions for MySQL.
 */
export type Lsn = string;

/** A finished timeline of a server's past: its log left `timeline` at `endLsn`. */
export interface TimelineEnd {
  timeline: number;
  endLsn: Lsn;
}

/** How far a log reaches. */
export interface Position {
  engine: EngineName;
  /**
   * Servers with different system ids share no history at all. For PostgreSQL this is the system identifier that initdb
   * chose.
   */
  systemId: string;
  timeline: number;
  /** The end of the log: flushed, and for a replica the greater of received and applied. */
  lsn: Lsn;
  /** The timelines before `timeline`, oldest first. */
  history: TimelineEnd[];
  /**
   * The newest transaction that somebody wrote directly on a replica, which MariaDB and MySQL allow. No other server
   * has it, and neither `lsn` nor `history` includes it. Absent if there is none.
   */
  own?: string | undefined;
}

/**
 * How the first position compares with the second. `covers`: the first has everything that the second has, and more.
 * `behind`: the reverse. `diverged`: each has, or may have, something that the other does not.
 */
export type Coverage = "equal" | "covers" | "behind" | "diverged";

/** Converts an LSN to a number. Throws if the text is not an LSN, which only a broken engine can cause. */
export function parseLsn(lsn: Lsn): bigint {
  const match = /^([0-9A-Fa-f]{1,8})\/([0-9A-Fa-f]{1,8})$/.exec(lsn);
  if (!match) throw new Error(`not an LSN: ${lsn}`);
  return (BigInt(`0x${match[1]}`) << 32n) | BigInt(`0x${match[2]}`);
}

/**
 * Removes the leading zeros that PostgreSQL 19 and later print (`0/03000060`), because equal LSNs must be equal
 * strings. Throws like `parseLsn`.
 */
export function normalizeLsn(printed: string): Lsn {
  return formatLsn(parseLsn(printed));
}

/** The inverse of `parseLsn`. */
export function formatLsn(bytes: bigint): Lsn {
  const hex = (half: bigint) => half.toString(16).toUpperCase();
  return `${hex(bytes >> 32n)}/${hex(bytes & 0xffff_ffffn)}`;
}

/** How many bytes of log `behind` is missing compared with `ahead`; negative if `behind` is longer. */
export function lsnDistance(ahead: Lsn, behind: Lsn): bigint {
  return parseLsn(ahead) - parseLsn(behind);
}

/**
 * How `a` compares with `b`. Total, reflexive, and antisymmetric: swapping the arguments swaps `covers` and `behind`.
 * Spec: CHOOSE-4
 */
export function comparePositions(a: Position, b: Position): Coverage {
  if (a.engine !== b.engine || a.systemId !== b.systemId || a.own !== b.own) return "diverged";
  if (!historiesAgree(a, b)) return "diverged";
  if (a.timeline === b.timeline) return compareLsn(a.lsn, b.lsn);
  const forkOfB = a.history.find((end) => end.timeline === b.timeline);
  if (forkOfB) return parseLsn(b.lsn) <= parseLsn(forkOfB.endLsn) ? "covers" : "diverged";
  const forkOfA = b.history.find((end) => end.timeline === a.timeline);
  if (forkOfA) return parseLsn(a.lsn) <= parseLsn(forkOfA.endLsn) ? "behind" : "diverged";
  return "diverged";
}

/** Whether `a` holds everything that `b` holds. Spec: CHOOSE-4 */
export function coversPosition(a: Position, b: Position): boolean {
  const coverage = comparePositions(a, b);
  return coverage === "equal" || coverage === "covers";
}

/**
 * Whether a log that now ends at `position` still has everything that it had when it ended at `mark`. A log on a later
 * timeline always passes: whether that branch is missing anything is decided elsewhere, from the list of reigns.
 * Transactions written directly on a replica (`own`) are ignored.
 */
export function hasReached(position: Position, mark: Position): boolean {
  return position.timeline > mark.timeline || coversPosition(withoutLocalWrites(position), withoutLocalWrites(mark));
}

/** Returns the position without the transactions that were written directly on the replica. */
export function withoutLocalWrites(position: Position): Position {
  const { own: _, ...rest } = position;
  return rest;
}

/**
 * Advances the high-water `mark` of a log to `position`, if that is further. A position at a page boundary is ignored:
 * it may be inside a record, and a server discards an incomplete record at its next start. Spec: ID-14
 */
export function furtherPosition(mark: Position | null, position: Position): Position | null {
  if (position.engine === "postgres" && parseLsn(position.lsn) % MIN_PAGE_BYTES === 0n) return mark;
  if (mark === null) return position;
  const isFurther = hasReached(position, mark) && comparePositions(position, mark) !== "equal";
  return isFurther ? position : mark;
}

/**
 * PostgreSQL is built with log pages of 1 to 64 kB, usually 8. All page boundaries are multiples of the smallest.
 * MariaDB's log has no pages.
 */
const MIN_PAGE_BYTES = 1_024n;

/** How much log `a` holds beyond `point`, on the timeline of `point`, in the engine's unit; 0 if it ends before. */
export function logBeyond(a: Position, point: { timeline: number; lsn: Lsn }): number {
  return a.timeline < point.timeline ? 0 : Math.max(0, Number(lsnDistance(a.lsn, point.lsn)));
}

/**
 * The part of a position that survives a crash of the host; null if unknown. PostgreSQL syncs what it receives. MariaDB
 * syncs only what it has applied.
 */
export function syncedPosition(position: Position, applied: number | null): Position | null {
  if (position.engine === "postgres") return position;
  if (applied === null || applied >= positionNumber(position)) return applied === null ? null : position;
  const timelineStart = parseLsn(position.history.at(-1)?.endLsn ?? "0/0");
  return BigInt(applied) > timelineStart ? { ...position, lsn: formatLsn(BigInt(applied)) } : null;
}

/** The last point that two logs have in common; null if they share none. Spec: RECOVER-1 */
export function commonPoint(a: Position, b: Position): { timeline: number; lsn: Lsn } | null {
  if (a.systemId !== b.systemId) return null;
  const [timelinesOfA, timelinesOfB] = [listTimelineEnds(a), listTimelineEnds(b)];
  let common: { timeline: number; lsn: Lsn } | null = null;
  for (const [index, end] of timelinesOfA.entries()) {
    const other = timelinesOfB[index];
    if (other?.timeline !== end.timeline) return common;
    const isShorter = parseLsn(end.endLsn) <= parseLsn(other.endLsn);
    common = { timeline: end.timeline, lsn: isShorter ? end.endLsn : other.endLsn };
    if (end.endLsn !== other.endLsn && !isTimelineEndImprecise(a, b, end.timeline)) return common;
  }
  return common;
}

/**
 * Drops trailing timelines that contain no records. A promotion that failed before it wrote anything can leave such a
 * timeline.
 */
export function withoutEmptyTimelines(position: Position): Position {
  const last = position.history.at(-1);
  if (!last || parseLsn(position.lsn) > parseLsn(last.endLsn)) return position;
  return withoutEmptyTimelines({ ...position, timeline: last.timeline, history: position.history.slice(0, -1) });
}

/** Whether a log is on this timeline, or has passed through it. */
export function includesTimeline({ timeline, history }: Position, wanted: number): boolean {
  return timeline === wanted || history.some((end) => end.timeline === wanted);
}

/** Lists every timeline of a log with the LSN at which it ends. The current timeline comes last. */
function listTimelineEnds({ history, timeline, lsn }: Position): TimelineEnd[] {
  return [...history, { timeline, endLsn: lsn }];
}

/** The LSN as a plain number of bytes or transactions, as it is displayed. */
export function positionNumber(position: Position): number {
  return Number(parseLsn(position.lsn));
}

/**
 * The byte offset at which the log's records end. A server that has just filled a page may include the next page's
 * header in its position, while its replicas do not.
 */
export function recordsEnd(position: Position): number {
  const end = positionNumber(position);
  if (position.engine !== "postgres") return end;
  const intoPage = end % Number(MIN_PAGE_BYTES);
  return intoPage <= MAX_PAGE_HEADER_BYTES ? end - intoPage : end;
}

const MAX_PAGE_HEADER_BYTES = 40;

/** Whether `recordsEnd` is at a page boundary. Such a position may be inside a record. */
export function isAtPageBoundary(position: Position): boolean {
  return position.engine === "postgres" && recordsEnd(position) % Number(MIN_PAGE_BYTES) === 0;
}

/** The units in which engines count their log. */
export const LOG_UNITS = ["bytes", "transactions"] as const;
export type LogUnit = (typeof LOG_UNITS)[number];

export function getLogUnit(engine: EngineName): LogUnit {
  return engine === "postgres" ? "bytes" : "transactions";
}

/** An amount of log, in bytes unless `unit` says otherwise. */
export interface LogAmount {
  bytes: number;
  unit?: "transactions" | undefined;
}

export function toLogAmount({ engine }: Pick<Position, "engine">, amount: number): LogAmount {
  const unit = getLogUnit(engine);
  return unit === "bytes" ? { bytes: amount } : { bytes: amount, unit };
}

/** A replica that is at most this far behind catches up almost immediately. */
const NEARLY_CAUGHT_UP: Record<LogUnit, number> = { bytes: 1_048_576, transactions: 1_000 };

/** Whether a log that has reached `reached` (a `positionNumber`) has nearly caught up with `end`. */
export function isNearlyCaughtUp(end: Position, reached: number): boolean {
  return positionNumber(end) - reached <= NEARLY_CAUGHT_UP[getLogUnit(end.engine)];
}

function compareLsn(a: Lsn, b: Lsn): Coverage {
  const difference = parseLsn(a) - parseLsn(b);
  if (difference === 0n) return "equal";
  return difference > 0n ? "covers" : "behind";
}

/**
 * Two histories agree if they left every shared timeline at the same position and, when both are on the same timeline,
 * got there through the same timelines. An empty history on a later timeline means that the history is not known yet.
 */
function historiesAgree(a: Position, b: Position): boolean {
  const known = a.history.length > 0 && b.history.length > 0;
  if (known && a.timeline === b.timeline && a.history.length !== b.history.length) return false;
  return !haveForked(a, b);
}

/** Whether two logs left the same timeline at different positions. Everything after that point then differs. */
export function haveForked(a: Position, b: Position): boolean {
  return a.history.some((end) => {
    const other = b.history.find((candidate) => candidate.timeline === end.timeline);
    return (
      other !== undefined &&
      parseLsn(other.endLsn) !== parseLsn(end.endLsn) &&
      !isTimelineEndImprecise(a, b, end.timeline)
    );
  });
}

/**
 * Whether the recorded end of this timeline may differ between two logs that really agree. That happens only for
 * timeline 1 on MariaDB. MariaDB knows only the last transaction of each server id, and all ids that belong to no reign
 * count as timeline 1. So the end of that timeline moves when a later primary logs under such an id. If both logs went
 * from timeline 1 to the same next timeline, they did so at the same point.
 */
function isTimelineEndImprecise(a: Position, b: Position, timeline: number): boolean {
  const [nextOfA, nextOfB] = [listTimelineEnds(a)[1]?.timeline, listTimelineEnds(b)[1]?.timeline];
  return a.engine === "mariadb" && timeline === 1 && nextOfA !== undefined && nextOfA === nextOfB;
}
