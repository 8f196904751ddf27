/** The runner of jobs, with work that the test ends. Spec: JOB-1 */
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { expect, onTestFinished, test } from "vitest";
import { type JobKind, newJobRun } from "#shared/domain/jobs.ts";
import { JobRunner, type JobTask, type JobDefinition } from "../../../agent/member/jobs/runner.ts";
import { zJobRun } from "#shared/domain/wire/jobs.ts";

function runnerOf(kind: JobKind, more: Partial<JobDefinition> = {}, stored?: object) {
  const stateDirectory = mkdtempSync(join(tmpdir(), "interrex-jobs-"));
  onTestFinished(() => rmSync(stateDirectory, { recursive: true }));
  if (stored) writeFileSync(join(stateDirectory, `${kind}.json`), JSON.stringify(stored));
  const tasks: (JobTask & { finish: () => void })[] = [];
  const run: JobDefinition["run"] = (task) =>
    new Promise((resolve, reject) => {
      tasks.push({ ...task, finish: () => resolve({ label: "made" }) });
      task.signal.addEventListener("abort", () => reject(task.signal.reason as Error));
    });
  let onEnd = (): void => {};
  const surroundings = { stateDirectory, log: pino({ level: "silent" }), onEnd: () => onEnd() };
  const runner = new JobRunner({ [kind]: { run, yieldsTo: () => true, ...more } }, surroundings);
  return { runner, tasks, stateDirectory, ended: () => new Promise<void>((resolve) => (onEnd = resolve)) };
}

test("a job's progress and warnings are reported in a form that fits the poll's schema, and the warnings remain after it ends", async () => {
  const { runner, tasks, ended } = runnerOf("backup");
  runner.applyOrders({ backup: "1" });
  tasks[0]!.onProgress({ bytes: 1.5, totalBytes: Number.NaN, detail: "x".repeat(5_000) });
  for (const text of ["no  retention\n", "no retention", "--password=hunter2", ..."a b c d e f".split(" ")])
    tasks[0]!.warn(text);
  expect(zJobRun.parse(runner.report?.backup)).toMatchObject({ state: "running", bytes: 1, totalBytes: null });
  tasks[0]!.finish();
  await ended();
  tasks[0]!.onProgress({ label: "late" });
  expect(zJobRun.parse(runner.report?.backup)).toMatchObject({
    state: "done",
    label: "made",
    detail: "",
    warnings: ["no retention", "--password=***", "a", "b", "c", expect.stringContaining("more warnings")],
  });
});

test("a new order cancels the running job, and starts only after that has ended", async () => {
  const { runner, tasks, ended } = runnerOf("backup");
  runner.applyOrders({ backup: "1" });
  runner.applyOrders({ backup: "2" });
  await ended();
  expect([tasks.length, runner.report?.backup]).toMatchObject([1, { id: "1", code: "cancelled" }]);
  runner.applyOrders({ backup: "2" });
  expect([tasks.length, runner.report?.backup]).toMatchObject([2, { id: "2", state: "running" }]);
});

test("a job that is safe to repeat leaves no record on disk, and its result is reported only while the coordinator still orders the job", async () => {
  const { runner, tasks, ended, stateDirectory } = runnerOf("check", { isRepeatable: true });
  runner.applyOrders({ check: "1" });
  tasks[0]!.finish();
  await ended();
  runner.applyOrders({ check: "1" });
  expect([tasks.length, runner.report?.check?.state]).toEqual([1, "done"]);
  runner.applyOrders();
  expect([runner.report, readdirSync(stateDirectory)]).toEqual([undefined, []]);
});

test("a job that died with its agent is cleaned up, and not repeated", async () => {
  let isDiscarded = false;
  const discard = async () => void (isDiscarded = true);
  const { runner, tasks, ended } = runnerOf("backup", { discard }, newJobRun("1"));
  await ended();
  runner.applyOrders({ backup: "1" });
  expect([isDiscarded, tasks.length, runner.report?.backup?.code]).toEqual([true, 0, "interrupted"]);
});
