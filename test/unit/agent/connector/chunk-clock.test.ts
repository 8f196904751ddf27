import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { chunkClock } from "../../../../agent/connector/chunk-clock.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

// Spec: DOOR-2
test("the clock that the connector reads for each forwarded chunk never goes back, and counts a suspend of the host", () => {
  let bootMs = 1_000;
  let readings = 0;
  const now = chunkClock(() => {
    readings += 1;
    return bootMs;
  });
  expect(now()).toBe(1_000);
  vi.advanceTimersByTime(9);
  expect([now(), readings]).toEqual([1_009, 1]);
  // The boot clock goes in steps of ten, and so may be read late. Time never goes back.
  vi.advanceTimersByTime(2);
  expect([now(), readings]).toEqual([1_009, 2]);
  // The machine sleeps: only the process's own clock does not advance.
  bootMs += 60_000;
  vi.setSystemTime(Date.now() + 60_000);
  expect(now()).toBe(61_000);
});
