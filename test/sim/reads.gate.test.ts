/** The checker of reads sees reads, and finds the stale ones of a timing that allows them. Spec: READ-4, READ-5 */
import { expect, test } from "vitest";
import { READ_WORLDS, STALE_READS } from "./simulator/reads.ts";
import { runSeed } from "./simulator/run.ts";
import { firstBroken } from "./sound.ts";

test("with sync and the timing medium, a read through the writers' port misses a commit", { timeout: 0 }, () => {
  expect(firstBroken({ from: 1, seeds: 20 }, { scenario: STALE_READS })).toMatchObject({ rule: "G9" });
});

test("with the default timing the same faults cause no stale read", { timeout: 0 }, () => {
  const scenario = { ...READ_WORLDS["reads-synchronous"], faults: STALE_READS.faults ?? [] };
  const { violation, reads, epochs } = runSeed(1, { scenario });
  expect(epochs).toBeGreaterThan(1);
  expect(violation).toBeNull();
  expect(reads).toBeGreaterThan(1_000);
});
