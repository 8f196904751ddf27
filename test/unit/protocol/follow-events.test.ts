/** Whatever happens to streams and pages, a follower gets each event once, in order. */
import { expect, it } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { followEvents, type EventLog } from "#shared/protocol/follow-events.ts";

const event = (id: number): EventLine => ({ id, wallMs: id, kind: "policy-changed", data: { from: "a: b\nc" } });

class Broken extends Error {}

/** A log that grows by one event with each pause. */
class GrowingLog implements EventLog {
  events: EventLine[] = [event(1), event(2), event(3)];
  asked: string[] = [];
  /** What becomes of each stream in turn; later ones send all there is and end. */
  streams: ("refused" | "cut" | "ended")[] = [];

  page = async (after: number) => {
    this.asked.push(`page ${after}`);
    return { events: this.events.filter(({ id }) => id > after), last: this.events.at(-1)?.id ?? 0 };
  };

  async *stream(after: number): AsyncGenerator<string> {
    this.asked.push(`stream ${after}`);
    const fate = this.streams.shift() ?? "ended";
    if (fate === "refused") throw new Broken("there are no streams");
    yield "retry: 1000\n\n:\n\n";
    const text = this.events
      .filter(({ id }) => id > after)
      .map((each) => `id: ${each.id}\ndata: ${JSON.stringify(each)}\n\n`);
    if (fate === "ended") return yield text.join("");
    // In two pieces, the second one cut off in the middle of an event.
    yield `${text[0] ?? ""}${text[1]?.slice(0, 20) ?? ""}`;
    throw new Broken("the connection is gone");
  }

  pause = async () => {
    this.events.push(event((this.events.at(-1)?.id ?? 0) + 1));
  };

  nowMs = () => 0;

  isTransient = (error: unknown) => error instanceof Broken;
}

async function follow(log: EventLog, after: number, count: number): Promise<number[]> {
  const ids: number[] = [];
  for await (const events of followEvents(log, after)) {
    ids.push(...events.map(({ id }) => id));
    if (ids.length >= count) break;
  }
  return ids.slice(0, count);
}

it("a client that follows events loses and repeats none when streams are cut, end or are refused", async () => {
  const log = new GrowingLog();
  log.streams = ["cut", "ended", "refused", "cut"];
  expect(await follow(log, 0, 9)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9]);
});

const DAY_MS = 86_400_000;

/** Follows a log in which nothing happens for a day, and returns the requests. Each stream lasts for `streamMs`. */
async function listRequestsOfDay(streamMs: number, isUp = true): Promise<string[]> {
  let nowMs = 0;
  const asked: string[] = [];
  const ask = (what: string): void => {
    if (nowMs >= DAY_MS) throw new Error("the day is over");
    asked.push(what);
  };
  const log: EventLog = {
    page: async () => {
      ask("page");
      if (!isUp) throw new Broken();
      return { events: [], last: 3 };
    },
    async *stream() {
      ask("stream");
      yield "retry: 1000\n\n";
      nowMs += streamMs;
    },
    pause: async (ms) => void (nowMs += ms),
    nowMs: () => nowMs,
    isTransient: (error) => error instanceof Broken,
  };
  await expect(follow(log, 3, 1)).rejects.toThrow("the day is over");
  return asked;
}

it("a client that follows events opens one stream a minute while nothing happens, and makes no other request", async () => {
  expect(await listRequestsOfDay(60_000)).toEqual(Array.from({ length: 1_440 }, () => "stream"));
});

it.each([
  ["streams end at once", true],
  ["the coordinator fails", false],
])("a client that follows events makes about one request a minute while %s", async (_, isUp) => {
  const { length } = await listRequestsOfDay(0, isUp);
  expect(length).toBeGreaterThan(1_440);
  expect(length).toBeLessThan(1_600);
});

it("a client whose event stream is refused fetches one page of events, and then streams again", async () => {
  const log = new GrowingLog();
  log.streams = ["refused"];
  expect(await follow(log, 3, 2)).toEqual([4, 5]);
  expect(log.asked.slice(0, 3)).toEqual(["stream 3", "page 3", "stream 4"]);
});

it("a client that follows events starts from the beginning when the event log has been reset", async () => {
  const log = new GrowingLog();
  expect(await follow(log, 500, 3)).toEqual([1, 2, 3]);
});

it("a client that follows events stops at an error that is not retryable", async () => {
  const log = new GrowingLog();
  log.page = () => Promise.reject(new Error("the token was revoked"));
  await expect(follow(log, 3, 1)).rejects.toThrow("the token was revoked");
});
