import { expect, test } from "vitest";
import { parseTime, TimeError } from "../../../cli/times.ts";

/** A Sunday, ten minutes after midnight. */
const nowMs = Date.parse("2026-03-15T00:10:00Z");

function read(text: string, notBefore?: string): string {
  try {
    const wallMs = parseTime(text, { nowMs, ...(notBefore && { notBeforeMs: Date.parse(notBefore) }) });
    return new Date(wallMs).toISOString().replace(/(?::00)?\.000Z$/, "");
  } catch (error) {
    if (error instanceof TimeError) return `${error.message}; ${error.remedy}`;
    throw error;
  }
}

test.each([
  "2026-03-14 08:26",
  "2026-03-14T08:26:00Z",
  "2026-03-14 08:26:00,000 UTC",
  "2026-03-14 09:26 CET",
  "2026-03-14 09:26:00+01",
  "2026-03-14 09:26 +0100",
  "2026-03-14 04:26-04",
  "2026-03-14 04:26 EDT",
  "2026-03-14 04:26 America/New_York",
  "2026-03-14 13:56 +05:30",
  "[2026/03/14 08:26:00 AM UTC]",
  "2026/03/14 01:56:00 PM GMT+5:30",
  "2026/03/14 12:26:00 am GMT-8",
  "2026-03-14 17:26:00.000 JST",
  "8:26",
  "yesterday 08:26",
  "@1773476760",
  "1773476760000",
  "15h44m",
  "15 hours 44 minutes ago",
  "-944min",
])("the typed time %s is parsed as 08:26 UTC on 14 March", (text) => {
  expect(read(text)).toBe("2026-03-14T08:26");
});

test.each([
  ["23:50", "2026-03-14T23:50"],
  ["00:05", "2026-03-15T00:05"],
  ["00:11", "2026-03-15T00:11"],
  ["00:30 +01:00", "2026-03-14T23:30"],
  ["19:00 America/New_York", "2026-03-14T23:00"],
  ["today", "2026-03-15T00:00"],
  ["now", "2026-03-15T00:10"],
  ["1.5h", "2026-03-14T22:40"],
  ["2026-03-14", "2026-03-14T00:00"],
  ["2026-03-14 +01", "2026-03-13T23:00"],
  ["2026-03-14 08:26:07.123456", "2026-03-14T08:26:07.123Z"],
  ["2024-02-29", "2024-02-29T00:00"],
  ["2026-03-29 03:00 Europe/Berlin", "2026-03-29T01:00"],
  ["2026-10-25 02:30 CEST", "2026-10-25T00:30"],
  ["2026-10-25 02:30 CET", "2026-10-25T01:30"],
])("the typed time '%s' is parsed as %s", (text, instant) => {
  expect(read(text)).toBe(instant);
});

test("a time of day that is typed as the end of a period means its first occurrence after the period's start", () => {
  expect(read("23:50", "2026-03-14T23:40Z")).toBe("2026-03-14T23:50");
  expect(read("01:00", "2026-03-14T23:40Z")).toBe("2026-03-15T01:00");
});

test.each([
  ...["2026-02-30", "2026-14-03", "24:01", "9:60"].map((text) => [text, "no such date or time of day"]),
  ...["CST", "IST", "XYZ", "Europe/Nowhere"].map((zone) => [`09:26 ${zone}`, `${zone.toUpperCase()} is unknown`]),
  ["2026-07-14 09:26 CET", "give Europe/Berlin or +01:00"],
  ["2026-03-29 02:30 Europe/Berlin", "skip that time"],
  ["2026-10-25 02:30 Europe/Berlin", "show it twice"],
  ["09:00-17:00", "give an offset"],
  ...["03/04/2026", "14.03.2026", "Sat Mar 14 09:26:00 CET 2026", "20260314-082600F", "03:00 yesterday"].map((text) => [
    text,
    "'2026-12-27 03:00",
  ]),
  ...["", "15", "1,5h", "9h11", "9.11", "03/04/26", "UTC", "monday", "monday 9:11", "2026-03-14 9", "3 months"].map(
    (text) => [text, "give an age such as 15min"],
  ),
])("the typed time '%s' is refused: %s", (text, why) => {
  expect(read(text)).toContain(why);
});

test.each(["2026-10-25T00:58Z", "2026-10-25T01:10Z"])(
  "at %s, a time of day that clocks show twice today is not taken as yesterday's",
  (now) => {
    expect(() => parseTime("02:50 Europe/Berlin", { nowMs: Date.parse(now) })).toThrow("show it twice");
  },
);
