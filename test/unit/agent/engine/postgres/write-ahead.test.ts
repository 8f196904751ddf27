/** The checkpoints before a primary is stopped, by how long each takes. */
import { expect, test, vi } from "vitest";
import { Deadline } from "../../../../../agent/os/deadline.ts";
import { checkpointUntilShort } from "../../../../../agent/engine/postgres/server/stop.ts";

/** Counts the checkpoints until the server may be stopped. */
async function prepare(tookMs: readonly number[]): Promise<number | string> {
  vi.useFakeTimers({ toFake: ["performance"] });
  let count = 0;
  const checkpoint = async () => {
    vi.advanceTimersByTime(tookMs[count] ?? 0);
    count += 1;
    await Promise.resolve();
  };
  const outcome = checkpointUntilShort(checkpoint, new Deadline(30_000)).then(
    () => count,
    (error: unknown) => (error as { code: string }).code,
  );
  return outcome.finally(() => vi.useRealTimers());
}

test.each([
  ["is short", [50], 1],
  ["becomes shorter", [12_000, 4_000, 600, 150], 4],
  ["becomes shorter slowly", [6_000, 4_000, 2_700, 2_600], 4],
  ["stays at a length that is acceptable for a stop", [2_000, 1_900], 2],
  ["takes too long each time", [8_000, 7_000], "checkpoint-too-long"],
])(
  "before a planned stop, the agent repeats checkpoints only while they get usefully shorter; the case of a checkpoint that %s",
  async (_, tookMs, expected) => {
    expect(await prepare(tookMs)).toBe(expected);
  },
);
