/** The checker of reads sees reads. Spec: READ-4, READ-5 */
import { expect, test } from "vitest";
import { READ_WORLDS } from "./simulator/reads.ts";
import { runSeed } from "./simulator/run.ts";

test("an isolated synchronous primary answers no stale read under the timing `medium`", { timeout: 0 }, () => {
  const { violation, reads, epochs } = runSeed(1, { scenario: { ...READ_WORLDS["reads-isolated"] } });
  expect(epochs).toBeGreaterThan(1);
  expect(violation).toBeNull();
  expect(reads).toBeGreaterThan(1_000);
});
