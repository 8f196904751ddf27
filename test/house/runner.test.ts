/** Which tests run when, how they are counted, and what a wait says that has run out. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { addWitness } from "../../harness/evidence.ts";
import { makeTempdir } from "../../harness/tempdir.ts";
import { until } from "../../harness/until.ts";
import { runInLanes } from "../runner/lanes.ts";
import { ELSEWHERE, filesOf, forRoot, type Job, jobsOf, PATTERNS, shardOf, suites } from "../runner/suites.ts";
import { failureOf, summaryOf } from "../runner/summary.ts";

describe("the suites", () => {
  const { short, gate, rest, all } = suites();
  const queues = [short, gate, all].map(jobsOf);

  test("hold every test file once", () => {
    const files = [...all.live, ...all.others, ...filesOf(ELSEWHERE)];
    expect(files.toSorted()).toEqual(filesOf(["test/**/*.test.ts"]));
  });

  test("the gate and the rest are all, and only what needs root runs twice", () => {
    const files = [short, gate, rest].flatMap(({ live, others }) => live.concat(others));
    expect(files.toSorted()).toEqual([...all.live, ...all.others, ...forRoot()].toSorted());
    expect(forRoot()).toContain("test/agent/state/lock.test.ts");
  });

  test("the shards together hold every file once", () => {
    const files = ["1/3", "2/3", "3/3"]
      .map((text) => shardOf(all, text)!)
      .flatMap(({ live, others }) => live.concat(others));
    expect(files.toSorted()).toEqual([...all.live, ...all.others].toSorted());
    expect(shardOf(all, "1/1")).toEqual(all);
    expect(["0/3", "4/3", "3", "1/0", "a/b"].filter((text) => shardOf(all, text) !== null)).toEqual([]);
  });

  test("name no file that is gone", () => {
    expect(PATTERNS.filter((pattern) => filesOf([pattern]).length === 0)).toEqual([]);
  });

  test.each([1, 5, 11])(
    "run each file once, in two lanes and one for waiting, and keep apart what must be (durations %i)",
    async (stride) => {
      const running = new Set<Job>();
      const moments: Job[][] = [];
      const ended: string[] = [];
      for (const queue of queues)
        await runInLanes(queue, async (job) => {
          const turns = (moments.push([...running.add(job)]) * stride) % 13;
          for (let turn = 0; turn <= turns; turn += 1) await new Promise(setImmediate);
          running.delete(job);
          ended.push(...job.files);
        });
      expect(ended.toSorted()).toEqual(
        [short, gate, all].flatMap(({ live, others }) => live.concat(others)).toSorted(),
      );
      const count = (jobs: Job[], name: RegExp) =>
        jobs.filter(({ files }) => files.some((file) => name.test(file))).length;
      const most = (name: RegExp) => Math.max(...moments.map((jobs) => count(jobs, name)));
      const atOnce = (counts: (job: Job) => boolean) => Math.max(...moments.map((jobs) => jobs.filter(counts).length));
      expect(atOnce(({ isComputing, isWaiting }) => !isComputing && !isWaiting)).toBe(2);
      expect(atOnce(({ isComputing }) => !isComputing)).toBe(3);
      expect(most(/./)).toBeGreaterThan(2);
      expect(moments.filter((jobs) => count(jobs, /applications.drivers/) > 0)).toEqual([[expect.anything()]]);
      expect(most(/live.(postgres.packaged|setup|stories.installed)/)).toBe(1);
      expect(most(/^test.(hosts|package)|live.*-disk/)).toBe(1);
    },
  );
});

describe("a run", () => {
  const passed = { file: "a.test.ts", ms: 2_000, passed: 2, failures: [], skipped: [] };
  const skipped = { ...passed, file: "b.test.ts", ms: 9_000, passed: 1, skipped: ["it fails over"] };
  const plain = { isChosen: false, isCi: false, lacking: ["install it"], leftToRoot: [] };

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
    expect(summaryOf([skipped], { ...plain, isCi: true, leftToRoot: [skipped.file] }).isGreen).toBe(true);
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
