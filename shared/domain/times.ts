/**
 * Parses points in time. It accepts ages, and the formats that Interrex, `date`, the journal and the servers' logs
 * print. A time without a zone is in UTC. A text that could mean two instants, or none, is rejected.
 */
import { parseZone, TimeError, type TimeZone } from "./time-zones.ts";
import { parseDuration } from "./values.ts";

const DAY_MS = 86_400_000;
/**
 * A time of day up to this far in the future still counts as today's, because the clock that it was read from may be
 * fast.
 */
const CLOCK_SKEW_MS = 300_000;
const FORMS = "give an age such as 15min, or a time such as 03:00 or '2026-12-27 03:00 CET'";
const ISO_DATE = "give the date as YYYY-MM-DD";

const MONTHS = "january february march april may june july august september october november december".split(" ");
const WEEKDAYS = "sunday monday tuesday wednesday thursday friday saturday".split(" ");
const MONTH = `(?<month>${MONTHS.join("|")}|sept|${MONTHS.map((name) => name.slice(0, 3)).join("|")})\\.?`;
const WEEKDAY = new RegExp(`^(${WEEKDAYS.flatMap((name) => [name, name.slice(0, 3)]).join("|")})\\.? `);
const DAY = String.raw`(?<day>\d\d?)(?:st|nd|rd|th|\.)?`;

const DATES = [
  /^(?<year>\d{4})[-/.](?<month>\d\d?)[-/.](?<day>\d\d?)(?:t|(?=\d\d:)|(?!\d))/,
  /^(?<day>\d\d?)\.(?<month>\d\d?)\.(?<year>\d{4})\b/,
  /^(?<first>\d\d?)[-/](?<second>\d\d?)[-/](?<year>\d{4})\b/,
  new RegExp(String.raw`^${DAY}[ -]${MONTH}(?:[ -](?<year>\d{4}))?(?= |$)`),
  new RegExp(String.raw`^${MONTH} ${DAY}(?: (?<year>\d{4}))?(?= |$)`),
  /^(?<word>today|yesterday)\b/,
];
const CLOCK = /^(\d\d?)(?::(\d\d)(?::(\d\d)(?:\.(\d+))?)?|(?= ?[ap]\.?m))(?: ?([ap])\.?m\b\.?)?/;
/** ISO 8601's basic format. Backup directories are named this way, followed by milliseconds and the member's name. */
const COMPACT = /^(\d{4})(\d\d)(\d\d)(?:[t-](\d\d)(\d\d)(\d\d)?\.?(\d{3})?(?:z-[a-z].*)?|$)/;

type DateParts = Partial<Record<"year" | "month" | "day" | "first" | "second" | "word", string>>;

export interface TimeContext {
  nowMs: number;
  /**
   * The start of the period, when parsing its end. A time of day is not taken as yesterday's if that would be before
   * the start.
   */
  notBeforeMs?: number;
}

/**
 * Returns milliseconds since 1970, or throws a TimeError. A time without a date means its most recent occurrence, and
 * so does a date without a year.
 */
export function parseTime(typed: string, context: TimeContext): number {
  const text = normalizeTimeText(typed);
  const ageMs = parseAge(text);
  if (ageMs !== null) return context.nowMs - ageMs;
  // Unix time, in seconds or in milliseconds as JSON output has it.
  if (/^@?\d{10}(?:\.\d+)?$/.test(text)) return Math.round(Number(text.replace("@", "")) * 1_000);
  if (/^@?\d{13}$/.test(text)) return Number(text.replace("@", ""));
  if (/^\d{8}-\d{6}f/.test(text))
    throw new TimeError("pgBackRest's label does not say its time zone", "give the time that `backups` shows");
  return parseCalendarTime(text.replace(COMPACT, expandCompactTime), context);
}

/**
 * Converts to lower case, and removes the brackets that `ls` prints and the characters that browsers and word
 * processors insert.
 */
function normalizeTimeText(typed: string): string {
  return typed
    .normalize("NFKC")
    .toLowerCase()
    .replaceAll(/[\u2010-\u2013\u2212]/g, "-")
    .replace(/(:\d\d:\d\d),(?=\d)/, "$1.")
    .replaceAll(/[\p{Cf}[\]"'‘’“”]/gu, "")
    .replaceAll(/(?:[\s,]|\bat\b)+/g, (gap, at: number, all: string) =>
      gap === "," && isInNumber(all, at) ? gap : " ",
    )
    .trim();
}

/** `1,5h` must not become `1 5h`. */
function isInNumber(text: string, at: number): boolean {
  return /^\d,\d+ ?[a-z]/.test(text.slice(at - 1));
}

function expandCompactTime(
  ...[, year, month, day, hours = "00", minutes = "00", seconds = "00", ms = "0"]: string[]
): string {
  return `${year}-${month}-${day} ${hours}:${minutes}:${seconds}.${ms}`;
}

/** `15min`, `-2h`, `1h30m`, `3 days ago`, `now`. */
function parseAge(text: string): number | null {
  if (text === "now") return 0;
  let totalMs = 0;
  for (const part of text.replaceAll(/^-| ago$/g, "").split(/(?<=[a-z]) ?(?=\d)/)) {
    const ms = /[a-z]$/.test(part) ? parseDuration(part.replace(/^an? /, "1")) : null;
    if (ms === null) return null;
    totalMs += ms;
  }
  return totalMs;
}

function parseCalendarTime(text: string, context: TimeContext): number {
  let rest = text;
  const take = (pattern: RegExp): RegExpExecArray | null => {
    const found = pattern.exec(rest);
    if (found) rest = rest.replace(pattern, "").trim();
    return found;
  };
  const takeDate = (): DateParts | undefined => {
    const pattern = DATES.find((each) => each.test(rest));
    return pattern && take(pattern)?.groups;
  };
  const weekday = take(WEEKDAY)?.[1];
  const leading = takeDate();
  const clock = take(CLOCK);
  const date = leading ?? takeDate();
  // `date` prints the year last.
  const year = date?.month !== undefined && date.year === undefined ? take(/(?:^| )(\d{4})$/)?.[1] : undefined;
  const zone = date || (clock && weekday === undefined) ? parseZone(rest) : null;
  if (zone === null) throw new TimeError("that cannot be read as a time", FORMS);
  const timeMs = clock ? parseTimeOfDay(clock) : 0;
  if (!date) return zone.toInstant(findLatestOccurrence(timeMs, zone, context));
  const dayMs = resolveDay({ ...date, ...(year !== undefined && { year }) }, zone.toLocalTime(context.nowMs));
  const actual = WEEKDAYS[new Date(dayMs).getUTCDay()] ?? "";
  if (!actual.startsWith(weekday ?? ""))
    throw new TimeError(`that date is a ${capitalize(actual)}`, "correct the date, or leave the weekday out");
  return zone.toInstant(dayMs + timeMs);
}

function parseTimeOfDay([, hourText, minutes = "0", seconds = "0", fraction = "", meridiem]: RegExpExecArray): number {
  const typedHour = Number(hourText);
  const hour = meridiem === undefined ? typedHour : (typedHour % 12) + (meridiem === "p" ? 12 : 0);
  const ms =
    ((hour * 60 + Number(minutes)) * 60 + Number(seconds)) * 1_000 + Number(fraction.padEnd(3, "0").slice(0, 3));
  const isHour = meridiem === undefined || (typedHour >= 1 && typedHour <= 12);
  if (isHour && Number(minutes) < 60 && Number(seconds) < 60 && ms <= DAY_MS) return ms;
  throw new TimeError("there is no such time of day", "give 00:00 to 24:00, or 1 to 12 with AM or PM");
}

function findLatestOccurrence(timeMs: number, zone: TimeZone, { nowMs, notBeforeMs = -Infinity }: TimeContext): number {
  const now = zone.toLocalTime(nowMs);
  const today = startOfDay(now) + timeMs;
  const isTooEarly = Number.isFinite(notBeforeMs) && today - DAY_MS < zone.toLocalTime(notBeforeMs);
  return today <= now + CLOCK_SKEW_MS || isTooEarly ? today : today - DAY_MS;
}

function startOfDay(localMs: number): number {
  return Math.floor(localMs / DAY_MS) * DAY_MS;
}

/** Returns the local time at the start of the given day. `now` is a local time too. */
function resolveDay(parts: DateParts, now: number): number {
  if (parts.word !== undefined) return startOfDay(now) - (parts.word === "yesterday" ? DAY_MS : 0);
  const [month, day] = parseMonthAndDay(parts);
  const thisYear = new Date(now).getUTCFullYear();
  const year = Number(parts.year ?? thisYear - Number(Date.UTC(thisYear, month - 1, day) > now + DAY_MS));
  const date = new Date(0);
  date.setUTCFullYear(year, month - 1, day);
  if (date.getUTCMonth() === month - 1 && date.getUTCDate() === day) return date.getTime();
  const name = MONTHS[month - 1];
  if (name === undefined) throw new TimeError(`there is no month ${month}`, ISO_DATE);
  const days = new Date(Date.UTC(year, month, 0)).getUTCDate();
  throw new TimeError(`${capitalize(name)} ${year} has ${days} days`, `give a day from 1 to ${days}`);
}

function parseMonthAndDay({ year, month = "", day, first, second }: DateParts): [month: number, day: number] {
  if (first === undefined || second === undefined) {
    const number = /^\d/.test(month) ? Number(month) : MONTHS.findIndex((name) => name.startsWith(month)) + 1;
    return [number, Number(day)];
  }
  const [a, b] = [Number(first), Number(second)];
  if (a > 12 || b > 12 || a === b) return [Math.min(a, b), Math.max(a, b)];
  const [x, y] = [first.padStart(2, "0"), second.padStart(2, "0")];
  throw new TimeError("either the day or the month may come first", `give ${year}-${x}-${y} or ${year}-${y}-${x}`);
}

function capitalize(word: string): string {
  return word.charAt(0).toUpperCase() + word.slice(1);
}
