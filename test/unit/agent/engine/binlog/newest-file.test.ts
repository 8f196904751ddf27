/** The newest file of a binary log is read while it grows, and on from there when its server is dead. */
import {
  appendFileSync,
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { LogStart, listLogFiles } from "../../../../../agent/engine/binlog/log/files.ts";
import { primaryServerId } from "../../../../../agent/engine/binlog/replication/server-id.ts";
import {
  NewestFile,
  type LogScan,
  type NumberedTransaction,
} from "../../../../../agent/engine/binlog/log/newest-file.ts";
import { LogTail, type LogWalker } from "../../../../../agent/engine/binlog/log/tail.ts";
import { MARIADB } from "../../../../../agent/engine/mariadb/engine.ts";
import type { DeadServer } from "../../../../../agent/engine/binlog/probe/log-reader.ts";
import { MYSQL } from "../../../../../agent/engine/mysql/engine.ts";

const RECORDED = join(import.meta.dirname, "../../../../fixtures/mysql/binlog.000002");
const [FORMAT, LIST, GTID, ROW, COMMIT, STOP, ROTATE] = [15, 163, 162, 30, 16, 3, 4];
const SERVER = primaryServerId(3);
const noRemote = () => expect.unreachable("a dead server is compared with nobody");

let dataDirectory: string;
let file: string;
let dead: DeadServer;
beforeEach(() => {
  dataDirectory = mkdtempSync(join(tmpdir(), "interrex-newest-"));
  mkdirSync(join(dataDirectory, "logs"));
  file = join(dataDirectory, "logs", "binlog.000002");
  // As servers write it with `log_bin = logs/binlog`.
  writeFileSync(join(dataDirectory, "logs", "binlog.index"), "logs/binlog.000002\n");
  const logIndex = join(dataDirectory, "logs", "binlog.index");
  const kept = {
    upstream: null,
    awaited: 0,
    showsCommits: false,
    countedWith: null,
    relayIndex: null,
    purged: "",
    compared: { lacked: "", shared: "", unlogged: "" },
    ownWrite: "",
    hasLogGap: false,
    hadGtids: "",
    wroteUnlogged: false,
    endedDelayS: 0,
  };
  dead = { ...kept, dataDirectory, logIndex, systemId: "7" };
});
afterEach(() => rmSync(dataDirectory, { recursive: true }));

/** An event of MariaDB without a checksum. */
function event(type: number, body: Buffer): Buffer {
  const header = Buffer.alloc(19);
  header.writeUInt8(type, 4);
  header.writeUInt32LE(SERVER, 5);
  header.writeUInt32LE(header.length + body.length, 9);
  return Buffer.concat([header, body]);
}

function gtid(sequence: number): Buffer {
  const body = Buffer.alloc(13);
  body.writeBigUInt64LE(BigInt(sequence));
  return body;
}

/** The file begins after transaction 4, and has rows of a megabyte. */
const HEAD = Buffer.concat([Buffer.from("fe62696e", "hex"), event(FORMAT, Buffer.alloc(80))]);
const START = Buffer.concat([HEAD, event(LIST, listOf(4))]);
const END = event(STOP, Buffer.alloc(0));

function listOf(sequence: number): Buffer {
  const list = Buffer.alloc(4 + 16);
  list.writeUInt32LE(1);
  list.writeUInt32LE(SERVER, 8);
  list.writeBigUInt64LE(BigInt(sequence), 12);
  return list;
}

function transaction(sequence: number): Buffer {
  const row = event(ROW, Buffer.alloc(1_048_576, sequence));
  return Buffer.concat([event(GTID, gtid(sequence)), row, event(COMMIT, Buffer.alloc(8))]);
}

// Spec: SWITCH-4
test("the part of a binary log that the agent read while the server ran is not read again after the server dies", async () => {
  const log = MARIADB.logReader("db1", noRemote);
  const bytes = Buffer.concat([START, transaction(5), transaction(6), transaction(7), END]);
  const looks = [START.length, START.length + 9, 1_500_000, 2_500_000];
  for (const [index, end] of looks.entries()) {
    appendFileSync(file, bytes.subarray(looks[index - 1] ?? 0, end));
    await log.newest.readAhead(dead.logIndex, dataDirectory);
  }
  appendFileSync(file, bytes.subarray(looks.at(-1)));
  const whole = await MARIADB.logReader("db1", noRemote).readDead(dead);
  expect(whole).toMatchObject({ isClosed: true, position: { timeline: 3, lsn: "0/7" } });
  // Whoever reads the first transaction again stops here.
  const opened = openSync(file, "r+");
  writeSync(opened, Buffer.alloc(100), 0, 100, START.length);
  closeSync(opened);
  expect(await log.readDead(dead)).toEqual(whole);
});

test("a new binary log file with the name of an old one, as after RESET MASTER, is read from its start", async () => {
  const log = MARIADB.logReader("db1", noRemote);
  writeFileSync(file, Buffer.concat([START, transaction(5)]));
  await log.newest.readAhead(dead.logIndex, dataDirectory);
  rmSync(file);
  writeFileSync(file, Buffer.concat([START, transaction(6), transaction(7)]));
  expect(await log.readDead(dead)).toMatchObject({ isClosed: false, position: { lsn: "0/7" } });
  expect(log.newest.findBookmarkBefore(5)).toEqual({ file, at: START.length, after: 5 });
});

test.each([
  ["beside an index that was moved with it", "logs", "./binlog.000002", "logs/binlog.000002"],
  ["in the data directory, with an index elsewhere", "elsewhere", "./binlog.000002", "binlog.000002"],
  ["at the absolute path in the index", "logs", "/other/binlog.000002", "/other/binlog.000002"],
])(
  "the agent finds a binary log file from its index file, if the log file lies %s",
  async (_, folder, line, expected) => {
    writeFileSync(file, START);
    mkdirSync(join(dataDirectory, "elsewhere"));
    const index = join(dataDirectory, folder, "binlog.index");
    writeFileSync(index, `${line}\n`);
    expect(await listLogFiles(index, dataDirectory)).toEqual([resolve(dataDirectory, expected)]);
  },
);

test("a binary log with a large newest file counts as quick to read only after the agent has read that file in advance", async () => {
  const log = MARIADB.logReader("db1", noRemote);
  writeFileSync(file, Buffer.concat([START, ...Array.from({ length: 9 }, (_, index) => transaction(5 + index))]));
  expect(await log.newest.isQuickToRead(dead.logIndex, dataDirectory)).toBe(false);
  await log.newest.readAhead(dead.logIndex, dataDirectory);
  expect(await log.newest.isQuickToRead(dead.logIndex, dataDirectory)).toBe(true);
});

test("a log that ends with a rotation to a missing file does not count as cleanly closed", async () => {
  const next = event(ROTATE, Buffer.from("\x04\0\0\0\0\0\0\0binlog.000003", "latin1"));
  writeFileSync(file, Buffer.concat([START, transaction(5), next]));
  expect(await MARIADB.logReader("db1", noRemote).readDead(dead)).toMatchObject({
    isClosed: false,
    position: { lsn: "0/5" },
  });
});

test("the position at which the binary log begins is read again after the server has begun a new log with the same file names", async () => {
  const start = new LogStart(MARIADB.numberBefore);
  for (const before of [4, 9]) {
    rmSync(file, { force: true });
    writeFileSync(file, Buffer.concat([HEAD, event(LIST, listOf(before))]));
    expect(await start.find(dead.logIndex, dataDirectory)).toBe(before);
  }
});

test.each([
  ["a system error is transient, and reading continues", { code: "EMFILE" }, [null, 10, 10, 30]],
  ["a file that cannot be parsed is not read again while its server runs", {}, [null, 10]],
])("when the agent gets an error while reading the binary log in advance, %s", async (_, error, expected) => {
  const sinces: (number | null)[] = [];
  const readOn = async (_file: string, since: LogScan<null> | null): Promise<LogScan<null>> => {
    sinces.push(since?.completeTo ?? null);
    if (sinces.length === 2) throw Object.assign(new Error("not now"), error);
    return { held: null, isClosed: false, completeTo: 10 * sinces.length };
  };
  const newest = new NewestFile(readOn);
  writeFileSync(file, START);
  for (let look = 0; look < 4; look += 1) await newest.readAhead(dead.logIndex, dataDirectory);
  expect(sinces).toEqual(expected);
});

// Spec: CHOOSE-10
test("the agent finds the last transactions of a binary log, which a replica lacks, without reading the earlier transactions", async () => {
  const log = MARIADB.logReader("db1", noRemote);
  writeFileSync(file, Buffer.concat([START, transaction(5), transaction(6), transaction(7), transaction(8)]));
  await log.newest.readAhead(dead.logIndex, dataDirectory);
  const files = await listLogFiles(dead.logIndex, dataDirectory);
  const seen: number[] = [];
  const walk: LogWalker = (path, onTransaction, from) =>
    MARIADB.walk(dataDirectory)(
      path,
      (one) => {
        seen.push(one.sequence);
        onTransaction(one);
      },
      from,
    );
  const tail = await LogTail.find(files, 6, walk, log.newest.findBookmarkBefore(6));
  expect(seen).toEqual([7, 8]);
  const expected = Buffer.concat([HEAD, transaction(7), transaction(8)]);
  expect((await tail.read(0, 2 * expected.length)).equals(expected)).toBe(true);

  const next = join(dataDirectory, "logs", "binlog.000003");
  writeFileSync(next, Buffer.concat([HEAD, event(LIST, listOf(8)), transaction(9)]));
  appendFileSync(dead.logIndex, "logs/binlog.000003\n");
  await log.newest.readAhead(dead.logIndex, dataDirectory);
  seen.length = 0;
  await LogTail.find(await listLogFiles(dead.logIndex, dataDirectory), 7, walk, log.newest.findBookmarkBefore(7));
  expect(seen).toEqual([9, 8]);
});

test("MySQL's transactions get the same numbers wherever the scan starts", async () => {
  const bytes = readFileSync(RECORDED);
  const log = MYSQL.logReader("db1", noRemote);
  const walk = MYSQL.walk(dataDirectory);
  const all: NumberedTransaction[] = [];
  writeFileSync(file, bytes);
  await walk(file, (one) => all.push(one), null);
  for (const { sequence, from } of all) {
    const found: NumberedTransaction[] = [];
    await walk(file, (one) => found.push(one), { file, at: from, after: sequence - 1 });
    expect(found).toEqual(all.slice(all.findIndex((one) => one.sequence === sequence)));
  }
  rmSync(file);
  for (let end = 0; end < bytes.length; end += 400) {
    appendFileSync(file, bytes.subarray(end, end + 400));
    await log.newest.readAhead(dead.logIndex, dataDirectory);
  }
  expect(await log.readDead(dead)).toEqual(await MYSQL.logReader("db1", noRemote).readDead(dead));
});
