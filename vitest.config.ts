import { defineConfig } from "vitest/config";
import { LIVE } from "./test/support/runner/suites.ts";

const PACKAGES = "test/system/packages/**/*.test.ts";

export default defineConfig({
  test: {
    projects: [
      {
        test: {
          name: "unit",
          include: ["test/**/*.test.ts"],
          exclude: [...LIVE, PACKAGES, "test/unit/worker/**"],
          setupFiles: ["test/support/runner/cpu-time.ts"],
          testTimeout: 30_000,
        },
      },
      "./test/unit/worker/vitest.config.ts",
      {
        test: {
          name: "package",
          include: [PACKAGES],
          testTimeout: 60_000,
          hookTimeout: 120_000,
        },
      },
      {
        test: {
          name: "live",
          include: LIVE,
          // Real servers: one file at a time. `test/support/runner/main.ts` runs several such lanes.
          fileParallelism: false,
          // Each file has a vitest of its own, which would otherwise spend seconds on transforming the same sources.
          fsModuleCache: true,
          globalSetup: ["test/support/runner/servers.ts"],
          runner: "test/support/runner/skipping.ts",
          setupFiles: ["test/support/servers/report-failures.ts", "test/support/servers/pace.ts"],
          // The end of a run has only a failure's first line, which should show why an outcome was not ok.
          chaiConfig: { truncateThreshold: 400 },
          // Longer than any wait in a test, which says better what is missing.
          testTimeout: 300_000,
          hookTimeout: 300_000,
        },
      },
    ],
  },
});
