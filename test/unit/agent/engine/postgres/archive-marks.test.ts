/** What a standby has received whole is archived by its primary. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { markReceivedAsArchived } from "../../../../../agent/engine/postgres/archive/promotion.ts";

const FILE = (number: number) => `00000001000000000000000${number}`;
/** The long header of a segment's first page: how large segments are stands in it. */
function header(): Buffer {
  const page = Buffer.alloc(8_192);
  page.writeUInt16LE(0xd110, 0);
  page.writeUInt16LE(2, 2);
  page.writeUInt32LE(1, 4);
  page.writeUInt32LE(0x1000000, 32);
  page.writeUInt32LE(8_192, 36);
  return page;
}

test.each([
  ["in the middle of a segment", "0/5000100", [3, 4]],
  ["exactly at the end of a segment", "0/5000000", [3, 4]],
])("a standby marks only completely received WAL segments as archived, if the received WAL ends %s", (_, lsn, done) => {
  const data = mkdtempSync(join(tmpdir(), "interrex-marks-"));
  onTestFinished(() => rmSync(data, { recursive: true }));
  const status = join(data, "pg_wal", "archive_status");
  mkdirSync(status, { recursive: true });
  for (const number of [2, 3, 4, 5, 6]) writeFileSync(join(data, "pg_wal", FILE(number)), header());
  writeFileSync(join(status, `${FILE(2)}.ready`), "");
  markReceivedAsArchived(data, { timeline: 1, lsn });
  expect(readdirSync(status).toSorted()).toEqual([`${FILE(2)}.ready`, ...done.map((number) => `${FILE(number)}.done`)]);
});
