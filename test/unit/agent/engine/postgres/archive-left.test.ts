/** The archiving of what a former primary has left runs in the background, so nothing of it may throw. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { expect, onTestFinished, test, vi } from "vitest";
import {
  archiveLeftoverWal,
  stopArchivingLeftoverWal,
} from "../../../../../agent/engine/postgres/archive/leftover-wal.ts";
import type { PostgresOptions } from "../../../../../agent/engine/postgres/options.ts";

test("the agent survives the removal of its data directory during slow background archiving", () => {
  const dataDirectory = mkdtempSync(join(tmpdir(), "interrex-left-"));
  mkdirSync(join(dataDirectory, "pg_wal", "archive_status"), { recursive: true });
  writeFileSync(join(dataDirectory, "postgresql.conf"), "archive_mode = on\narchive_command = 'false'\n");
  for (const file of ["00000002.history", "archive_status/00000002.history.ready"])
    writeFileSync(join(dataDirectory, "pg_wal", file), "");
  const warnings: string[] = [];
  const log = pino({ level: "warn" }, { write: (line) => warnings.push(line) });
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    stopArchivingLeftoverWal(dataDirectory);
    vi.useRealTimers();
  });
  const options = { dataDirectory, configFile: null, runAs: null, log } as unknown as PostgresOptions;
  archiveLeftoverWal({ options, signal: new AbortController().signal });
  rmSync(dataDirectory, { recursive: true, maxRetries: 3 });
  vi.advanceTimersByTime(10_000);
  expect(warnings).toEqual([expect.stringContaining("ENOENT")]);
});
