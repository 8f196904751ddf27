/**
 * Skips tests that need a database server that is not installed, whether the error is thrown in an import, a hook or a
 * test.
 */
import { type RunnerTask, type RunnerTestSuite, test, TestRunner } from "vitest";

const isNotInstalled = (error: unknown): boolean => (error as Error | undefined)?.name === "NotInstalled";

export default class SkippingRunner extends TestRunner {
  override async importFile(...file: Parameters<TestRunner["importFile"]>): Promise<void> {
    try {
      await super.importFile(...file);
    } catch (error) {
      if (!isNotInstalled(error)) throw error;
      // oxlint-disable-next-line vitest/no-disabled-tests, vitest/expect-expect -- stands for the tests that were never declared
      test.skip("all of its tests", () => {});
    }
  }

  override onAfterRunTask(task: RunnerTask): void {
    skipIfNotInstalled(task);
    super.onAfterRunTask(task);
  }

  override onAfterRunSuite(suite: RunnerTestSuite): Promise<void> {
    skipIfNotInstalled(suite);
    return super.onAfterRunSuite(suite);
  }
}

/** Only the first error counts. Later ones come from cleaning up what was never set up. */
function skipIfNotInstalled({ result }: RunnerTask): void {
  if (!result || !isNotInstalled(result.errors?.[0])) return;
  result.state = "skip";
  delete result.errors;
}
