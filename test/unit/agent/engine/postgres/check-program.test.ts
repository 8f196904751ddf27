/** The check of `bin_directory`. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { POSTGRES_HOST_REQUIREMENTS } from "../../../../../agent/engine/postgres/check/host.ts";
import type { PostgresOptions } from "../../../../../agent/engine/postgres/options.ts";
import { checkToJson, failing, evaluateRequirements } from "../../../../../agent/engine/requirements.ts";

test.each([
  ["fails is a failure", "exit 1", "fail", /set bin_directory/],
  ["is slow is only a warning", "exec sleep 60", "warning", /^could not be checked: .* timed out$/],
])("--check runs the postgres program in bin_directory: a program that %s", async (_, script, level, detail) => {
  const binDirectory = mkdtempSync(join(tmpdir(), "interrex-program-"));
  onTestFinished(() => rmSync(binDirectory, { recursive: true }));
  writeFileSync(join(binDirectory, "postgres"), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const rows = POSTGRES_HOST_REQUIREMENTS.filter(({ code }) => code === "server-program");
  expect(
    (await evaluateRequirements(rows, { binDirectory } as PostgresOptions, failing)).map(checkToJson),
  ).toMatchObject([{ level, detail: expect.stringMatching(detail) }]);
});
