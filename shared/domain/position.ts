/**
 * Positions: how far a server's log reaches.
 *
 * Positions form a partial order: each of two servers can hold something that the other lacks. No number and no
 * comparison of strings can express that, so every comparison in Interrex goes through `comparePositions`.
 *
 * PostgreSQL counts its log in bytes, MariaDB and MySQL in transactions. All give each reign's part of the log a number of
 * its own, the timeline, so one type and one order serve both.
 */

/** The database server that wrote a log. */
export type EngineName = "postgres" | "mariadb" | "mysql";

/**
 * A place in a log, as PostgreSQL prints it: two hexadecimal halves, `0/3000060`. For MariaDB the sequence number of a
 * transaction, and for MySQL how many there are, in the same form.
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
  /** Servers that differ in it share no history at all. For PostgreSQL it is the identifier that initdb chose. */
  systemId: string;
  timeline: number;
  /** The end of the log: flushed, and for a replica the greater of received and applied. */
  lsn: Lsn;
  /** The timelines before `timeline`, oldest first. */
  history: TimelineEnd[];
  /**
   * The newest transaction that somebody wrote on a replica, beside what it receives. MariaDB and MySQL allow that. No
   * other server has it, and neither `lsn` nor `history` counts it. Missing where there is none.
   */
  own?: string | undefined;
}

/**
 * How the first position compares with the second. `covers`: it holds everything that the other holds, and more.
 * `behind`: the reverse. `diverged`: each holds, or may hold, something that the other lacks.
 */
export type Coverage = "equal" | "covers" | "behind" | "diverged";

/** The byte number of an LSN. Throws on any other text, which only a broken engine can produce. */
export function lsnBytes(lsn: Lsn): bigint {
  const match = /^([0-9A-Fa-f]{1,8})\/([0-9A-Fa-f]{1,8})$/.exec(lsn);
  if (!match) throw new Error(`not an LSN: ${lsn}`);
  return (BigInt(`0x${match[1]}`) << 32n) | BigInt(`0x${match[2]}`);
}

/** Without the zeros that PostgreSQL prints from 19 on, `0/03000060`: equal places must have equal texts. Throws as `lsnBytes` does. */
export function plainLsn(printed: string): Lsn {
  return lsnOf(lsnBytes(printed));
}

/** The LSN of a byte number. */
export function lsnOf(bytes: bigint): Lsn {
  const hex = (half: bigint) => half.toString(16).toUpperCase();
  return `${hex(bytes >> 32n)}/${hex(bytes & 0xffff_ffffn)}`;
}

/** How many bytes of log `behind` lacks compared with `ahead`; negative if `behind` is longer. */
export function lsnDistance(ahead: Lsn, behind: Lsn): bigint {
  return lsnBytes(ahead) - lsnBytes(behind);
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
  if (forkOfB) return lsnBytes(b.lsn) <= lsnBytes(forkOfB.endLsn) ? "covers" : "diverged";
  const forkOfA = b.history.find((end) => end.timeline === a.timeline);
  if (forkOfA) return lsnBytes(a.lsn) <= lsnBytes(forkOfA.endLsn) ? "behind" : "diverged";
  return "diverged";
}

/** Whether `a` holds everything that `b` holds. Spec: CHOOSE-4 */
export function coversPosition(a: Position, b: Position): boolean {
  const coverage = comparePositions(a, b);
  return coverage === "equal" || coverage === "covers";
}

/**
 * Whether a log that ends at `position` still holds what it held when it ended at `mark`. A log on a later timeline
 * always passes: the table of reigns, not the mark, says whether that line lacks anything. What was written on a
 * replica beside its log takes nothing away from that.
 */
export function hasReached(position: Position, mark: Position): boolean {
  return position.timeline > mark.timeline || coversPosition(withoutOwn(position), withoutOwn(mark));
}

/** The same log without what somebody wrote on the replica. */
export function withoutOwn(position: Position): Position {
  const { own: _, ...rest } = position;
  return rest;
}

/**
 * The furthest position that a log is known to have reached, `position` included. An end at a page boundary is not
 * remembered: it may be inside a record, and a server forgets an incomplete record at its next start.
 */
export function furtherPosition(mark: Position | null, position: Position): Position | null {
  if (position.engine === "postgres" && lsnBytes(position.lsn) % SMALLEST_PAGE === 0n) return mark;
  if (mark === null) return position;
  const isFurther = hasReached(position, mark) && comparePositions(position, mark) !== "equal";
  return isFurther ? position : mark;
}

/**
 * PostgreSQL is built with log pages of 1 to 64 kB, usually 8. All page boundaries are multiples of the smallest.
 * MariaDB's log has no pages.
 */
const SMALLEST_PAGE = 1_024n;

/** How much log `a` holds beyond `point`, on the timeline of `point`, in the engine's unit; 0 if it ends before. */
export function logBeyond(a: Position, point: { timeline: number; lsn: Lsn }): number {
  return a.timeline < point.timeline ? 0 : Math.max(0, Number(lsnDistance(a.lsn, point.lsn)));
}

/**
 * The part of a position that a crash of the host cannot take back; null if unknown. PostgreSQL syncs what it receives.
 * MariaDB syncs only what it has applied.
 */
export function syncedPosition(position: Position, applied: number | null): Position | null {
  if (position.engine === "postgres") return position;
  if (applied === null || applied >= positionNumber(position)) return applied === null ? null : position;
  const began = lsnBytes(position.history.at(-1)?.endLsn ?? "0/0");
  return BigInt(applied) > began ? { ...position, lsn: lsnOf(BigInt(applied)) } : null;
}

/** The last point that two logs have in common; null if they share none. Spec: RECOVER-1 */
export function commonPoint(a: Position, b: Position): { timeline: number; lsn: Lsn } | null {
  if (a.systemId !== b.systemId) return null;
  const [pathOfA, pathOfB] = [pathOf(a), pathOf(b)];
  let common: { timeline: number; lsn: Lsn } | null = null;
  for (const [index, leg] of pathOfA.entries()) {
    const other = pathOfB[index];
    if (other?.timeline !== leg.timeline) return common;
    const isShorter = lsnBytes(leg.endLsn) <= lsnBytes(other.endLsn);
    common = { timeline: leg.timeline, lsn: isShorter ? leg.endLsn : other.endLsn };
    if (leg.endLsn !== other.endLsn && !isEndBlurred(a, b, leg.timeline)) return common;
  }
  return common;
}

/**
 * The same log without final timelines on which it holds no records. A promotion that failed before it wrote anything
 * can leave one.
 */
export function withoutEmptyEnd(position: Position): Position {
  const last = position.history.at(-1);
  if (!last || lsnBytes(position.lsn) > lsnBytes(last.endLsn)) return position;
  return withoutEmptyEnd({ ...position, timeline: last.timeline, history: position.history.slice(0, -1) });
}

/** Whether a log is on this timeline, or has passed through it. */
export function wentThrough({ timeline, history }: Position, sought: number): boolean {
  return timeline === sought || history.some((end) => end.timeline === sought);
}

/** Every timeline of a log with the position at which the log left it; the current one comes last. */
function pathOf({ history, timeline, lsn }: Position): TimelineEnd[] {
  return [...history, { timeline, endLsn: lsn }];
}

/** The display number of a position: the LSN as one number, of bytes or of transactions. */
export function positionNumber(position: Position): number {
  return Number(lsnBytes(position.lsn));
}

/**
 * Where the records of a log end, as a byte number. A server that has filled a page may include the header of the next
 * one in its position; its replicas do not.
 */
export function recordsEnd(position: Position): number {
  const end = positionNumber(position);
  if (position.engine !== "postgres") return end;
  const intoPage = end % Number(SMALLEST_PAGE);
  return intoPage <= LONGEST_PAGE_HEAD ? end - intoPage : end;
}

const LONGEST_PAGE_HEAD = 40;

/** Whether a log ends, by `recordsEnd`, at a page boundary. That may be inside a record. */
export function isPageBorder(position: Position): boolean {
  return position.engine === "postgres" && recordsEnd(position) % Number(SMALLEST_PAGE) === 0;
}

/** What the numbers of an engine's log count. */
export const LOG_UNITS = ["bytes", "transactions"] as const;
export type LogUnit = (typeof LOG_UNITS)[number];

export function unitOf(engine: EngineName): LogUnit {
  return engine === "postgres" ? "bytes" : "transactions";
}

/** An amount of log, in bytes unless `unit` says otherwise. */
export interface LogAmount {
  bytes: number;
  unit?: "transactions" | undefined;
}

export function amountOf({ engine }: Pick<Position, "engine">, amount: number): LogAmount {
  const unit = unitOf(engine);
  return unit === "bytes" ? { bytes: amount } : { bytes: amount, unit };
}

/** A replica that lacks no more than this has it in a moment. */
const NEAR: Record<LogUnit, number> = { bytes: 1_048_576, transactions: 1_000 };

/** Whether a log whose display number is `reached` has nearly everything up to `end`. */
export function isNear(end: Position, reached: number): boolean {
  return positionNumber(end) - reached <= NEAR[unitOf(end.engine)];
}

function compareLsn(a: Lsn, b: Lsn): Coverage {
  const difference = lsnBytes(a) - lsnBytes(b);
  if (difference === 0n) return "equal";
  return difference > 0n ? "covers" : "behind";
}

/**
 * Two histories agree if they left every shared timeline at the same position and, on the same timeline, arrived the same
 * way. An empty history on a later timeline is one that is not known yet.
 */
function historiesAgree(a: Position, b: Position): boolean {
  const known = a.history.length > 0 && b.history.length > 0;
  if (known && a.timeline === b.timeline && a.history.length !== b.history.length) return false;
  return !haveParted(a, b);
}

/** Whether two logs left the same timeline at different positions. What follows then differs. */
export function haveParted(a: Position, b: Position): boolean {
  return a.history.some((end) => {
    const other = b.history.find((candidate) => candidate.timeline === end.timeline);
    return other !== undefined && lsnBytes(other.endLsn) !== lsnBytes(end.endLsn) && !isEndBlurred(a, b, end.timeline);
  });
}

/**
 * MariaDB knows only the last transaction of each server id, and all ids but those of reigns count as timeline 1. So the end of
 * that timeline moves when a later primary logs under such an id. Logs that left it for the same timeline left it together.
 */
function isEndBlurred(a: Position, b: Position, timeline: number): boolean {
  const [nextOfA, nextOfB] = [pathOf(a)[1]?.timeline, pathOf(b)[1]?.timeline];
  return a.engine === "mariadb" && timeline === 1 && nextOfA !== undefined && nextOfA === nextOfB;
}
