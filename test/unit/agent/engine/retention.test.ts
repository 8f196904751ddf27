/** Which saved directories an agent deletes. Spec: REBUILD-5 */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  statfsSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test } from "vitest";
import { listRemovableParts } from "../../../../agent/engine/postgres/rebuild/parts.ts";
import { Retention } from "../../../../agent/engine/retention.ts";

let home: string;
const at = (name: string) => join(home, name);
const moment = (n: number) => `2026010${n}T000000000Z`;
const old = (n: number) => at(`data.diverged-${moment(n)}`);
const left = () => [1, 2, 3, 4, 5].filter((n) => existsSync(old(n)));

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), "interrex-retention-"));
  mkdirSync(at("data"));
});
afterEach(() => rmSync(home, { recursive: true }));

const started = () =>
  new Retention({
    dataDirectory: at("data"),
    keepDirectory: at("kept"),
    count: 2,
    listExternalParts: (each) => listRemovableParts(each, at("data")),
    log: pino({ enabled: false }),
  });

/** Each by an agent that has just started. */
async function rebuild(
  n: number,
  { held = [] as string[], acknowledged = [] as string[], incarnation = `${n}`, path = old(n) } = {},
): Promise<Retention> {
  const retention = started();
  await retention.wrapRebuild({ incarnation, held, acknowledged }, async ({ register, ensureSpace }) => {
    await ensureSpace(at("data"));
    await register(path);
    mkdirSync(path);
    return { ok: true };
  });
  await retention.pruning;
  return retention;
}

test("of the data directories that rebuilds have saved, the newest are kept, and so is one that an operator made", async () => {
  mkdirSync(old(1));
  for (const n of [2, 3, 4, 5]) await rebuild(n);
  expect(left()).toEqual([1, 4, 5]);
});

test("a saved data directory with lost writes is kept and reported through later rebuilds, until the loss is acknowledged", async () => {
  const losses = [{ incarnation: "1", wallMs: expect.any(Number), paths: [old(1)] }];
  expect((await rebuild(1, { held: ["1"] })).losses).toEqual(losses);
  for (const n of [2, 3, 4]) await rebuild(n);
  expect([left(), started().losses]).toEqual([[1, 3, 4], losses]);
  expect((await rebuild(5, { acknowledged: ["1"] })).losses).toBeUndefined();
  expect(left()).toEqual([4, 5]);
});

test("repeated attempts at one rebuild do not delete the data directory that the first attempt saved", async () => {
  for (const n of [1, 2, 3]) await rebuild(n, { incarnation: "same" });
  expect(left()).toEqual([1, 2, 3]);
});

test("a rebuild whose clone would not fit on the disk is refused, and the newest saved data directory is kept", async () => {
  for (const n of [1, 2]) await rebuild(n);
  const { blocks, bsize } = statfsSync(home);
  writeFileSync(at("data/sparse"), "");
  truncateSync(at("data/sparse"), blocks * bsize);
  await expect(rebuild(3)).rejects.toThrow(/would fill the disk of .*: it needs \d+ MB more/);
  expect(left()).toEqual([2]);
});

test("no saved data directory is deleted on the basis of a damaged list, or outside the expected directories", async () => {
  await rebuild(1);
  writeFileSync(at("kept/automatic-rebuilds.json"), "[{");
  const path = at(`other.diverged-${moment(2)}`);
  await rebuild(2, { path });
  for (const n of [3, 4, 5]) await rebuild(n);
  expect([left(), existsSync(path)]).toEqual([[1, 4, 5], true]);
});

test("deleting a data directory that a rebuild saved also deletes its tablespaces, unless an operator made them or the server uses them", async () => {
  await rebuild(1);
  const spaces = [`cloned.${moment(1)}`, "original", `used.${moment(1)}`].map(at);
  for (const path of [...spaces, join(old(1), "pg_tblspc")]) mkdirSync(path);
  spaces.forEach((path, oid) => symlinkSync(path, join(old(1), "pg_tblspc", `${oid}`)));
  symlinkSync(spaces[2]!, at("data/pg_wal"));
  for (const n of [2, 3]) await rebuild(n);
  expect(spaces.map((path) => existsSync(path))).toEqual([false, true, true]);
});
