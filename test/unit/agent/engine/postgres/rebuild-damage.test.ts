/** The word that tells a data directory which pg_rewind has left half done. */
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import {
  markRewindStarted,
  clearRewindMarker,
  unfinishedRewind,
} from "../../../../../agent/engine/postgres/rebuild/unfinished-rewind.ts";

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-damage-"));
  for (const path of ["data/global", "keep/first", "keep/second"])
    mkdirSync(join(directory, path), { recursive: true });
  writeFileSync(join(directory, "data/global/pg_control"), "");
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

const found = () => unfinishedRewind(join(directory, "keep"), join(directory, "data"));

// Spec: RECOVER-2
test("the marker that an interrupted pg_rewind leaves is found among unrelated files, even behind a symlink", () => {
  writeFileSync(join(directory, "keep/a-list-of-what-is-kept"), "");
  symlinkSync("nowhere", join(directory, "keep/a-link-that-leads-nowhere"));
  expect(found()).toBeNull();
  const second = join(directory, "keep/second");
  markRewindStarted(second, join(directory, "data"));
  expect(found()).toBe(second);
  renameSync(second, join(directory, "elsewhere"));
  symlinkSync("../elsewhere", second);
  expect(found()).toBe(second);
  clearRewindMarker(second);
  expect(found()).toBeNull();
});
