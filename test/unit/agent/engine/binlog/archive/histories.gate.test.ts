/** Random failovers, rebuilds, purges and losses of files. Spec: BINLOG-1, BINLOG-2, BINLOG-3, BINLOG-4 */
import { existsSync, rmSync, statSync, truncateSync } from "node:fs";
import { basename } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { seededRandom } from "../../../../../sim/simulator/random.ts";
import { type EngineName, type Member, rowsOf, SYSTEM_ID, World, type Written } from "./world.ts";

const SEEDS = Number(process.env["ARCHIVE_SEEDS"] ?? 5);
const STEPS = 70;

/** Whatever the archive claims is true of `line`, and a recovery applies a beginning of it. */
async function expectTrue(world: World, line: readonly Written[]): Promise<void> {
  for (const backup of world.backups) {
    const { rows, completeToWallMs, gap } = await world.replay(backup);
    if (backup.log.some((each, at) => line[at] !== each)) {
      expect({ rows, completeToWallMs, gap }).toEqual({ rows: [], completeToWallMs: null, gap: expect.any(String) });
      continue;
    }
    const rest = line.slice(backup.log.length);
    expect(rows).toEqual(rowsOf(rest.slice(0, rows.length)));
    expect(rest[rows.length]?.wallMs ?? Infinity).toBeGreaterThanOrEqual(completeToWallMs ?? 0);
  }
}

async function expectSound(engine: EngineName, seed: number): Promise<void> {
  const random = seededRandom(seed);
  const below = (count: number) => Math.floor(random.next() * count);
  const world = await World.make(engine, { canAppend: seed % 2 === 0 });
  onTestFinished(() => world.end());
  let primary = world.members[0]!;
  /** Former primaries that do not know it yet. */
  const stale = new Set<Member>();
  /** The log of each timeline's primary. */
  const lines = new Map([[1, primary.log]]);
  const present = () => lines.get(Number.parseInt(basename(world.paths.at(-1) ?? "0"), 10));
  world.write(primary);
  world.backUp(primary);
  await primary.settle("primary");
  for (let step = 0; step < STEPS; step += 1) {
    const member = world.members[below(3)]!;
    const isWriter = member === primary || stale.has(member);
    const deed = below(20);
    if (deed < 7 && isWriter) world.write(member, 1 + below(4));
    else if (deed < 7) world.follow(member, primary, 1 + below(12));
    else if (deed < 12) await member.round(isWriter ? "primary" : "other");
    else if (deed === 12) member.rotate();
    else if (deed === 13) await member.restartAgent();
    else if (deed === 14 && member.log.length > 0) world.backUp(member);
    else if (deed === 15) stale.delete(member);
    else if (deed === 16 && below(3) === 0) member.purge();
    else if (deed === 17) {
      const path = world.paths[below(world.paths.length - 1)];
      if (path !== undefined && world.paths.length > 1) (below(2) ? rmSync : truncateSync)(path);
    } else if (deed > 17 && !isWriter && member.log.length > 0) {
      lines.set(primary.timeline, [...primary.log]);
      stale.add(primary);
      primary = member;
      world.promote(primary);
    }
    for (const writer of [primary, ...stale]) lines.set(writer.timeline, writer.log);
    for (const [timeline, log] of lines) lines.set(timeline, [...log]);
    if (step % 10 === 9 && world.paths.every((path) => statSync(path).size > 0))
      await expectTrue(world, present() ?? []);
  }

  // Every transaction that is in some member's log gets into the archive.
  for (let turn = 0; turn < 4; turn += 1)
    for (const member of [primary, ...world.members]) {
      await member.restartAgent();
      await member.settle(member === primary ? "primary" : "other");
    }
  const { seen, failure } = await primary.settle("primary");
  expect(failure).toBeNull();
  await expectTrue(world, primary.log);
  const isLogged = (at: number) =>
    world.members.some(({ log, files }) => at >= files[0]!.after && log[at] === primary.log[at]);
  for (const backup of world.backups.filter(({ log }) => log.every((each, at) => primary.log[at] === each))) {
    const { rows, gap } = await world.replay(backup);
    const reached = backup.log.length + rows.length;
    expect([gap === null, gap !== null && isLogged(reached)]).toEqual([reached === primary.log.length, false]);
    expect(gap === null ? seen?.gap : null).toBeNull();
  }

  const kept = world.backups.filter(() => below(2) === 0);
  const replays = async () => {
    const all = [];
    for (const backup of kept) all.push((await world.replay(backup)).rows);
    return all;
  };
  const before = await replays();
  await world.recovery.prune(kept.map(({ gtids }) => ({ gtids, systemId: SYSTEM_ID })));
  expect([await replays(), existsSync(world.archive)]).toEqual([before, true]);
}

for (const engine of ["mariadb", "mysql"] as const)
  test.each(Array.from({ length: SEEDS }, (_, seed) => seed + 1))(
    `${engine}, seed %i: a recovery from the binary log archive follows the history that survived failovers, up to the first gap`,
    (seed) => expectSound(engine, seed),
    180_000,
  );
