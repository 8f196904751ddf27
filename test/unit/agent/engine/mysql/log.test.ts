/** A binary log of MySQL 8.4.2, whose server was killed: twelve transactions after seven in the file before it. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { countGtids } from "../../../../../agent/engine/mysql/gtid.ts";
import { readPreviousGtids, walkBinlog } from "../../../../../agent/engine/mysql/binlog.ts";
import type { NumberedTransaction } from "../../../../../agent/engine/binlog/log/newest-file.ts";

const FILE = join(import.meta.dirname, "../../../../fixtures/mysql/binlog.000002");

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-mysql-log-"));
});
afterAll(() => rmSync(directory, { recursive: true }));

test("transactions are numbered consecutively, and their byte ranges are adjacent", async () => {
  const found: NumberedTransaction[] = [];
  const { before, held, isClosed } = await walkBinlog(FILE, { onTransaction: (one) => found.push(one) });
  expect([countGtids(before), countGtids(held), isClosed]).toEqual([7, 19, false]);
  expect(countGtids(await readPreviousGtids(FILE))).toBe(7);
  expect(found.map(({ sequence }) => sequence)).toEqual(Array.from({ length: 12 }, (_, index) => 8 + index));
  expect(found.slice(1).map(({ from }) => from)).toEqual(found.slice(0, -1).map(({ to }) => to));
});

test("a file that ends inside a transaction yields only the complete transactions", async () => {
  const bytes = readFileSync(FILE);
  const ends: number[] = [];
  await walkBinlog(FILE, { onTransaction: ({ to }) => ends.push(to) });
  const cut = join(directory, "binlog.000002");
  for (let length = ends[0] ?? 0; length <= bytes.length; length += 41) {
    writeFileSync(cut, bytes.subarray(0, length));
    expect(countGtids((await walkBinlog(cut)).held)).toBe(7 + ends.filter((end) => end <= length).length);
  }
});

test("a file that is not a binary log is refused", async () => {
  const other = join(directory, "other");
  writeFileSync(other, "no binary log, but as long as the beginning of one");
  await expect(walkBinlog(other)).rejects.toThrow("does not begin as a binary log does");
});
