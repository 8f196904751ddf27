/** How often an agent asks a coordinator that does not reply. Spec: NET-1 */
import { expect, test } from "vitest";
import { computeRetryMs, type FailedPoll } from "#shared/core/shell/retries.ts";

const HOUR_MS = 3_600_000;
const ROUTER = { failingMs: HOUR_MS, silentMs: null, nextPollMs: 6_000, leaseMs: null, letsClientsThrough: true };
const retryMs = (failed: Partial<FailedPoll>) => computeRetryMs({ ...ROUTER, ...failed });

test.each([200, 1_000, 6_000])("an hour of errors costs about as much as polls every %i ms", (nextPollMs) => {
  let requests = 0;
  for (let failingMs = 0; failingMs < HOUR_MS; requests += 1) failingMs += retryMs({ failingMs, nextPollMs });
  expect(requests - HOUR_MS / nextPollMs).toBeGreaterThan(0);
  expect(requests - HOUR_MS / nextPollMs).toBeLessThan(30);
});

test("a host that may be cut off keeps asking at once, for longer than any timing tolerates", () => {
  expect(retryMs({ silentMs: 25_000 })).toBe(100);
  expect(retryMs({ silentMs: HOUR_MS })).toBe(3_000);
});

test("a primary asks more often as its lease runs out", () => {
  expect([16_000, 4_000, 100].map((leaseMs) => retryMs({ leaseMs }))).toEqual([6_000, 2_000, 100]);
});

test("the quick polls of an operation do not continue through an outage", () => {
  expect(retryMs({ nextPollMs: 20 })).toBe(1_000);
});

test("an idle agent that is refused from its start asks every 5 s in the end", () => {
  const idle = { nextPollMs: null, letsClientsThrough: false };
  expect([0, HOUR_MS].map((failingMs) => retryMs({ ...idle, failingMs }))).toEqual([1_000, 5_000]);
});
