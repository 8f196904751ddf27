// Spec: SYNC-13
import { expect, test } from "vitest";
import { AckTimer } from "../../../agent/engine/ack-timer.ts";

/** Probes once a second. Each letter is one probe: `w` waits, `a` waits after an acknowledgement, `.` is idle, `0` is async. */
function measure(probes: string): number | undefined {
  const timer = new AckTimer();
  const results = probes.split("").map((probe, second) => {
    const sample = { isBlocked: probe !== ".", mark: 0n, hasPassed: () => probe === "a" };
    return timer.update(probe === "0" ? null : sample, second * 1_000);
  });
  return results.at(-1)?.ackWaitMs;
}

test.each([
  ["counts from the first probe that sees a commit wait", "..wwwww", 4_000],
  ["reports no short wait", "ww", undefined],
  ["reports nothing on a busy primary whose commits are acknowledged", "waaaaaaa", undefined],
  ["starts again after an acknowledgement", "wwwwwaww", 2_000],
  ["continues while clients give up and try again", "ww..ww.w", 7_000],
  ["starts again after a longer time without waiting commits", "www....www", 2_000],
  ["starts again after commits have needed no replica", "www0www", 2_000],
  ["reports nothing while no commit waits", "wwww.", undefined],
])("the agent's timer for commits that a replica has not yet acknowledged %s", (_, probes, expected) => {
  expect(measure(probes)).toBe(expected);
});
