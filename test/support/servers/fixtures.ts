/** `test` for whole dataservices: everything that it puts up is taken down again, and a run that leaves something fails. */
import { onTestFinished, test as base } from "vitest";
import { Stage } from "../harness/stage.ts";
import type { Database } from "../harness/database.ts";

export const test = base
  /** One for all tests of a file. */
  .extend("stage", { scope: "file" }, ({}, { onCleanup }) => openStage(onCleanup))
  /** One for each test: it meets nothing that another has left. */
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
