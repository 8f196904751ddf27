/** Reads a time in a setting as the server does, where it is written in the ISO style. */

const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?(?: +([a-z][\w/+-]*))?$/i;

/** Milliseconds since 1970; NaN if it cannot be read. A time without a zone is one in `timezone`, not in the agent's. */
export function instantOf(text: string, timezone: string): number {
  const [, date, time = "00:00", zone = timezone] = LOCAL_TIME.exec(text.trim()) ?? [];
  if (date === undefined) return Date.parse(text);
  const asUtc = Date.parse(`${date}T${time}Z`);
  try {
    // Twice, because the offset may change between the two instants.
    return asUtc - offsetMs(zone, asUtc - offsetMs(zone, asUtc));
  } catch {
    // An abbreviation, or a zone in POSIX style.
    return Date.parse(`${date} ${time} ${zone}`);
  }
}

function offsetMs(timeZone: string, atMs: number): number {
  const text = new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" }).format(atMs);
  const [, sign = "+", hours = "0", minutes = "0"] = /GMT([+-])(\d\d):(\d\d)/.exec(text) ?? [];
  return Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000;
}
