/** How `npm test` counts. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { countsOf } from "../report.mjs";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-report-"));
});

afterEach(() => rmSync(directory, { recursive: true }));

/** A report of files that each have one test that passed, and the given failures. */
function reportOf(files: Record<string, string[]>): string {
  const path = join(directory, "live.json");
  const testResults = Object.entries(files).map(([name, errors]) => ({
    name: resolve(name),
    status: errors.length > 0 ? "failed" : "passed",
    message: "",
    assertionResults: [
      { status: "passed", fullName: "it starts", failureMessages: [] },
      ...errors.map((error) => ({ status: "failed", fullName: "it fails over", failureMessages: [error] })),
    ],
  }));
  writeFileSync(path, JSON.stringify({ testResults }));
  return path;
}

test("a wait that ran out is a failure, named by its first line", () => {
  const late = "WaitRanOut: it streams: not within 60 s: nobody\n--- the events";
  expect(countsOf(reportOf({ "a.test.ts": [late], "b.test.ts": [] }))).toMatchObject({
    passed: 2,
    failed: 1,
    failures: ["a.test.ts > it fails over: WaitRanOut: it streams: not within 60 s: nobody"],
  });
});

test("a suite that left no report has failed", () => {
  expect(countsOf(join(directory, "none.json"))).toMatchObject({ passed: 0, failed: 1 });
});
