/** Renders an event as one line. */
import type { EventLine } from "#shared/protocol/api.ts";
import { formatLogTime } from "./text.ts";
import { formatEventData } from "#shared/protocol/event-data.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** `12 2025-01-27 13:51:23.042 UTC failover-started cause=server-died deposed=db1`, with sorted keys. */
export function renderEvent(event: EventLine): string {
  return [String(event.id), formatLogTime(event.wallMs), sanitize(event.kind), ...formatEventData(event)].join(" ");
}

/**
 * Renders an event as a sentence: `2025-01-27 13:51:23.042 UTC db1 is FAILED: its server has stopped.` Falls back to
 * `key=value` for a stored event of a kind that no longer exists.
 */
export function renderSentence(event: EventLine): string {
  return event.text === undefined ? renderEvent(event) : `${formatLogTime(event.wallMs)}  ${sanitize(event.text)}`;
}
