/** What the checker of `npm run chaos` makes of reports, on a history without writes from second 10 to 20. */
import { expect, test } from "vitest";
import { wrongReports } from "./check-incidents.ts";
import type { Entry, Reported, Span, Write } from "./history.ts";

const WRITES = Array.from({ length: 300 }, (_, id): Write => {
  const ms = id * 100;
  return { kind: "write", via: "connector", id, sentMs: ms, atMs: ms, wallMs: ms, server: "db1", life: "" };
}).filter(({ id }) => id <= 100 || id >= 200);

const span = (from: number, to: number): Span => ({ fromWallMs: from * 1_000, toWallMs: to * 1_000 });
const told = (from: number, to: number, more: Partial<Reported> = {}): Reported => ({
  id: 1,
  fromWallMs: from * 1_000,
  durationMs: (to - from) * 1_000,
  isAtMost: false,
  oldPrimary: "db1",
  cause: { code: "agent-silent" },
  loss: { verdict: "none", window: null, text: "" },
  ...more,
});
const doubting = (from: number, text = "") =>
  told(10, 20, { loss: { verdict: "possible", window: span(from, 20), text } });
const lost = WRITES.slice(85, 86);

test.each<[string, RegExp, Reported[], { unobserved?: Span[]; lost?: Write[]; resolutionMs?: number }]>([
  ["right within 2 s", /^$/, [told(11, 20)], {}],
  ["missing", /10000 ms are not listed/, [], {}],
  ["missing, within the limits that it warns of", /^$/, [], { resolutionMs: 12_000 }],
  ["missing, beyond the limits that it warns of", /10000 ms are not listed/, [], { resolutionMs: 8_000 }],
  ["too short", /3000 ms are not listed/, [told(13, 20)], {}],
  [
    "too short, even with the unobserved time",
    /3000 ms are not listed/,
    [told(13, 20)],
    { unobserved: [span(13, 20)] },
  ],
  ["completed by the unobserved time", /^$/, [told(16, 20)], { unobserved: [span(5, 17)] }],
  ["too long", /says 13000 ms, and clients waited 10000/, [told(7, 20)], {}],
  ["an upper bound", /^$/, [told(7, 20, { isAtMost: true })], {}],
  [
    "invented",
    /clients waited 100 ms/,
    [told(10, 20), told(22, 27, { isAtMost: true, cause: { code: "disturbed" } })],
    {},
  ],
  ["silent about lost rows", /row 85/, [told(10, 20)], { lost }],
  ["wrong about when rows were lost", /row 85/, [doubting(9)], { lost }],
  ["right about when rows were lost", /^$/, [doubting(8)], { lost }],
  ["not corrected", /still says/, [doubting(8, "This report is corrected when db1 returns.")], {}],
])("the chaos checker correctly accepts or rejects an incident report that is %s", (_, verdict, incidents, more) => {
  const { unobserved = [], resolutionMs } = more;
  const report = { kind: "incidents", atMs: 30_000, incidents, unobserved, resolutionMs } as const;
  const end: Entry = { kind: "end", atMs: 30_000, online: ["db1"] };
  expect(wrongReports([...WRITES, report, end], more.lost ?? []).join()).toMatch(verdict);
});
