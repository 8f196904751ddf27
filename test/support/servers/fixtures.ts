/**
 * Vitest's `test` with fixtures for whole dataservices. Everything that they start is removed again, and a run that
 * leaves something behind fails.
 */
import { onTestFinished, test as base } from "vitest";
import { Stage } from "../harness/stage.ts";
import type { Database } from "../harness/database.ts";

export const test = base
  /** A stage that all tests of a file share. */
  .extend("stage", { scope: "file" }, ({}, { onCleanup }) => openStage(onCleanup))
  /** A separate stage for each test, so that it sees nothing that another test has left. */
  .extend("ownStage", ({}, { onCleanup }) => openStage(onCleanup));

/** Like `ownStage`, for any engine. Call it inside a test. */
export function stageForTest(database: Database): Promise<Stage> {
  return openStage(onTestFinished, database);
}

async function openStage(onCleanup: (cleanup: () => Promise<void>) => void, database?: Database): Promise<Stage> {
  const stage = await Stage.open(() => {}, database);
  onCleanup(async () => {
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });
  return stage;
}
