import { expect, test } from "vitest";
import { ThrottledSignal } from "../../../../agent/os/throttled-signal.ts";
import { inTime } from "./peers.ts";

test("a throttled signal fires at once the first time, and repeats that follow too soon are merged into one", async () => {
  const atMs: number[] = [];
  const second = Promise.withResolvers<void>();
  const signal = new ThrottledSignal(40, () => {
    if (atMs.push(performance.now()) === 2) second.resolve();
  });
  signal.raise();
  expect(atMs.length).toBe(1);
  for (let early = 0; early < 5; early += 1) signal.raise();
  expect(atMs.length).toBe(1);
  await inTime(second.promise, "the signal that was owed");
  expect((atMs[1] ?? 0) - (atMs[0] ?? 0)).toBeGreaterThanOrEqual(39);
  signal.close();
  expect(atMs.length).toBe(2);
});

test("a throttled signal that is closed does not fire its pending repeat", async () => {
  let signals = 0;
  const signal = new ThrottledSignal(10, () => {
    signals += 1;
  });
  signal.raise();
  signal.raise();
  signal.close();
  // A timer that is due after the one that was cancelled: the loop fires them in that order.
  await new Promise((resolve) => setTimeout(resolve, 20));
  expect(signals).toBe(1);
});
