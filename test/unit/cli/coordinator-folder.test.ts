/** The folder of a self-hosted coordinator, as an operator or a package may have made it beforehand. */
import { chmodSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { makeFolder, makeLock } from "../../../selfhost/runtime/data-folder.ts";
import { isLocked } from "../../../selfhost/runtime/workerd.ts";

let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rex-folder-"));
  chmodSync(folder, 0o755);
});

afterEach(() => rmSync(folder, { recursive: true, force: true }));

test("the coordinator's lock file gets mode 0600, even if an earlier version created it", () => {
  const lock = join(folder, "lock");
  const mode = () => statSync(lock).mode & 0o777;
  makeLock(lock);
  expect(mode()).toBe(0o600);
  chmodSync(lock, 0o644);
  makeLock(lock);
  expect([mode(), isLocked(lock)]).toEqual([0o600, false]);
});

test("if the coordinator's folder cannot be created, the error gives its path and a remedy", () => {
  const file = join(folder, "file");
  writeFileSync(file, "");
  expect(() => makeFolder(join(file, "data"))).toThrow(
    /^\S+\/file\/data cannot be written \(ENOTDIR\): make its folder/,
  );
  expect(() => makeFolder("/proc/none/data")).toThrow("/proc/none/data cannot be written (ENOENT)");
  makeFolder(join(folder, "several", "levels"));
  expect(statSync(join(folder, "several")).mode & 0o777).toBe(0o700);
  expect(() => makeLock(join(file, "lock"))).toThrow(/^\S+\/file\/lock cannot be written \(ENOTDIR\): make its folder/);
});
