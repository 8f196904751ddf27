/** The agent's one wait. An hour's pause stands for one that must not be sat out. */
import { expect, test } from "vitest";
import { waitFor } from "../../../../agent/engine/refusal.ts";
import { Deadline } from "../../../../agent/os/deadline.ts";
import { pollWhilePending, repeat, retry, until } from "../../../../agent/os/wait.ts";

const HOUR_MS = 3_600_000;

test("until() returns the first truthy value, and makes one attempt even when no time is left", async () => {
  expect(await until({ everyMs: 1 }, (before) => before === 3 && "found")).toBe("found");
  expect(await until({ everyMs: HOUR_MS, deadline: new Deadline(0) }, () => "found")).toBe("found");
  expect(await until({ everyMs: HOUR_MS, deadline: new Deadline(0) }, () => null)).toBeUndefined();
});

test("an abort signal ends the pause between the attempts of a wait, and no attempt follows", async () => {
  const ending = new AbortController();
  let attempts = 0;
  const patience = { everyMs: HOUR_MS, signal: ending.signal };
  const waiting = waitFor("it", patience, () => void (attempts += 1));
  setImmediate(() => ending.abort());
  await expect(waiting).rejects.toMatchObject({ code: "called-off" });
  await repeat(patience, () => (attempts += 1));
  expect(attempts).toBe(1);
});

test("a task that runs out of time says what it has waited for", async () => {
  const waiting = waitFor("the reload", { everyMs: 1, deadline: new Deadline(5) }, () => false);
  await expect(waiting).rejects.toMatchObject({ code: "not-in-time", message: "the reload did not come in time" });
});

test("retry() repeats only after a transient error, and throws the last error", async () => {
  const fail = (before: number) => Promise.reject(new Error(`attempt ${before}`));
  await expect(retry({ everyMs: 1, times: 3 }, fail, () => true)).rejects.toThrow("attempt 2");
  await expect(retry({ everyMs: HOUR_MS }, fail, () => false)).rejects.toThrow("attempt 0");
});

test("pollWhilePending() ends when its promise settles, and throws an error of the promise or of the polling function", async () => {
  const fail = () => Promise.reject(new Error("beside"));
  expect(await pollWhilePending(Promise.resolve(1), HOUR_MS, fail)).toBe(1);
  await expect(pollWhilePending(Promise.reject(new Error("own")), HOUR_MS, fail)).rejects.toThrow("own");
  await expect(pollWhilePending(new Promise(() => {}), 1, fail)).rejects.toThrow("beside");
});
