/**
 * Runs before each unit test file, and records its CPU time. At the lowest priority, elapsed time would only show how
 * busy the machine was.
 */
import { constants, getPriority } from "node:os";
import { afterAll } from "vitest";

declare module "vitest" {
  interface TaskMeta {
    processorMs?: number;
  }
}

const before = process.cpuUsage();

// oxlint-disable-next-line no-empty-pattern -- vitest reads the fixtures of a hook from this pattern
afterAll(({}, file) => {
  const { user, system } = process.cpuUsage(before);
  if (getPriority() === constants.priority.PRIORITY_LOW) file.meta.processorMs = (user + system) / 1_000;
});
