/** The checker of reads sees reads, and finds the stale ones of a timing that allows them. Spec: READ-4, READ-5 */
import { expect, test } from "vitest";
import { READ_WORLDS, STALE_READS } from "./simulator/reads.ts";
import { runSeed } from "./simulator/run.ts";
import { firstBroken } from "./sound.ts";

test(
  "the timing `medium` allows stale reads: the simulator finds one through the connector's write port, despite synchronous replication",
  { timeout: 0 },
  () => {
    expect(firstBroken({ from: 1, seeds: 20 }, { scenario: STALE_READS })).toMatchObject({ rule: "G9" });
  },
);

test(
  "with the default timing, the faults that cause a stale read under the timing `medium` cause none",
  { timeout: 0 },
  () => {
    const scenario = { ...READ_WORLDS["reads-synchronous"], faults: STALE_READS.faults ?? [] };
    const { violation, reads, epochs } = runSeed(1, { scenario });
    expect(epochs).toBeGreaterThan(1);
    expect(violation).toBeNull();
    expect(reads).toBeGreaterThan(1_000);
  },
);
