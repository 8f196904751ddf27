/** An archive whose files cannot be appended to, as in a bucket. Spec: BINLOG-1 */
import { statSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { rowsOf, SYSTEM_ID, World } from "./world.ts";

async function begin() {
  const world = await World.make("mariadb", { canAppend: false, fileBytes: 1_000_000 });
  onTestFinished(() => world.end());
  const primary = world.members[0]!;
  world.write(primary);
  const backup = world.backUp(primary);
  const sizes = new Map<string, number>();
  /** Returns how much was uploaded. */
  const round = async (count: number): Promise<number> => {
    world.write(primary, count);
    expect(await primary.settle("primary")).toMatchObject({ failure: null, isCurrent: true });
    const added = world.paths.filter((path) => !sizes.has(path));
    for (const path of added) sizes.set(path, statSync(path).size);
    return added.reduce((sum, path) => sum + sizes.get(path)!, 0);
  };
  return { world, primary, backup, round };
}

test("a small addition, or none, does not upload a large file again", async () => {
  const { round } = await begin();
  expect(await round(300)).toBeGreaterThan(40_000);
  for (const count of [1, 0, 0, 1, 1, 0]) expect(await round(count)).toBeLessThan(1_000);
});

test("many rounds leave few files, and upload each transaction a few times", async () => {
  const { world, primary, backup, round } = await begin();
  let uploaded = 0;
  for (let count = 0; count < 200; count += 1) uploaded += await round(count % 3);
  expect(world.paths.length).toBeLessThan(8);
  expect(uploaded).toBeLessThan(10 * statSync(primary.files[0]!.path).size);
  const { rows, completeToWallMs } = await world.replay(backup);
  expect(rows).toEqual(rowsOf(primary.log.slice(1)));
  expect(completeToWallMs).toBeGreaterThan(primary.log.at(-1)!.wallMs);
});

test("a recovery gets the transactions of files that were merged after it had planned", async () => {
  const { world, backup, round } = await begin();
  for (const count of [9, 3, 1]) await round(count);
  const { files } = await world.recovery.plan({ gtids: backup.gtids, systemId: SYSTEM_ID });
  await round(20);
  expect([files.length, world.paths.length]).toEqual([3, 1]);
  let { gtids } = backup;
  const counts = [];
  for (const file of files) {
    const fetched = await world.recovery.fetch(file, { gtids, into: join(world.directory, "fetched") });
    counts.push(fetched.count);
    ({ gtids } = fetched);
  }
  expect(counts).toEqual([9, 3, 1]);
});
