/** Renders an event as one line. */
import type { EventLine } from "#shared/protocol/api.ts";
import { sanitize, formatLogTime } from "./text.ts";

/** `12 2025-01-27 13:51:23.042 UTC failover-started cause=server-died deposed=db1`, with sorted keys. */
export function renderEvent(event: EventLine): string {
  return [String(event.id), formatLogTime(event.wallMs), sanitize(event.kind), ...formatEventData(event)].join(" ");
}

/**
 * Renders an event as a sentence: `2025-01-27 13:51:23.042 UTC db1 is FAILED: its server has stopped.` Falls back to
 * `key=value` for an older coordinator, which sends no sentence.
 */
export function renderSentence(event: EventLine): string {
  return event.text === undefined ? renderEvent(event) : `${formatLogTime(event.wallMs)}  ${sanitize(event.text)}`;
}

/** Formats the event's data as `key=value` pairs. */
export function formatEventData({ data }: EventLine): string[] {
  return sortedEntries(data).map(([key, value]) => `${sanitize(key)}=${renderValue(value)}`);
}

/**
 * An object with a `kind` is written like a call: `failed-over-to(to=db3)`. Other objects are written in braces, and
 * simple strings without quotes.
 */
function renderValue(value: unknown): string {
  if (typeof value === "string") return renderText(value);
  if (Array.isArray(value)) return `[${value.map(renderValue).join(",")}]`;
  if (typeof value !== "object" || value === null) return String(value);
  const { kind, ...rest } = value as Record<string, unknown>;
  const isTyped = typeof kind === "string";
  const parts = sortedEntries(isTyped ? rest : (value as Record<string, unknown>)).map(
    ([key, each]) => `${sanitize(key)}=${renderValue(each)}`,
  );
  if (!isTyped) return `{${parts.join(",")}}`;
  return parts.length === 0 ? renderText(kind) : `${renderText(kind)}(${parts.join(",")})`;
}

function renderText(text: string): string {
  return /^[\w.:/@+-]+$/.test(text) ? text : sanitize(JSON.stringify(text));
}

function sortedEntries(data: Record<string, unknown>): [string, unknown][] {
  return Object.entries(data).toSorted(([a], [b]) => (a < b ? -1 : 1));
}
