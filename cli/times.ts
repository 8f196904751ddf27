/** Parses the points in time that operators type. A text that could mean two instants, or none, is rejected. */
import { parseDuration } from "#shared/domain/values.ts";

/** A time of day this far in the future still counts as today's, because the clock that it was read from may be fast. */
const CLOCK_SKEW_MS = 300_000;
const FORMS = "give an age such as 15min, or a time such as 03:00 or '2026-12-27 03:00 Europe/Berlin'";
const CALENDAR_TIME =
  /^(\d{4}-\d\d-\d\d|today|yesterday)?[ t]?(\d\d?:\d\d(?::\d\d(?:[.,]\d{1,9})?)?)? ?([a-z]{1,4}|[a-z]+\/[\w/+-]+|(?:gmt|utc)?[+-]\d\d?(?::?\d\d)?)?$/;

/** A region, and its abbreviations in servers' logs. By `CET` in July some mean +01:00 and others +02:00, so the region must agree. */
const REGIONS = [
  "Europe/Lisbon wet+00 west+01",
  "Europe/Berlin cet+01 cest+02",
  "Europe/Athens eet+02 eest+03",
  "Europe/Moscow msk+03",
  "Asia/Tokyo jst+09 kst+09",
  "Australia/Sydney aest+10 aedt+11",
  "America/New_York est-05 edt-04",
  "America/Denver mst-07 mdt-06",
  "America/Los_Angeles pst-08 pdt-07",
];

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
  const [, day, clock, name = "utc"] = CALENDAR_TIME.exec(fromStatusTime(text)) ?? [];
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

/** Rewrites what `ls` prints, `[2026/03/14 01:26:00 pm utc]`, with dashes and 24 hours. */
function fromStatusTime(text: string): string {
  return text
    .replaceAll(/^\[|\]$/g, "")
    .replace(/^(\d{4})\/(\d\d)\//, "$1-$2-")
    .replace(
      /\b(0?[1-9]|1[0-2])(:[\d:]+) ?([ap])m\b/,
      (_, hour: string, rest: string, half: string) => `${(Number(hour) % 12) + (half === "p" ? 12 : 0)}${rest}`,
    );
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
  for (const [region = "", ...known] of REGIONS.map((line) => line.split(" "))) {
    const found = known.find((each) => each.slice(0, -3) === name);
    if (found) return [`${found.slice(-3)}:00`, region];
  }
  const offset = name
    .replace(/^(?:gmt|utc|z)(?=$|[+-])/, "")
    .replace(/^([+-])(?=\d(?::?\d\d)?$)/, (sign) => `${sign}0`);
  const id = offset === "" ? "UTC" : /\/|^[+-](?:0|1[0-4])/.test(offset) ? offset : "";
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
  const time = (clock ?? "00:00").replace(/^\d:/, "0$&");
  const today = Temporal.Instant.fromEpochMilliseconds(Math.floor(nowMs))
    .toZonedDateTimeISO(zone)
    .toPlainDate()
    .toPlainDateTime(time);
  const yesterday = today.subtract({ days: 1 });
  if (day === "today" || day === "yesterday") return day === "today" ? today : yesterday;
  if (day !== undefined) return Temporal.PlainDateTime.from(`${day}T${time}`);
  const firstMs = (local: Temporal.PlainDateTime): number =>
    local.toZonedDateTime(zone, { disambiguation: "earlier" }).epochMilliseconds;
  return firstMs(today) > nowMs + CLOCK_SKEW_MS && firstMs(yesterday) >= notBeforeMs ? yesterday : today;
}

function orThrow<T>(compute: () => T, message: string, remedy: string): T {
  try {
    return compute();
  } catch {
    throw new TimeError(message, remedy);
  }
}
