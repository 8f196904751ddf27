/** Text helpers for the terminal: formatting times, wrapping lines and drawing boxes. */

/** `2025/01/27 01:51:23 PM UTC`: the time of a STATUS row in `timeZone` (an IANA name). */
export function formatStatusTime(wallMs: number, timeZone: string): string {
  const format = new Intl.DateTimeFormat("en-GB", {
    timeZone,
    timeZoneName: "short",
    hourCycle: "h12",
    year: "numeric",
    month: "2-digit",
    day: "2-digit",
    hour: "2-digit",
    minute: "2-digit",
    second: "2-digit",
  });
  const part = Object.fromEntries(format.formatToParts(wallMs).map(({ type, value }) => [type, value]));
  const date = `${part["year"]}/${part["month"]}/${part["day"]}`;
  const time = `${part["hour"]}:${part["minute"]}:${part["second"]} ${part["dayPeriod"]?.toUpperCase()}`;
  return `${date} ${time} ${part["timeZoneName"]}`;
}

/** `2025-01-27 13:51:23.042 UTC`: sorts as text, and keeps the milliseconds that a log needs. */
export function formatLogTime(wallMs: number): string {
  return `${new Date(wallMs).toISOString().replace("T", " ").replace("Z", "")} UTC`;
}

/** Breaks `text` at spaces into lines of at most `width`. A longer word is cut. Continuations are not indented. */
export function wrap(text: string, width: number): string[] {
  if (text.length <= width) return [text];
  const indent = text.length - text.trimStart().length;
  const space = text.lastIndexOf(" ", width);
  if (space <= indent) return [text.slice(0, width), ...wrap(text.slice(width), width)];
  return [text.slice(0, space), ...wrap(text.slice(space + 1), width)];
}

/** The horizontal line above, between and below the rows of a box. */
export function border(width: number): string {
  return `+${"-".repeat(width)}+`;
}

/** One row, wrapped and padded. */
export function row(text: string, width: number): string[] {
  return wrap(text, width).map((line) => `|${line.padEnd(width)}|`);
}

/** Draws groups of rows with a border around each. Adjacent groups share a border. */
export function box(groups: readonly (readonly string[])[], width: number): string[] {
  const line = border(width);
  return [line, ...groups.flatMap((rows) => [...rows.flatMap((text) => row(text, width)), line])];
}
