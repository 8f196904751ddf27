/** Single cases of the archive. Spec: BINLOG-1, BINLOG-2, BINLOG-3, BINLOG-4 */
import { appendFileSync, cpSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { Archive } from "../../../../../../agent/backup/binlog/archive/read.ts";
import { parseEvent } from "../../../../../../agent/engine/binlog/log/events.ts";
import {
  parseBeginEvent,
  parsePreviousGtids,
  buildPreviousGtidsBody,
} from "../../../../../../agent/engine/mysql/binlog.ts";
import { formatGtidSet } from "../../../../../../agent/engine/mysql/gtid.ts";
import { bytesOf, type EngineName, type Member, rowsOf, SYSTEM_ID, World } from "./world.ts";

async function begin(engine: EngineName, options = {}) {
  const world = await World.make(engine, options);
  onTestFinished(() => world.end());
  const [a, b] = world.members as [Member, Member];
  world.write(a);
  const backup = world.backUp(a);
  world.write(a, 2);
  await a.settle("primary");
  const expectWhole = async (primary = a) =>
    expect(await world.replay(backup)).toMatchObject({ gap: null, rows: rowsOf(primary.log.slice(1)) });
  return { world, a, b, backup, expectWhole };
}

describe.each(["mariadb", "mysql"] as const)("the binary log archive of %s", (engine) => {
  test("an idle primary extends the time range that can be recovered, without adding a file to the archive", async () => {
    const { world, a, backup } = await begin(engine);
    for (let round = 0; round < 5; round += 1) await a.round("primary");
    const toWallMs = world.tick() + 1_000;
    expect((await a.round("primary")).seen?.windows).toEqual([{ fromWallMs: backup.wallMs, toWallMs }]);
    expect(world.paths).toHaveLength(1);
  });

  test("a transaction is archived only when it is complete, however large it is", async () => {
    const { world, a, backup } = await begin(engine);
    const large = { ...world.next(a), row: "x".repeat(3_000_000) };
    const bytes = bytesOf(engine, large);
    appendFileSync(a.files[0]!.path, bytes.subarray(0, -5));
    await a.settle("primary");
    expect((await world.replay(backup)).rows).toHaveLength(2);
    appendFileSync(a.files[0]!.path, bytes.subarray(-5));
    await a.settle("primary");
    expect((await world.replay(backup)).rows.at(-1)).toHaveLength(large.row.length);
  });

  test.each([false, true])("a corrupted file is refused, and then replaced (compressed: %s)", async (isCompressed) => {
    const { world, a, backup, expectWhole } = await begin(engine, { isCompressed });
    world.write(a);
    await a.settle("primary");
    await a.round("primary");
    await expectWhole();
    const bytes = readFileSync(world.paths[0]!);
    bytes[bytes.length - 10]! ^= 1;
    writeFileSync(world.paths[0]!, bytes);
    await expect(world.replay(backup)).rejects.toThrow("is damaged");
    expect((await a.round("primary")).warnings).toEqual([expect.stringContaining("its checksum is wrong")]);
    await expectWhole();
  });

  test("a truncated file counts as a gap, and a killed agent's partial append is ignored", async () => {
    const { world, a, backup, expectWhole } = await begin(engine);
    appendFileSync(world.paths[0]!, "half a transaction");
    await expectWhole();
    truncateSync(world.paths[0]!, 300);
    expect(await world.replay(backup)).toMatchObject({ rows: [], gap: "the archive lacks transactions 2 to 3" });
    await a.settle("primary");
    await expectWhole();
  });

  test("a truncated archive file is repaired from a replica's own binary log when the primary has purged its copy", async () => {
    const { world, a, b, expectWhole } = await begin(engine);
    world.follow(b, a);
    a.rotate();
    a.purge();
    truncateSync(world.paths[0]!, 300);
    await b.settle("other");
    await expectWhole();
    world.write(a);
    await a.settle("primary");
    await expectWhole();
  });

  test("a gap that no binary log can fill is reported until there is a new backup", async () => {
    const { world, a } = await begin(engine);
    world.write(a, 2);
    a.rotate();
    a.purge();
    expect((await a.settle("primary")).seen?.gap).toBe("the archive lacks transactions 4 to 5");
    world.backUp(a);
    expect((await a.settle("primary")).seen).toMatchObject({ gap: null, windows: [{}, {}] });
  });

  test("a transaction dated in the future neither ends a replay early nor extends the time range that can be recovered", async () => {
    const { world, a, backup } = await begin(engine);
    a.append({ ...world.next(a), wallMs: (Math.floor(Date.now() / 1_000) + 3_600) * 1_000 });
    world.write(a);
    const untilWallMs = world.tick();
    world.write(a);
    await a.settle("primary");
    const { rows, completeToWallMs } = await world.replay(backup, untilWallMs);
    expect(rows).toEqual(rowsOf(a.log.slice(1, -1)));
    expect(completeToWallMs).toBeLessThan(world.tick());
  });

  test("archiving reports a failure if the binary log is encrypted, or if the backup directory is missing, which it does not create", async () => {
    const { world, a } = await begin(engine);
    a.rotate();
    writeFileSync(a.files[1]!.path, Buffer.alloc(600, 0xfd));
    expect(await a.settle("primary")).toMatchObject({
      isCurrent: false,
      failure: expect.stringContaining("encrypted"),
    });
    rmSync(world.backupDirectory, { recursive: true });
    expect((await a.round("primary")).failure).toContain("no such file or directory");
    expect(readdirSync(world.directory)).not.toContain("backups");
  });

  test("another dataservice's files are neither replayed nor deleted", async () => {
    const { world, a, backup } = await begin(engine);
    const other = join(world.archive, "../8");
    cpSync(world.archive, other, { recursive: true });
    world.write(a, 12);
    await a.settle("primary");
    const place = { engine, backupDirectory: world.backupDirectory, runAs: null };
    const archive = new Archive(place, AbortSignal.timeout(60_000));
    await expect(archive.plan({ gtids: backup.gtids, systemId: null })).rejects.toThrow("several dataservices");
    expect((await archive.prune([{ gtids: world.backUp(a).gtids, systemId: SYSTEM_ID }])).files).toBeGreaterThan(0);
    expect([world.paths.length, readdirSync(other).length]).toEqual([1, 1]);
  }, 60_000);
});

test("MariaDB: a transaction after a jump in the GTID sequence numbers is archived from the primary's log, but not from a replica's", async () => {
  const { world, a, b, backup, expectWhole } = await begin("mariadb");
  const next = world.next(a);
  a.append({ ...next, gtid: { ...next.gtid, number: 10 } });
  world.follow(b, a);
  await b.settle("other");
  expect((await world.replay(backup)).rows).toHaveLength(2);
  await a.settle("primary");
  await expectWhole();
});

test("MariaDB: transactions of a second GTID domain are replayed in their original order", async () => {
  const { world, a, expectWhole } = await begin("mariadb");
  for (const number of [1, 2, 1]) {
    a.rotate();
    a.append({ ...world.next(a), gtid: { source: "5-1", number } });
    await a.settle("primary");
    await expectWhole();
    if (number === 2) world.write(a);
  }
});

test("MySQL: a backup with an errant transaction still gets all of the primary's transactions replayed", async () => {
  const { world, a, b } = await begin("mysql");
  world.follow(b, a);
  for (const number of [1, 2, 3])
    b.append({ ...world.next(b), gtid: { source: "eeeeeeee-0000-0000-0000-000000000000", number } });
  world.write(a, 12);
  await a.settle("primary");
  expect((await world.replay(world.backUp(b))).rows).toEqual(rowsOf(a.log.slice(3)));
});

test("MySQL: GTIDs with tags are read, and written, as version 8.4 does", () => {
  const eventWith = (type: number, body: string) =>
    parseEvent(Buffer.concat([Buffer.alloc(19, type), Buffer.from(body, "hex")]));
  const tagged =
    "028a00000002a902a902a902a902fd03fd030102fd0300000000000000020403171106087a7a5f3908080a180c7f704862ebcb63060e7f40222018240a061081041293d009";
  const uuid = "aaaaaaaa-ffff-80ff-0000-000000000001";
  expect(parseBeginEvent(eventWith(42, tagged))).toEqual({
    uuid: `${uuid}:zz_9`,
    number: 70_000,
    wallMs: 1_700_000_000_123.456,
    length: 288,
  });
  const before =
    "010200000000000137d51a4403c911f2a0cb02fc0000000100010000000000000001000000000000000400000000000000aaaaaaaaffff80ff0000000000000001087a7a5f39010000000000000070110100000000007111010000000000";
  const set = parsePreviousGtids(eventWith(35, before).bytes);
  expect(formatGtidSet(set)).toBe(`37d51a44-03c9-11f2-a0cb-02fc00000001:1-3,${uuid}:zz_9:70000`);
  expect(buildPreviousGtidsBody(set).toString("hex")).toBe(before);
});
