/** Parses the points in time that operators type. A text that could mean two instants, or none, is rejected. */
import { parseDuration } from "#shared/domain/values.ts";

/** A time of day this far in the future still counts as today's, because the clock that it was read from may be fast. */
const CLOCK_SKEW_MS = 300_000;
const FORMS = "give an age such as 15min, or a time such as 03:00 or '2026-12-27 03:00 Europe/Berlin'";
const CALENDAR_TIME =
  /^(\d{4}-\d\d-\d\d|today|yesterday)?[ t]?(\d\d?:\d\d(?::\d\d(?:[.,]\d{1,9})?)?)? ?([a-z]+(?:\/[\w/+-]+)?|[+-]\d\d(?::?\d\d)?)?$/;

/** The abbreviations that servers' logs print most. By `CET` in July some mean +01:00 and others +02:00, so the region must agree. */
const ABBREVIATIONS = new Map<string, [offset: string, region: string]>([
  ["cet", ["+01:00", "Europe/Berlin"]],
  ["cest", ["+02:00", "Europe/Berlin"]],
  ["eet", ["+02:00", "Europe/Athens"]],
  ["eest", ["+03:00", "Europe/Athens"]],
  ["est", ["-05:00", "America/New_York"]],
  ["edt", ["-04:00", "America/New_York"]],
  ["pst", ["-08:00", "America/Los_Angeles"]],
  ["pdt", ["-07:00", "America/Los_Angeles"]],
]);

export class TimeError extends Error {
  readonly remedy: string;
  constructor(message: string, remedy: string) {
    super(message);
    this.remedy = remedy;
  }
}

export interface TimeContext {
  nowMs: number;
  /** The start of the period, when parsing its end. A time of day is not taken as yesterday's if that is earlier. */
  notBeforeMs?: number;
}

/** Returns milliseconds since 1970, or throws a TimeError. A time without a zone is in UTC. */
export function parseTime(typed: string, context: TimeContext): number {
  const text = typed.trim().toLowerCase().replaceAll(/\s+/g, " ");
  const ageMs = parseAge(text);
  if (ageMs !== null) return context.nowMs - ageMs;
  // Unix time, in seconds or in milliseconds as JSON output has it.
  const [, seconds, millis = 0] = /^@?(\d{10})(\d{3})?$/.exec(text) ?? [];
  if (seconds !== undefined) return Number(seconds) * 1_000 + Number(millis);
  const [, day, clock, name = "utc"] = CALENDAR_TIME.exec(text) ?? [];
  if ((day ?? clock) === undefined) throw new TimeError("that cannot be read as a time", FORMS);
  const [zone, region] = findZone(name);
  const local = orThrow(() => findLocalTime(day, clock, zone, context), "there is no such date or time of day", FORMS);
  const instant = orThrow(
    () => local.toZonedDateTime(zone, { disambiguation: "reject" }),
    "clocks there skip that time, or show it twice, when daylight saving time begins or ends",
    "give an offset such as +01:00 in place of the zone",
  );
  if (instant.withTimeZone(region).offset === instant.offset) return instant.epochMilliseconds;
  throw new TimeError(`${region} is not on ${name.toUpperCase()} then`, `give ${region} or ${zone} in its place`);
}

/** `15min`, `-2h`, `1h30m`, `3 days ago`, `now`. */
function parseAge(text: string): number | null {
  if (text === "now") return 0;
  let totalMs = 0;
  for (const part of text.replaceAll(/^-| ago$/g, "").split(/(?<=[a-z]) ?(?=\d)/)) {
    const ms = /[a-z]$/.test(part) ? parseDuration(part) : null;
    if (ms === null) return null;
    totalMs += ms;
  }
  return totalMs;
}

/** Other abbreviations are refused, although the time zone database has some: `CST` and `IST` name several zones. */
function findZone(name: string): [zone: string, region: string] {
  const known = ABBREVIATIONS.get(name);
  if (known) return known;
  const id = /^(?:z|utc|gmt)$/.test(name) ? "UTC" : /\/|^[+-](?:0|1[0-4])/.test(name) ? name : "";
  const zone = orThrow(
    () => new Temporal.ZonedDateTime(0n, id).timeZoneId,
    `the time zone ${name.toUpperCase()} is unknown`,
    "give an offset such as +01:00, or a name such as Europe/Berlin",
  );
  return [zone, zone];
}

/** A time without a date means its latest occurrence. */
function findLocalTime(
  day: string | undefined,
  clock: string | undefined,
  zone: string,
  { nowMs, notBeforeMs = 0 }: TimeContext,
): Temporal.PlainDateTime {
  const localAt = (ms: number) =>
    Temporal.Instant.fromEpochMilliseconds(Math.floor(ms)).toZonedDateTimeISO(zone).toPlainDateTime();
  const time = (clock ?? "00:00").replace(/^\d:/, "0$&");
  const today = localAt(nowMs).withPlainTime(time);
  const yesterday = today.subtract({ days: 1 });
  if (day === "today" || day === "yesterday") return day === "today" ? today : yesterday;
  if (day !== undefined) return Temporal.PlainDateTime.from(`${day}T${time}`);
  const isAhead = Temporal.PlainDateTime.compare(today, localAt(nowMs + CLOCK_SKEW_MS)) > 0;
  return isAhead && Temporal.PlainDateTime.compare(yesterday, localAt(notBeforeMs)) >= 0 ? yesterday : today;
}

function orThrow<T>(compute: () => T, message: string, remedy: string): T {
  try {
    return compute();
  } catch {
    throw new TimeError(message, remedy);
  }
}
