/** The simulated log. */
import { expect, test } from "vitest";
import { branchedOff, cutAt, extended, FIRST_LOG, isPrefixOf, timelineOf } from "./simulator/log.ts";

test("a simulated log that is truncated to before a promotion returns to the earlier timeline", () => {
  const written = extended(FIRST_LOG, 10, 0);
  const promoted = extended(branchedOff(written, 2, 2), 10, 0);
  const cut = cutAt(promoted, written.end - 1);
  expect(timelineOf(cut)).toBe(1);
  const other = extended(branchedOff(cut, 3, 3), 10, 0);
  expect(isPrefixOf(other, extended(other, 10, 0))).toBe(true);
  expect(isPrefixOf(promoted, extended(other, 20, 0))).toBe(false);
});
