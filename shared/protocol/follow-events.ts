/**
 * Follows a dataservice's event log, and yields each event once and in order, even if the connection breaks.
 *
 * Events normally arrive on the live stream. The coordinator closes an idle stream so that it can hibernate. The log is
 * then polled page by page until it has a new event, which also works with a coordinator that has no streams.
 */
import { createParser } from "eventsource-parser";
import type { EventLine, Events } from "./api.ts";

export interface EventLog {
  /** The next events after `after`. */
  page: (after: number) => Promise<Events>;
  /** The text of the live stream of events after `after`, in chunks. */
  stream: (after: number) => AsyncIterable<string>;
  /** Waits until the next page may be requested. */
  pause: () => Promise<void>;
  /** Whether the error is transient, so that a retry may succeed. */
  isTransient: (error: unknown) => boolean;
}

/** Yields the events after `after`, until the caller stops or a permanent error occurs. */
export async function* followEvents(log: EventLog, after: number): AsyncGenerator<EventLine[], never> {
  let lastId = after;
  for (;;) {
    try {
      for await (const events of parseStream(log.stream(lastId))) {
        lastId = events.at(-1)?.id ?? lastId;
        yield events;
      }
    } catch (error) {
      if (!log.isTransient(error)) throw error;
    }
    const events = await nextPage(log, lastId);
    lastId = events.at(-1)?.id ?? lastId;
    yield events;
  }
}

/** Polls until there are events after `after`. */
async function nextPage(log: EventLog, after: number): Promise<EventLine[]> {
  let from = after;
  for (;;) {
    try {
      const { events, last } = await log.page(from);
      if (events.length > 0) return events;
      // The log was deleted or restored from a backup meanwhile, so it is read from its start.
      if (last < from) from = 0;
      else await log.pause();
    } catch (error) {
      if (!log.isTransient(error)) throw error;
      await log.pause();
    }
  }
}

async function* parseStream(text: AsyncIterable<string>): AsyncGenerator<EventLine[]> {
  let events: EventLine[] = [];
  const parser = createParser({ onEvent: ({ data }) => events.push(JSON.parse(data) as EventLine) });
  for await (const chunk of text) {
    parser.feed(chunk);
    if (events.length === 0) continue;
    yield events;
    events = [];
  }
}
