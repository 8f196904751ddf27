/** Formats an event's data, for the console and the status page. */
import { sanitize } from "../domain/sanitize.ts";
import type { EventLine } from "./api.ts";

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
