/**
 * What is left of a clone that was interrupted, and what its command says while it copies.
 * Spec: RECOVER-2
 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { undoExchange } from "../../../../../agent/engine/exchange.ts";
import { parseBasebackupProgress } from "../../../../../agent/engine/postgres/rebuild/clone-command.ts";

const MOMENT = "20260102T030405678Z";

describe("a data directory", () => {
  let parent: string;
  beforeEach(() => {
    parent = mkdtempSync(join(tmpdir(), "interrex-clones-"));
  });
  afterEach(() => rmSync(parent, { recursive: true }));

  /** The name that the data directory had, and what is there afterwards. */
  function undone(...names: string[]): [string | null, string[]] {
    for (const name of names) mkdirSync(join(parent, name));
    return [undoExchange(join(parent, "main")), readdirSync(parent).toSorted()];
  }

  test.each(["diverged", "replaced"])("is renamed back if a crash has interrupted its replacement (%s)", (word) => {
    const names = [`main.${word}-20250101T000000000Z`, `main.${word}-${MOMENT}`, `main.clone-${MOMENT}`];
    expect(undone(...names)).toEqual([names[1], ["main", names[2], names[0]]]);
  });

  test("that exists is not replaced by a clone or a saved directory that lies beside it", () => {
    const names = ["main", `main.clone-${MOMENT}`, `main.diverged-${MOMENT}`];
    expect(undone(...names)).toEqual([null, names]);
  });

  test("that somebody has removed is not replaced by one that an earlier rebuild saved", () => {
    expect(undone(`main.diverged-${MOMENT}`)).toEqual([null, [`main.diverged-${MOMENT}`]]);
  });
});

test("the progress of a clone is the last figure that pg_basebackup printed", () => {
  expect(parseBasebackupProgress("waiting for checkpoint\n")).toBeNull();
  expect(parseBasebackupProgress("  512/81920 kB (0%), 0/1 tablespace\r 4096/81920 kB (5%), 0/1 tablespace\r")).toEqual(
    {
      copiedBytes: 4_194_304,
      totalBytes: 83_886_080,
    },
  );
  expect(parseBasebackupProgress("90/80 kB (100%), 1/1 tablespace")).toEqual({
    copiedBytes: 92_160,
    totalBytes: 92_160,
  });
});
