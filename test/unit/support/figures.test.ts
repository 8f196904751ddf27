/** The figures that a run is judged by, on histories written by hand. */
import { expect, test } from "vitest";
import {
  byServer,
  countErrorsSince,
  dualWrites,
  errorsOpened,
  longestGapMs,
  lostNumbers,
  median,
  outageMs,
  type Ack,
  type ReignAck,
} from "../../support/harness/figures.ts";

function ack(n: number, server: number, ackedAtMs: number): Ack {
  return { n, server, timeline: server, sentAtMs: ackedAtMs - 2, ackedAtMs };
}

function probed(member: string, timeline: number, sentAtMs: number, ackedAtMs: number): ReignAck {
  return { member, timeline, sentAtMs, ackedAtMs };
}

test("a measured outage runs from the last acknowledged write to the first that another server acknowledged, in any list order", () => {
  expect(outageMs([ack(4, 2, 450), ack(1, 1, 100), ack(2, 1, 110), ack(3, 2, 430)], 1)).toBe(320);
  expect(outageMs([ack(1, 1, 100), ack(2, 1, 150), ack(3, 2, 430)], 1, 105)).toBe(330);
});

test("no outage is measured unless another server has acknowledged a write", () => {
  expect(outageMs([ack(1, 1, 100), ack(2, 1, 900)], 1)).toBeNull();
});

test("the longest pause between writes is measured within the given period, including a pause that has not ended", () => {
  const acks = [ack(1, 1, 0), ack(2, 1, 500), ack(3, 1, 510), ack(4, 1, 540)];
  expect(longestGapMs(acks, { sinceMs: 400, untilMs: 545 })).toBe(30);
  expect(longestGapMs(acks, { sinceMs: 0, untilMs: 545 })).toBe(500);
  expect(longestGapMs(acks, { sinceMs: 400, untilMs: 700 })).toBe(160);
});

test("acknowledged rows that are missing count as lost, and extra rows do not", () => {
  expect(lostNumbers([ack(1, 1, 1), ack(2, 1, 2), ack(3, 1, 3)], new Set([1, 3, 9]))).toEqual([2]);
});

const errors = [
  { n: 1, openedAtMs: 99, atMs: 130, message: "cut" },
  { n: 2, openedAtMs: 100, atMs: 101, message: "refused" },
  { n: 3, openedAtMs: 200, atMs: 205, message: "refused" },
];

test("selecting connection errors by period uses the time at which the connection was opened, not the time of the error", () => {
  expect(errorsOpened(errors, { sinceMs: 100 }).map(({ n }) => n)).toEqual([2, 3]);
  expect(errorsOpened(errors, { sinceMs: 100, untilMs: 199 }).map(({ n }) => n)).toEqual([2]);
});

test("connection errors since a given time are counted by when each error occurred", () => {
  expect(countErrorsSince(errors, 102)).toBe(2);
});

test("a late write on a replaced primary is detected as a split brain when servers are identified by port and timeline", () => {
  const late = { ...ack(3, 1, 310), timeline: 1 };
  const writes = [{ ...ack(1, 1, 1), timeline: 1 }, { ...ack(2, 2, 300), timeline: 2 }, late];
  expect(dualWrites(byServer(writes))).toEqual(byServer([late]));
});

test("writes on two primaries in sequence do not count as a split brain", () => {
  expect(
    dualWrites([probed("a", 1, 0, 1), probed("a", 1, 20, 21), probed("b", 2, 300, 301), probed("b", 2, 320, 321)]),
  ).toEqual([]);
});

test("a write sent to the old primary after the new one's first acknowledgement counts as a split brain", () => {
  const late = probed("a", 1, 302, 303);
  expect(dualWrites([probed("a", 1, 0, 1), probed("b", 2, 300, 301), late])).toEqual([late]);
});

test("an old primary's write that was in flight at the new primary's first acknowledgement does not count as a split brain", () => {
  expect(dualWrites([probed("a", 1, 0, 1), probed("a", 1, 300, 305), probed("b", 2, 299, 301)])).toEqual([]);
});

test("a late write on the old primary counts as a split brain even if both members are on the same timeline", () => {
  const late = probed("a", 2, 310, 311);
  expect(dualWrites([probed("a", 2, 0, 1), probed("b", 2, 300, 301), late])).toEqual([late]);
});

test("a member that becomes the primary again on a new timeline does not count as a second writer", () => {
  expect(dualWrites([probed("a", 1, 0, 1), probed("b", 2, 10, 11), probed("a", 3, 20, 21)])).toEqual([]);
});

test("the median of an even count is the mean of the two middle values", () => {
  expect(median([4, 1, 3, 2])).toBe(2.5);
  expect(median([5, 1, 3])).toBe(3);
});
