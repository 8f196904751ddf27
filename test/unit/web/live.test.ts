/** What an open page asks of the coordinator. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import type { EventLine } from "#shared/protocol/api.ts";
import { createApi } from "../../../worker/web/api.ts";
import { EMPTY_SNAPSHOT, LiveDataservice, type Snapshot } from "../../../worker/web/live.ts";
import { RECOVERED } from "../cli/statuses.ts";

const event = (id: number): EventLine => ({ id, wallMs: id, kind: "policy-changed", data: {} });

/** A coordinator without a network: its streams end at once, as they do when nothing happens. */
let log: EventLine[] = [];
let asked: string[] = [];
let refusal: Response | null = null;
/** How much its clock is ahead of the page's. */
let aheadMs = 0;

function answer(url: string): Response {
  asked.push(url);
  if (refusal) return refusal.clone();
  if (url.includes("/events/stream")) return new Response("retry: 1000\n\n");
  if (url.endsWith("/samples")) return Response.json({ samples: [] });
  if (!url.includes("/events")) return Response.json({ ...RECOVERED, wallMs: Date.now() + aheadMs });
  const after = Number(new URL(url, "http://coordinator").searchParams.get("after"));
  return Response.json({ events: log.filter(({ id }) => id > after), last: log.at(-1)?.id ?? 0 });
}

beforeEach(() => {
  [log, asked, refusal, aheadMs] = [[event(1), event(2)], [], null, 0];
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

it("shows each event once, across the times in which nobody looks", async () => {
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

it("asks for nothing while nobody looks", async () => {
  const { live } = open();
  await vi.advanceTimersByTimeAsync(5_000);
  expect(asked.length).toBeGreaterThan(5);
  live.stop();
  await vi.advanceTimersByTimeAsync(2_000);
  const before = asked.length;
  await vi.advanceTimersByTimeAsync(60_000);
  expect(asked.length).toBe(before);
});

it("shows nothing that arrives after the visitor has left", async () => {
  const { live, shown } = open();
  live.stop();
  await vi.advanceTimersByTimeAsync(3_000);
  expect(asked).not.toEqual([]);
  expect(shown()).toBe(EMPTY_SNAPSHOT);
});

it("keeps what it shows while the coordinator cannot answer, and gives up a token that is refused", async () => {
  const { shown, refused } = open();
  await vi.advanceTimersByTimeAsync(3_000);
  refusal = Response.json({ code: "coordinator-unavailable", detail: "try again", retryable: true }, { status: 503 });
  await vi.advanceTimersByTimeAsync(3_000);
  expect(shown()).toMatchObject({ status: { dataservice: "alpha" }, errorText: "try again" });
  expect(refused).toEqual([]);
  refusal = Response.json({ code: "unauthorized", detail: "it was revoked", retryable: false }, { status: 401 });
  await vi.advanceTimersByTimeAsync(3_000);
  expect(new Set(refused)).toEqual(new Set(["it was revoked"]));
  const before = asked.length;
  await vi.advanceTimersByTimeAsync(60_000);
  expect(asked.length).toBe(before);
});

it("measures on when the coordinator's clock was set back, by a little or by an hour", async () => {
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

it.each(["/interrex", "/interrex/"])("a page at %s sends its token only below that path", async (pathname) => {
  const paths: string[] = [];
  vi.stubGlobal("location", { pathname });
  vi.stubGlobal("fetch", async (url: string) => {
    paths.push(new URL(url, `https://ops.test${pathname}`).pathname);
    return Response.json({});
  });
  await createApi("token").status("alpha");
  expect(paths).toEqual(["/interrex/v1/dataservices/alpha"]);
});
