/** Which tests run when, how they are counted, and what a wait says that has run out. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { addWitness } from "../../harness/evidence.ts";
import { makeTempdir } from "../../harness/tempdir.ts";
import { until } from "../../harness/until.ts";
import { BY_COMMAND, filesOf, lanesOf, PATTERNS, suites } from "../runner/suites.ts";
import { failureOf, summaryOf } from "../runner/summary.ts";

describe("the suites", () => {
  const { short, rest } = suites();

  test("hold every test file once", () => {
    const all = [...short.live, ...short.others, ...rest.live, ...rest.others, ...filesOf(BY_COMMAND)];
    expect(all.toSorted()).toEqual(filesOf(["test/**/*.test.ts"]));
  });

  test("name no file that is gone", () => {
    expect(PATTERNS.filter((pattern) => filesOf([pattern]).length === 0)).toEqual([]);
  });

  test("give each file of real servers to one lane, and Debian's clusters to the first", () => {
    const { first, second } = lanesOf(rest.live);
    expect([...first, ...second].toSorted()).toEqual(rest.live);
    expect(first).toEqual(
      expect.arrayContaining(["test/live/postgres/packaged.test.ts", "test/live/setup/postgres.test.ts"]),
    );
  });
});

describe("a run", () => {
  const passed = { file: "a.test.ts", ms: 2_000, passed: 2, failures: [], skipped: [] };
  const skipped = { ...passed, file: "b.test.ts", ms: 9_000, passed: 1, skipped: ["it fails over"] };
  const plain = { isChosen: false, isCi: false, lacking: ["install it"] };

  test("ends with the slowest files, what was skipped, how to get it, and the sums", () => {
    expect(summaryOf([passed, skipped], plain)).toEqual({
      isGreen: true,
      lines: [
        "the slowest files:",
        "    9 s  b.test.ts",
        "    2 s  a.test.ts",
        "skipped: b.test.ts > it fails over",
        "install it",
        "3 passed, 0 failed, 1 skipped",
      ],
    });
  });

  test("fails with a failure, without a test, and in CI with a skip", () => {
    const { lines, isGreen } = summaryOf([passed, failureOf("c.test.ts", "it was not run")], plain);
    expect([isGreen, ...lines.slice(-2)]).toEqual([false, "failed: c.test.ts: it was not run", "2 passed, 1 failed"]);
    expect(summaryOf([], plain).isGreen).toBe(false);
    expect(summaryOf([skipped], { ...plain, isCi: true }).isGreen).toBe(false);
  });
});

test("a wait that runs out fails with events and logs", async () => {
  const directory = makeTempdir();
  onTestFinished(() => rmSync(directory, { recursive: true }));
  mkdirSync(join(directory, "db1"));
  writeFileSync(join(directory, "db1", "agent.log"), "lease lost\n");
  onTestFinished(addWitness("events", () => Promise.resolve("primary-lost")));
  onTestFinished(addWitness("other events", () => Promise.reject(new Error("no answer"))));
  const wait = until("a primary", { deadlineMs: 1, everyMs: 1, isExact: true }, () => ({ missing: "there is none" }));
  await expect(wait).rejects.toThrow(
    [
      "a primary: not within 0.001 s: there is none",
      "--- events\nprimary-lost",
      "--- other events\nunknown: Error: no answer",
      `--- ${directory}/db1/agent.log\nlease lost`,
    ].join("\n"),
  );
});
