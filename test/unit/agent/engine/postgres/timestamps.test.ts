import { expect, test } from "vitest";
import { parseTimestamp } from "../../../../../agent/engine/postgres/server/recovery-target.ts";

test.each([
  ["2026-07-01 12:00:00", "GMT", "2026-07-01T12:00:00.000Z"],
  ["2026-07-01 12:00:00.25", "America/Los_Angeles", "2026-07-01T19:00:00.250Z"],
  ["2026-01-01T12:00", "Asia/Kolkata", "2026-01-01T06:30:00.000Z"],
  ["2026-01-01", "Asia/Tokyo", "2025-12-31T15:00:00.000Z"],
  ["2026-03-29 01:30:00", "Europe/Berlin", "2026-03-29T00:30:00.000Z"],
  ["2026-07-01 12:00:00 Europe/Berlin", "GMT", "2026-07-01T10:00:00.000Z"],
  ["2026-07-01 12:00:00 UTC", "Asia/Tokyo", "2026-07-01T12:00:00.000Z"],
  ["2026-07-01 12:00:00 PDT", "Asia/Tokyo", "2026-07-01T19:00:00.000Z"],
  ["2026-07-01 12:00:00.5+02", "Asia/Tokyo", "2026-07-01T10:00:00.500Z"],
])("the timestamp %s on a server in the time zone %s is parsed as %s", (text, timezone, instant) => {
  expect(new Date(parseTimestamp(text, timezone)).toISOString()).toBe(instant);
});

test("an invalid timestamp is parsed as NaN", () => {
  expect(parseTimestamp("yesterday", "GMT")).toBeNaN();
});
