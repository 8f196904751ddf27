/** How the sweep chooses values, and finds a culprit among them. `test/servers/config/settings-sweep.shard.test.ts` runs it on real servers. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { bisect } from "./bisect.ts";
import { batchesOf, planOf, sampleOf, shown } from "./plan.ts";
import type { Setting } from "./settings.ts";

function setting(name: string, kind: Setting["kind"], value: string, values: string[] = []): Setting {
  return { name, kind, value, values, isOption: true };
}

describe("in the plan of a sweep over server settings", () => {
  const plan = planOf("mariadb", [
    setting("autocommit", "choice", "ON", ["OFF", "ON"]),
    setting("completion_type", "choice", "NO_CHAIN", ["NO_CHAIN", "CHAIN", "RELEASE"]),
    setting("lock_wait_timeout", "number", "86400", ["0", "31536000"]),
    setting("sort_buffer_size", "number", "2097152", ["1024", "99999999"]),
    setting("version", "fixed", "10.11"),
    setting("datadir", "text", "/var/lib/mysql"),
    setting("newly_invented", "text", ""),
  ]);
  const values = [
    "autocommit=OFF",
    "completion_type=CHAIN",
    "completion_type=RELEASE",
    "lock_wait_timeout=0",
    "lock_wait_timeout=1",
    "lock_wait_timeout=31536000",
    "sort_buffer_size=1024",
  ];

  test("every setting is tried, left out with a reason, or reported as unknown", () => {
    expect(plan.swept.flat().map(shown)).toEqual(values);
    expect(plan.leftOut.map(({ name }) => name)).toEqual(["datadir", "version"]);
    expect(plan.unknown).toEqual(["newly_invented"]);
  });

  test.each([1, 2, 3])(
    "with seed %i each value to try is in exactly one batch, and no batch has two values of one setting",
    (seed) => {
      const batches = batchesOf(plan, seed);
      expect(batches).toHaveLength(3);
      expect(batches.flat().map(shown).toSorted()).toEqual(values);
      for (const batch of batches) expect(new Set(batch.map(({ name }) => name)).size).toBe(batch.length);
      expect(batchesOf(plan, seed)).toEqual(batches);
    },
  );

  test("a sample always includes the values that once broke the agent", () => {
    const sample = sampleOf("mariadb", plan, { seed: 1, count: 1 }).map(shown);
    expect(sample).toHaveLength(2);
    expect(sample).toContain("autocommit=OFF");
  });
});

describe("in the search for the server setting that causes a failure", () => {
  const items = Array.from({ length: 100 }, (_, index) => index);

  async function search(fails: (some: number[]) => boolean, suspect?: number) {
    let attempts = 0;
    const attempt = (some: number[]) => {
      attempts += 1;
      return Promise.resolve(fails(some) ? "it fails" : null);
    };
    const culprit = await bisect(items, "it fails", attempt, (item) => item === suspect);
    return { found: culprit?.items ?? null, attempts };
  }

  test("one culprit among 100 is found in 8 attempts at most, wherever it is", async () => {
    for (const culprit of items) {
      const { found, attempts } = await search((some) => some.includes(culprit));
      expect(found).toEqual([culprit]);
      expect(attempts).toBeLessThanOrEqual(8);
    }
  });

  test("two settings that fail only together are both named", async () => {
    expect((await search((some) => some.includes(7) && some.includes(70))).found).toEqual([70, 7]);
  });

  test("a suspected setting is tried first, and the real culprit is still found if the suspicion is wrong", async () => {
    expect(await search((some) => some.includes(7), 7)).toEqual({ found: [7], attempts: 1 });
    expect((await search((some) => some.includes(7), 8)).found).toEqual([7]);
  });

  test("nothing is blamed for a failure that happens always, or cannot be reproduced", async () => {
    expect((await search(() => true)).found).toEqual([]);
    expect((await search(() => false)).found).toBeNull();
  });
});

test("the settings sweep prints its help, and refuses an unknown engine before it starts a server", () => {
  const main = fileURLToPath(new URL("main.ts", import.meta.url));
  const run = (...words: string[]) => spawnSync(process.execPath, [main, ...words], { encoding: "utf8" });
  expect(run("--help").stdout).toContain("--engine mariadb --set autocommit=OFF");
  expect(run("--engine", "oracle")).toMatchObject({ status: 1, stderr: expect.stringContaining("postgres") as string });
});
