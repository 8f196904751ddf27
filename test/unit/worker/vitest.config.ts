import { cloudflareTest } from "@cloudflare/vitest-plugin";
import { defineConfig } from "vitest/config";

const ROOT = new URL("../../../", import.meta.url).pathname;

export default defineConfig({
  root: ROOT,
  plugins: [
    cloudflareTest({
      wrangler: { configPath: `${ROOT}wrangler.toml` },
      miniflare: {
        bindings: {
          ADMIN_TOKEN: "administrator-of-the-tests",
          SECRET: "secret-of-the-tests-only",
          ALLOW_INSECURE_WEBHOOKS: "true",
          // How long the fuzzing continues: a Worker has no environment of its own.
          FUZZ_RUNS: process.env["FUZZ_RUNS"] ?? "",
        },
      },
    }),
  ],
  test: {
    name: "worker",
    include: ["test/unit/worker/**/*.test.ts"],
    globalSetup: [`${ROOT}test/unit/worker/receiver-setup.ts`],
    // Loading the Worker takes longer than most files' tests. The fixtures empty the storage after each test.
    isolate: false,
    testTimeout: 30_000,
  },
});
