/** What an open page asks of the coordinator. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { createApi } from "../../../worker/web/api.ts";
import { EMPTY_SNAPSHOT, LiveDataservice, type Snapshot } from "../../../worker/web/live.ts";
import { RECOVERED } from "../cli/statuses.ts";

const event = (id: number): EventLine => ({ id, wallMs: id, kind: "policy-changed", data: {} });

/** A coordinator without a network: its streams end at once, unless `hasStreams` is set. */
let hasStreams = false;
let log: EventLine[] = [];
let asked: string[] = [];
let refusal: Response | null = null;
/** How much its clock is ahead of the page's. */
let aheadMs = 0;

const currentStatus = () => ({ ...RECOVERED, wallMs: Date.now() + aheadMs });

/** A quiet minute of the stream. */
function streamStatuses(): ReadableStream<Uint8Array> {
  let left = 30;
  return new ReadableStream({
    pull: async (controller) => {
      await new Promise((resolve) => setTimeout(resolve, 2_000));
      controller.enqueue(new TextEncoder().encode(`event: status\ndata: ${JSON.stringify(currentStatus())}\n\n`));
      if ((left -= 1) === 0) controller.close();
    },
  });
}

function answer(url: string): Response {
  asked.push(url);
  if (refusal) return refusal.clone();
  if (url.includes("/events/stream")) return new Response(hasStreams ? streamStatuses() : "retry: 1000\n\n");
  if (url.endsWith("/samples")) return Response.json({ samples: [] });
  if (!url.includes("/events")) return Response.json(currentStatus());
  const after = Number(new URL(url, "http://coordinator").searchParams.get("after"));
  return Response.json({ events: log.filter(({ id }) => id > after), last: log.at(-1)?.id ?? 0 });
}

beforeEach(() => {
  [log, asked, refusal, aheadMs, hasStreams] = [[event(1), event(2)], [], null, 0, false];
  vi.useFakeTimers();
  vi.stubGlobal("location", { pathname: "/" });
  vi.stubGlobal("fetch", async (url: string) => answer(url));
});

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

function open(): { live: LiveDataservice; shown: () => Snapshot; refused: string[] } {
  let picture = EMPTY_SNAPSHOT;
  const refused: string[] = [];
  const live = new LiveDataservice(
    { api: createApi("token"), service: "alpha" },
    { changed: (next) => (picture = next), refused: (reason) => refused.push(reason) },
  );
  live.start();
  return { live, shown: () => picture, refused };
}

it("the status page shows each event once, even if it is paused in between", async () => {
  const { live, shown } = open();
  await vi.advanceTimersByTimeAsync(3_000);
  expect(shown().events.map(({ id }) => id)).toEqual([1, 2]);
  live.stop();
  log.push(event(3));
  live.start();
  await vi.advanceTimersByTimeAsync(3_000);
  live.stop();
  expect(shown()).toMatchObject({ status: { dataservice: "alpha" }, errorText: null });
  expect(shown().events.map(({ id }) => id)).toEqual([1, 2, 3]);
});

it("the status page makes no requests while it is paused", async () => {
  const { live } = open();
  await vi.advanceTimersByTimeAsync(5_000);
  expect(asked.length).toBeGreaterThan(5);
  live.stop();
  await vi.advanceTimersByTimeAsync(2_000);
  const before = asked.length;
  await vi.advanceTimersByTimeAsync(60_000);
  expect(asked.length).toBe(before);
});

const HOUR_MS = 3_600_000;

function unavailable(): Response {
  return Response.json({ code: "coordinator-unavailable", detail: "try again", retryable: true }, { status: 503 });
}

async function countRequestsOfHour(): Promise<number> {
  const before = asked.length;
  await vi.advanceTimersByTimeAsync(HOUR_MS);
  return asked.length - before;
}

it("the status page makes one request a minute while nothing happens, and its status and charts stay current", async () => {
  hasStreams = true;
  const { shown } = open();
  await vi.advanceTimersByTimeAsync(10_000);
  expect(await countRequestsOfHour()).toBe(60);
  expect(shown()).toMatchObject({ errorText: null, isDelayed: false });
  expect(shown().receivedWallMs).toBeGreaterThanOrEqual(Date.now() - 2_000);
  expect(shown().samples.length).toBeGreaterThan(500);
});

it("the status page backs off while the coordinator fails, and is live again within a minute of its return", async () => {
  const { shown } = open();
  await vi.advanceTimersByTimeAsync(3_000);
  refusal = unavailable();
  expect(await countRequestsOfHour()).toBeLessThan(240);
  expect(await countRequestsOfHour()).toBe(120);
  [refusal, hasStreams] = [null, true];
  await vi.advanceTimersByTimeAsync(63_000);
  expect(shown()).toMatchObject({ errorText: null, isDelayed: false });
});

it("the status page reports delayed updates if streaming fails, and refreshes at once when the visitor acts", async () => {
  const { live, shown } = open();
  await countRequestsOfHour();
  expect(await countRequestsOfHour()).toBeLessThan(190);
  expect(shown()).toMatchObject({ errorText: null, isDelayed: true });
  live.refresh();
  await vi.advanceTimersByTimeAsync(0);
  expect(shown()).toMatchObject({ receivedWallMs: Date.now(), isDelayed: false });
});

it("the status page does not present an old status as current while a request hangs", async () => {
  const { live, shown } = open();
  await vi.advanceTimersByTimeAsync(3_000);
  live.stop();
  await vi.advanceTimersByTimeAsync(HOUR_MS);
  vi.stubGlobal("fetch", () => new Promise(() => {}));
  live.start();
  await vi.advanceTimersByTimeAsync(1_000);
  expect(shown().errorText).toBe("Waiting for the coordinator…");
});

it("the status page ignores responses that arrive after the visitor has left", async () => {
  const { live, shown } = open();
  live.stop();
  await vi.advanceTimersByTimeAsync(3_000);
  expect(asked).not.toEqual([]);
  expect(shown()).toBe(EMPTY_SNAPSHOT);
});

it("the status page keeps the last status while the coordinator is unavailable, and stops using a refused token", async () => {
  const { shown, refused } = open();
  await vi.advanceTimersByTimeAsync(3_000);
  refusal = unavailable();
  await vi.advanceTimersByTimeAsync(5_000);
  expect(shown()).toMatchObject({ status: { dataservice: "alpha" }, errorText: "try again" });
  expect(refused).toEqual([]);
  refusal = Response.json({ code: "unauthorized", detail: "it was revoked", retryable: false }, { status: 401 });
  await vi.advanceTimersByTimeAsync(3_000);
  expect(new Set(refused)).toEqual(new Set(["it was revoked"]));
  const before = asked.length;
  await vi.advanceTimersByTimeAsync(60_000);
  expect(asked.length).toBe(before);
});

it("the status page's charts keep getting samples when the coordinator's clock is set back, by a second or by an hour", async () => {
  const { live, shown } = open();
  await vi.advanceTimersByTimeAsync(20_000);
  const before = shown().samples;
  expect(before.length).toBeGreaterThanOrEqual(3);
  aheadMs = -1_000;
  await vi.advanceTimersByTimeAsync(10_000);
  expect(shown().samples.slice(0, before.length)).toEqual(before);
  expect(shown().samples.length).toBeGreaterThan(before.length);
  aheadMs = -3_600_000;
  await vi.advanceTimersByTimeAsync(20_000);
  live.stop();
  const times = shown().samples.map(({ wallMs }) => wallMs);
  expect(times.length).toBeGreaterThanOrEqual(3);
  expect(times).toEqual(times.toSorted((a, b) => a - b));
  expect(times.at(-1)).toBeLessThanOrEqual(Date.now() + aheadMs);
});

it.each(["/interrex", "/interrex/"])(
  "a status page that is served at %s sends its token only to addresses below that path",
  async (pathname) => {
    const paths: string[] = [];
    vi.stubGlobal("location", { pathname });
    vi.stubGlobal("fetch", async (url: string) => {
      paths.push(new URL(url, `https://ops.test${pathname}`).pathname);
      return Response.json({});
    });
    await createApi("token").status("alpha");
    expect(paths).toEqual(["/interrex/v1/dataservices/alpha"]);
  },
);
