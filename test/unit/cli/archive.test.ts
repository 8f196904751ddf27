/** What `backups` says can be recovered. */
import { expect, test } from "vitest";
import { renderArchive } from "#shared/protocol/listing-text.ts";

const WINDOW = { fromWallMs: Date.UTC(2026, 2, 7, 2, 4, 12, 1), toWallMs: Date.UTC(2026, 2, 14, 9, 31, 20, 999) };
const SEEN = { windows: [WINDOW], member: "db1", ageMs: 4_000, isCurrent: true, gap: null, failingOn: [] };

test("the console rounds the start of a point-in-time recovery window up, and its end down", () => {
  expect(renderArchive(SEEN)).toBe(
    "RECOVERABLE from 2026-03-07 02:04:13 to 2026-03-14 09:31:20 UTC\n  as db1 saw it 4 s ago\n",
  );
});

test("the summary of the log archive reports a missing recovery window, outdated information, a gap and an archiving failure", () => {
  const text = renderArchive({ ...SEEN, windows: [], isCurrent: false, gap: "7 is missing", failingOn: ["db2"] });
  expect(text).toMatch(/^NO MOMENT IS RECOVERABLE.*\n.*NOT CURRENT.*\n.*gap: 7 is missing\n.*fails on db2/);
});
