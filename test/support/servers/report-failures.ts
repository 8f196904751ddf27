/**
 * Runs before each file of tests on real servers. A test that fails for any reason prints events and logs, as a wait
 * does when it times out.
 */
import { afterEach } from "vitest";
import { gatherEvidence } from "../harness/evidence.ts";

afterEach(async ({ task }) => {
  const errors = task.result?.errors ?? [];
  if (errors.length === 0 || errors.some(({ name }) => name === "WaitTimeout")) return;
  const evidence = await gatherEvidence();
  if (evidence !== "") console.error(`events and logs after "${task.name}":${evidence}`);
});
