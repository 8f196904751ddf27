/** Time zones as people type them: an offset, an abbreviation, or a name of the IANA database. */

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
const MAX_OFFSET_MINUTES = 14 * 60;

/** Thrown when a text is not a valid time, or is ambiguous. */
export class TimeError extends Error {
  readonly remedy: string;
  constructor(message: string, remedy: string) {
    super(message);
    this.remedy = remedy;
  }
}

/**
 * Converts between instants and local times. A local time is what a clock in the zone shows, in milliseconds as if it
 * were UTC.
 */
export interface TimeZone {
  toLocalTime: (wallMs: number) => number;
  /** Throws a TimeError if that local time is skipped or occurs twice in the zone. */
  toInstant: (localMs: number) => number;
}

/**
 * Each abbreviation has its offset in hours. It also names a region if people use it for that region's summer time too.
 */
const ABBREVIATIONS: Record<string, [hours: number, region?: string]> = {
  wet: [0, "Europe/Lisbon"],
  west: [1],
  cet: [1, "Europe/Berlin"],
  cest: [2],
  mez: [1, "Europe/Berlin"],
  mesz: [2],
  eet: [2, "Europe/Athens"],
  eest: [3],
  msk: [3],
  wat: [1],
  sast: [2],
  eat: [3],
  hkt: [8],
  sgt: [8],
  jst: [9],
  kst: [9],
  awst: [8],
  acst: [9.5, "Australia/Adelaide"],
  acdt: [10.5],
  aest: [10, "Australia/Sydney"],
  aedt: [11],
  nzst: [12, "Pacific/Auckland"],
  nzdt: [13],
  brt: [-3],
  est: [-5, "America/New_York"],
  edt: [-4],
  cdt: [-5],
  mst: [-7, "America/Denver"],
  mdt: [-6],
  pst: [-8, "America/Los_Angeles"],
  pdt: [-7],
  akst: [-9, "America/Anchorage"],
  akdt: [-8],
  hst: [-10],
};

const AMBIGUOUS: Record<string, string> = {
  ast: "America/Halifax or Asia/Riyadh",
  bst: "Europe/London or Asia/Dhaka",
  cst: "America/Chicago or Asia/Shanghai",
  gst: "Asia/Dubai or Atlantic/South_Georgia",
  ist: "Asia/Kolkata, Europe/Dublin or Asia/Jerusalem",
};

/**
 * Parses a zone in lower case; an empty string means UTC. Returns null if the text does not look like a zone, and
 * throws a TimeError if the zone is unknown or ambiguous.
 */
export function parseZone(text: string): TimeZone | null {
  const offset = /^(?:utc?|gmt|z)? ?(?:([+-])(\d\d?):?([0-5]\d)?)?$/.exec(text);
  if (offset) {
    const [, sign, hours = 0, minutes = 0] = offset;
    const size = Number(hours) * 60 + Number(minutes);
    if (size > MAX_OFFSET_MINUTES)
      throw new TimeError("no time zone has that offset", "give one from -12:00 to +14:00");
    return fixedOffsetZone((sign === "-" ? -size : size) * MINUTE_MS);
  }
  if (/^[a-z]+\/[\w/+-]+$/.test(text)) return ianaZone(text);
  if (!/^[a-z]{3,4}$/.test(text)) return null;
  const [name, known, choices] = [text.toUpperCase(), ABBREVIATIONS[text], AMBIGUOUS[text]];
  if (known) return abbreviatedZone(name, ...known);
  if (choices) throw new TimeError(`${name} names several time zones`, `give an offset, or a name such as ${choices}`);
  throw unknownZoneError(name);
}

function unknownZoneError(name: string): TimeError {
  return new TimeError(
    `the time zone ${name} is unknown`,
    "give an offset such as +01:00, or a name such as Europe/Berlin",
  );
}

function fixedOffsetZone(offsetMs: number): TimeZone {
  return { toLocalTime: (wallMs) => wallMs + offsetMs, toInstant: (localMs) => localMs - offsetMs };
}

/**
 * Rejects a standard-time abbreviation during summer time: by `09:00 CET` in July, some people mean +01:00 and others
 * the local time in Berlin.
 */
function abbreviatedZone(name: string, hours: number, region?: string): TimeZone {
  const zone = fixedOffsetZone(hours * 60 * MINUTE_MS);
  if (region === undefined) return zone;
  const toInstant = (localMs: number): number => {
    const wallMs = zone.toInstant(localMs);
    if (ianaZone(region).toLocalTime(wallMs) === localMs) return wallMs;
    throw new TimeError(
      `${name} is standard time, and ${region} has daylight saving time then`,
      `give ${region} or ${formatOffset(localMs - wallMs)} in its place`,
    );
  };
  return { ...zone, toInstant };
}

function ianaZone(timeZone: string): TimeZone {
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  } catch {
    throw unknownZoneError(timeZone);
  }
  const offsetAt = (wallMs: number): number => {
    const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d\d):(\d\d)/.exec(format.format(wallMs)) ?? [];
    return (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * MINUTE_MS;
  };
  const toInstant = (localMs: number): number => {
    const around = [...new Set([offsetAt(localMs - DAY_MS), offsetAt(localMs + DAY_MS)])];
    const [offset, second] = around.filter((each) => offsetAt(localMs - each) === each);
    if (offset !== undefined && second === undefined) return localMs - offset;
    throw new TimeError(
      offset === undefined
        ? "clocks there skip that time when daylight saving time begins"
        : "clocks there show that time twice when daylight saving time ends",
      `give an offset in place of the zone: ${around.map(formatOffset).join(" before the change, ")} after it`,
    );
  };
  return { toLocalTime: (wallMs) => wallMs + offsetAt(wallMs), toInstant };
}

/** `+05:30` */
function formatOffset(offsetMs: number): string {
  return `${offsetMs < 0 ? "-" : "+"}${new Date(Math.abs(offsetMs)).toISOString().slice(11, 16)}`;
}
