/** Which tests run when, how they are counted, and what a wait says that has run out. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { addEvidenceSource } from "../../support/harness/evidence.ts";
import { makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { type Job, JOB_PATTERNS, buildQueue } from "../../support/runner/jobs.ts";
import { Journal } from "../../support/runner/journal.ts";
import { runInLanes } from "../../support/runner/lanes.ts";
import { shardNamed, SHARDS, buildShards } from "../../support/runner/shards.ts";
import { matchTestFiles, forRoot, LIVE, ROOT, suites } from "../../support/runner/suites.ts";
import { failedOutcome, buildSummary } from "../../support/runner/summary.ts";
import { RECORDED_SECONDS } from "../../support/runner/times.ts";

const { short, gate, rest, all } = suites();

describe("the test suites", () => {
  test("together contain each test file once, and the files that need root a second time", () => {
    expect([...short, ...gate, ...rest].toSorted()).toEqual(
      [...matchTestFiles(["test/**/*.test.ts"]), ...forRoot()].toSorted(),
    );
    expect(forRoot()).toContain("test/unit/agent/state/lock.test.ts");
  });

  test("name no file that is gone", () => {
    const files = new Set(all);
    expect([...LIVE, ...JOB_PATTERNS].filter((pattern) => matchTestFiles([pattern]).length === 0)).toEqual([]);
    expect(Object.keys(RECORDED_SECONDS).filter((file) => !files.has(file))).toEqual([]);
  });
});

describe("the shards of the long test suite", () => {
  const shards = buildShards(rest, SHARDS);

  test("together contain every file that the quicker suites leave out, exactly once, and each takes at most half an hour", () => {
    expect(shards.flatMap(({ files }) => files).toSorted()).toEqual(rest);
    expect(Math.max(...shards.map(({ seconds }) => seconds / 60))).toBeLessThanOrEqual(30);
  });

  test("take about equally long when they are rebalanced", () => {
    const minutes = buildShards(rest, SHARDS, []).map(({ seconds }) => seconds / 60);
    expect(Math.max(...minutes) - Math.min(...minutes)).toBeLessThan(2);
  });

  test("do not exchange files when a test file is added", () => {
    const recorded = buildShards(rest.slice(1), 3).map(({ files }) => files.toSorted());
    const now = buildShards(rest, 3, recorded).map(({ files }) => files.filter((file) => file !== rest[0]).toSorted());
    expect(now).toEqual(recorded);
  });

  test("are chosen by name, and the nightly workflow runs each", () => {
    expect(shardNamed(rest, `2/${SHARDS}`)).toEqual(shards[1]?.files);
    expect(["0/3", "4/3", "3", "1/0", "a/b"].filter((text) => shardNamed(rest, text) !== null)).toEqual([]);
    const workflow = readFileSync(join(ROOT, ".github/workflows/ci.yml"), "utf8");
    expect(workflow).toContain(`shard: [${shards.map((_, index) => index + 1).join(", ")}]`);
    expect(workflow).toContain(`/${SHARDS} npm run test:rest`);
  });
});

describe("the test runner's queue", () => {
  const queue = buildQueue(all);

  test.each([1, 2, 4])(
    "runs each file once with %i parallel jobs, and never runs conflicting files together",
    async (lanes) => {
      const running = new Set<Job>();
      const moments: Job[][] = [];
      const ended: string[] = [];
      await runInLanes(queue, lanes, async (job) => {
        const turns = (moments.push([...running.add(job)]) * 5) % 13;
        for (let turn = 0; turn <= turns; turn += 1) await new Promise(setImmediate);
        running.delete(job);
        ended.push(...job.files);
      });
      expect(ended.toSorted()).toEqual(all);
      const has = (name: RegExp) => (job: Job) => job.files.some((file) => name.test(file));
      const most = (counts: (job: Job) => boolean) => Math.max(...moments.map((jobs) => jobs.filter(counts).length));
      expect(most(({ kind }) => kind !== "computing")).toBe(lanes);
      expect(most(has(/servers.(postgres.packaged|setup|console.installed)/))).toBe(1);
      expect(most(has(/^test.system.(hosts.chaos|packages)|servers.*-disk/))).toBe(1);
      const besideLoad = moments.filter((jobs) => jobs.some(has(/under-load/))).map(({ length }) => length - 1);
      expect(Math.max(...besideLoad)).toBeLessThanOrEqual(Math.max(0, lanes - 2));
    },
  );

  test("starts extra jobs on an idle machine, but runs a two-core job alone, and never two jobs with the same lock together", async () => {
    const running = new Set<Job>();
    const moments: Job[][] = [];
    const run = async (job: Job) => {
      moments.push([...running.add(job)].filter(({ cores }) => cores > 0));
      for (let turn = 0; turn < 30; turn += 1) await new Promise(setImmediate);
      running.delete(job);
    };
    await runInLanes(buildQueue(rest), 2, run, () => new Promise((resolve) => setImmediate(resolve, true)));
    expect(Math.max(...moments.map(({ length }) => length))).toBe(4);
    expect(moments.filter((jobs) => jobs.length > 1 && jobs.some(({ cores }) => cores === 2))).toEqual([]);
    for (const locks of moments.map((jobs) => jobs.flatMap((job) => job.locks)))
      expect(new Set(locks).size).toBe(locks.length);
  });
});

test("the test runner's journal records only files that passed without a failure or skip, and a file can be removed from it", () => {
  const directory = makeTempdir();
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const journal = () => new Journal(join(directory, "passed.json"));
  const passed = (file: string) => ({ file, ms: 1, passed: 1, failures: [], skipped: [] });
  journal().record([
    passed("a.test.ts"),
    failedOutcome("b.test.ts", "no"),
    { ...passed("c.test.ts"), skipped: ["one"] },
  ]);
  journal().record([passed("d.test.ts"), failedOutcome("vitest", "an unhandled error")]);
  journal().record([passed("e.test.ts")]);
  expect(journal().passed).toEqual([passed("a.test.ts"), passed("e.test.ts")]);
  journal().forget(["a.test.ts"]);
  expect(journal().passed).toEqual([passed("e.test.ts")]);
});

describe("a test run", () => {
  const passed = { file: "a.test.ts", ms: 2_000, passed: 2, failures: [], skipped: [] };
  const skipped = { ...passed, file: "b.test.ts", ms: 9_000, passed: 1, skipped: ["it fails over"] };
  const plain = { isChosen: false, isCi: false, lacking: ["install it"], leftToRoot: [] };

  test("ends with a summary: the slowest files, the skipped tests with how to enable them, and the totals", () => {
    expect(buildSummary([passed, skipped], plain)).toEqual({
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

  test("fails if a test fails, if no test ran, or in CI if a test was skipped", () => {
    const { lines, isGreen } = buildSummary([passed, failedOutcome("c.test.ts", "it was not run")], plain);
    expect([isGreen, ...lines.slice(-2)]).toEqual([false, "failed: c.test.ts: it was not run", "2 passed, 1 failed"]);
    expect(buildSummary([], plain).isGreen).toBe(false);
    expect(buildSummary([skipped], { ...plain, isCi: true }).isGreen).toBe(false);
    expect(buildSummary([skipped], { ...plain, isCi: true, leftToRoot: [skipped.file] }).isGreen).toBe(true);
  });
});

test("when `until` times out in a test, its error includes the cluster's events and the agents' logs", async () => {
  const directory = makeTempdir();
  onTestFinished(() => rmSync(directory, { recursive: true }));
  mkdirSync(join(directory, "db1"));
  writeFileSync(join(directory, "db1", "agent.log"), "lease lost\n");
  onTestFinished(addEvidenceSource("events", () => Promise.resolve("primary-lost")));
  onTestFinished(addEvidenceSource("other events", () => Promise.reject(new Error("no answer"))));
  const wait = until("a primary", { deadlineMs: 1, everyMs: 1, isExact: true }, () => notYet("there is none"));
  await expect(wait).rejects.toThrow(
    [
      "a primary: not within 0.001 s: there is none",
      "--- events\nprimary-lost",
      "--- other events\nunknown: Error: no answer",
      `--- ${directory}/db1/agent.log\nlease lost`,
    ].join("\n"),
  );
});
