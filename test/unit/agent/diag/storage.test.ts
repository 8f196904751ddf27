import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { assertResponsive } from "../../../../agent/tools/diag/server.ts";

test("a data directory whose files hang is reported as unresponsive, but a missing one is not", async () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-diag-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "postgresql.conf"), "");
  await expect(assertResponsive(directory)).resolves.toBe(true);
  await expect(assertResponsive(join(directory, "missing"))).resolves.toBe(true);
  execFileSync("mkfifo", [join(directory, "postgresql.auto.conf")]);
  await expect(assertResponsive(directory, 200)).rejects.toThrow("does not answer");
});
