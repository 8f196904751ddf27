/** Spec: APPLY-3 */
import { chownSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Scratch } from "../../../../agent/engine/config/scratch.ts";

const NOBODY = 65_534;

test.runIf(process.getuid?.() === 0)(
  "a new temporary server's start removes the scratch directory that a killed agent left, but not one that another account owns",
  async () => {
    const parent = mkdtempSync(join(tmpdir(), "interrex-scratch-"));
    vi.stubEnv("TMPDIR", parent);
    onTestFinished(() => {
      vi.unstubAllEnvs();
      rmSync(parent, { recursive: true });
    });
    const place = {
      dataDirectory: parent,
      runAs: null,
      buildCommand: (file: string, args: string[]) => ({ file, args }),
    };
    const trial = () => Scratch.with(place, new AbortController().signal, async ({ directory }) => directory);
    const left = await trial();
    const foreign = `${left}-foreign`;
    for (const path of [left, foreign]) mkdirSync(path);
    chownSync(foreign, NOBODY, NOBODY);
    await trial();
    expect(readdirSync(parent)).toEqual([basename(foreign)]);
  },
);
