/** Runs before each file of live tests. A test that fails in any way prints events and logs, as a wait does that runs out. */
import { afterEach } from "vitest";
import { gatherEvidence } from "../harness/evidence.ts";

afterEach(async ({ task }) => {
  const errors = task.result?.errors ?? [];
  if (errors.length === 0 || errors.some(({ name }) => name === "WaitTimeout")) return;
  const evidence = await gatherEvidence();
  if (evidence !== "") console.error(`events and logs after "${task.name}":${evidence}`);
});
