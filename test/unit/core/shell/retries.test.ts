/** How often an agent asks a coordinator that does not reply. Spec: NET-1 */
import { expect, test } from "vitest";
import { computeRetryMs, type FailedPoll } from "#shared/core/shell/retries.ts";

const HOUR_MS = 3_600_000;
const ROUTER = { failingMs: 300_000, silentMs: null, nextPollMs: 6_000, leaseMs: null, letsClientsThrough: true };
const retryMs = (failed: Partial<FailedPoll>) => computeRetryMs({ ...ROUTER, ...failed });

function countRequests(forMs: number, nextPollMs: number | null): number {
  let requests = 0;
  for (let failingMs = 0; failingMs < forMs; requests += 1) failingMs += retryMs({ failingMs, nextPollMs });
  return requests;
}

test.each([200, 1_000, 6_000])(
  "an agent's retries during two minutes of coordinator errors cost about as many requests as polls every %i ms",
  (nextPollMs) => {
    const extra = countRequests(120_000, nextPollMs) - 120_000 / nextPollMs;
    expect(extra).toBeGreaterThan(0);
    expect(extra).toBeLessThan(30);
  },
);

test.each([null, 20, 200, 1_000, 6_000])(
  "four agents' retries during a day of coordinator errors fit Cloudflare's free plan (last poll interval in ms: %s)",
  (nextPollMs) => {
    expect(4 * countRequests(24 * HOUR_MS, nextPollMs)).toBeLessThan(70_000);
  },
);

test("an agent whose polls get no answer at all still retries every 100 ms after 25 s, and every 3 s after five minutes", () => {
  expect(retryMs({ failingMs: 25_000, silentMs: 25_000 })).toBe(100);
  expect(retryMs({ silentMs: 300_000 })).toBe(3_000);
});

test("the primary's agent retries failed polls more often as its lease runs out", () => {
  expect([16_000, 4_000, 100].map((leaseMs) => retryMs({ leaseMs }))).toEqual([6_000, 2_000, 100]);
});

test("after hours of coordinator errors, the primary's agent still polls three times within its lease", () => {
  expect(retryMs({ failingMs: 5 * HOUR_MS, nextPollMs: 200, leaseMs: 1_800 })).toBe(600);
});

test("an agent that polled quickly for an operation slows down during a long outage of the coordinator", () => {
  expect(retryMs({ nextPollMs: 20 })).toBe(1_000);
});

test("an idle agent whose polls have all been refused since it started slows down from one poll a second to one every 5 s", () => {
  const idle = { nextPollMs: null, letsClientsThrough: false };
  expect([0, 300_000].map((failingMs) => retryMs({ ...idle, failingMs }))).toEqual([1_000, 5_000]);
});

test("the agent of a primary that resumed after a power cut, and has never had a reply, retries its poll every 5 s", () => {
  expect(retryMs({ nextPollMs: null, failingMs: 30_000, leaseMs: 16_000 })).toBe(5_000);
});
