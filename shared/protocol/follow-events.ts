/**
 * Follows a dataservice's event log, and yields each event once and in order, even if the connection breaks.
 *
 * Events arrive on the live stream. The coordinator ends it after a quiet minute, and it is opened again at once, which
 * makes 1,440 requests a day. Polling would be as prompt only with 86,400, of the 100,000 that Cloudflare's free plan
 * allows. The price is that the Durable Object stays active: about 11,000 GB-s a day, of the plan's 13,000. But all
 * followers of a dataservice share that duration, and nothing else needs much of it, whereas the agents need the
 * requests. So follow one dataservice at a time.
 *
 * While no stream works, the log is polled page by page, less and less often.
 */
import { createParser } from "eventsource-parser";
import { computePauseMs } from "#shared/domain/pauses.ts";
import type { EventLine, Events } from "./api.ts";

/** A stream that was asked for the status sends it this often while there are no events. */
export const STREAMED_STATUS_EVERY_MS = 2_000;
/** A follower requests the status itself if the stream has not brought one for this long. */
export const STREAMED_STATUS_TIMEOUT_MS = 5_000;

/** A stream that ends sooner counts as failed, so that one which always ends at once is not opened in a tight loop. */
const MIN_STREAM_MS = 20_000;
const MIN_PAUSE_MS = 1_000;
const MAX_PAUSE_MS = 60_000;
/** The most pages that are read before a stream is tried again. */
const MAX_PAGES = 25;

export interface EventLog {
  /** The next events after `after`. */
  page: (after: number) => Promise<Events>;
  /** The text of the live stream of events after `after`, in chunks. */
  stream: (after: number) => AsyncIterable<string>;
  pause: (ms: number) => Promise<void>;
  /** A monotonic clock. */
  nowMs: () => number;
  /** Whether the error is transient, so that a retry may succeed. */
  isTransient: (error: unknown) => boolean;
  /** Receives each status that the stream brings between the events. */
  onStatus?: (status: unknown) => void;
}

/** Yields the events after `after`, until the caller stops or a permanent error occurs. */
export async function* followEvents(log: EventLog, after: number): AsyncGenerator<EventLine[], never> {
  let [lastId, failedStreams, quietSinceMs] = [after, 0, log.nowMs()];
  const rethrowPermanent = (error: unknown): null => {
    if (!log.isTransient(error)) throw error;
    return null;
  };
  for (;;) {
    const openedMs = log.nowMs();
    let hasResponded = false;
    try {
      for await (const events of parseStream(log, lastId)) {
        hasResponded = true;
        if (events.length === 0) continue;
        [lastId, quietSinceMs] = [events.at(-1)?.id ?? lastId, log.nowMs()];
        yield events;
      }
    } catch (error) {
      rethrowPermanent(error);
    }
    if (hasResponded && log.nowMs() - openedMs >= MIN_STREAM_MS) {
      [failedStreams, quietSinceMs] = [0, log.nowMs()];
      continue;
    }
    // After a restart of the coordinator, the first page that arrives leads back to the stream. If streams keep failing
    // although pages arrive, a proxy does not pass them, and they are tried rarely.
    failedStreams += 1;
    for (let pagesLeft = Math.min(failedStreams ** 2, MAX_PAGES); pagesLeft > 0;) {
      await log.pause(computePauseMs(log.nowMs() - quietSinceMs, MIN_PAUSE_MS, MAX_PAUSE_MS));
      const page = await log.page(lastId).catch(rethrowPermanent);
      if (page === null) continue;
      pagesLeft -= 1;
      // The log was deleted or restored from a backup meanwhile, so it is read from its start.
      if (page.last < lastId) lastId = 0;
      if (page.events.length === 0) continue;
      [lastId, quietSinceMs] = [page.events.at(-1)?.id ?? lastId, log.nowMs()];
      yield page.events;
    }
  }
}

/** Yields the events that each chunk of the stream completes, which may be none. */
async function* parseStream(log: EventLog, after: number): AsyncGenerator<EventLine[]> {
  const events: EventLine[] = [];
  const parser = createParser({
    onEvent: ({ event, data }) => {
      if (event === "status") log.onStatus?.(JSON.parse(data));
      else events.push(JSON.parse(data) as EventLine);
    },
  });
  for await (const chunk of log.stream(after)) {
    parser.feed(chunk);
    yield events.splice(0);
  }
}
