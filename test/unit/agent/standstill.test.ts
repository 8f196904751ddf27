/** Spec: FENCE-11 */
import { setTimeout as pause } from "node:timers/promises";
import { beforeEach, expect, test } from "vitest";
import { CommitWatch } from "../../../agent/engine/binlog/probe/watches.ts";
import type { Observation } from "../../../agent/engine/engine.ts";
import { AcceptWatch } from "../../../agent/engine/watches.ts";
import { Deadline, OutOfTime, withTimeout } from "../../../agent/os/deadline.ts";
import { countingAllTime, detectPauses } from "../../../agent/os/awake-clock.ts";

const STILL_MS = 1_500;
const standStill = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STILL_MS);

beforeEach(detectPauses);

test("time during which the agent's process is paused does not use up its timeouts, and is not reported as a stall of the server", async () => {
  const commits = new CommitWatch();
  const accepts = new AcceptWatch({ dial: () => () => {}, everyMs: 60_000, isStopped: () => true });
  const primary = { report: { state: "running", writable: true }, health: {} } as Observation;
  const waits = () => [commits.recordCommitting(["1"], "log"), accepts.annotate(primary).health.acceptWaitMs];
  waits();
  const deadline = new Deadline(STILL_MS);
  const answer = Promise.withResolvers<string>();
  const answered = withTimeout(answer.promise, 1_000, "the server");
  const unanswered = withTimeout(new Promise(() => {}), 1_000, "the server").catch((error: unknown) => error);
  standStill();
  expect(deadline.isExpired).toBe(false);
  for (const ms of waits()) expect(ms).toBeLessThan(STILL_MS);
  await pause(1);
  answer.resolve("yes");
  expect(await answered).toBe("yes");
  expect(await unanswered).toBeInstanceOf(OutOfTime);
});

test("a pause of the agent's process counts in full against a fence's deadline", async () => {
  await countingAllTime(async () => {
    const deadline = new Deadline(STILL_MS - 10);
    standStill();
    expect(deadline.isExpired).toBe(true);
  });
});
