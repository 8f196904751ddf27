/** The parsers of WAL, binary logs, the servers' messages and the tools' output. */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { redactPasswords, redactSecrets } from "#shared/domain/secret-text.ts";
import { extractWarnings } from "#shared/domain/warnings.ts";
import { LogFile } from "../../../../agent/backup/binlog/archive/log-file.ts";
import { MARIADB_LOG } from "../../../../agent/backup/mariadb/archive.ts";
import { MYSQL_LOG } from "../../../../agent/backup/mysql/archive.ts";
import { readLastCommitTime } from "../../../../agent/backup/postgres/last-commit.ts";
import { changesNoData, withoutValues } from "../../../../agent/engine/binlog/errant/statements.ts";
import { buildGtidListBody, walkLog } from "../../../../agent/engine/mariadb/binlog.ts";
import { describeDamage, listBackupWarnings } from "../../../../agent/engine/mariadb/copy-output.ts";
import { parseGtids } from "../../../../agent/engine/mariadb/gtid.ts";
import { walkBinlog } from "../../../../agent/engine/mysql/binlog.ts";
import { parseGtidSet } from "../../../../agent/engine/mysql/gtid.ts";
import { crc32c } from "../../../../agent/engine/postgres/files/crc32c.ts";
import { parseDamagedFiles } from "../../../../agent/engine/postgres/probe/tables.ts";
import { parseHistory } from "../../../../agent/engine/postgres/wal/history.ts";
import { LogPages } from "../../../../agent/engine/postgres/wal/pages.ts";
import { partialBytesBefore, findWalkStart, walkRecords } from "../../../../agent/engine/postgres/wal/walk.ts";
import { parseOwnLog, parseServerLog } from "../../../../agent/tools/diag/logs.ts";
import { bytesOf as transactionOf, event } from "../../../unit/agent/engine/binlog/archive/world.ts";
import { bytesOf, damaged, type Target, textOf, wordsOf } from "./inputs.ts";

const MESSAGES = [
  '2027-01-01 03:00:00.123 UTC [7] app@shop FATAL:  password authentication failed for user "app"',
  "2027-01-01T03:00:00.123456Z 0 [Warning] [MY-010068] [Server] Database page corruption in file './shop/t.ibd'",
  'WARNING: checksum verification failed in file "./base/5/16384", --password=x ftp://me:y@store rex_agent_a.b',
  '{"level":30,"time":1,"msg":"opened","epoch":2}',
  "/* a */ CREATE USER 'a'@'%' IDENTIFIED BY 'b'; FLUSH TABLES `t`, u",
];
const WORDS = wordsOf(
  "shared/domain/secret-text.ts",
  "agent/tools/diag/logs.ts",
  "agent/engine/mariadb/copy-output.ts",
  "agent/engine/binlog/errant/statements.ts",
);
const [PAGE_BYTES, SEGMENT_BYTES] = [8_192, 1_048_576];

/** The first page of a segment, up to its fourth commit. */
function walSample(): string {
  const page = Buffer.alloc(200);
  page.writeUInt32LE(0x2_d1_10);
  page.writeUInt32LE(1, 4);
  for (const at of [8, 32]) page.writeUInt32LE(SEGMENT_BYTES, at);
  page.writeUInt32LE(PAGE_BYTES, 36);
  for (let at = 40; at < page.length; at += 40) {
    const record = page.subarray(at, at + 34);
    record.writeUInt32LE(record.length);
    record.writeUInt32LE(SEGMENT_BYTES + at - 40, 8);
    [record[17], record[24], record[25]] = [1, 255, 8];
    record.writeUInt32LE(crc32c(record.subarray(0, 20), crc32c(record.subarray(24))), 20);
  }
  return page.toString("latin1");
}

const MARIADB_FILE = Buffer.concat([
  bytesOf("\xfebin"),
  event(15, Buffer.alloc(80, 1)),
  event(163, buildGtidListBody([])),
  ...[1, 2].map((number) =>
    transactionOf("mariadb", { gtid: { source: "0-1", number }, wallMs: 0, row: "a", timeline: 1 }),
  ),
]);
const MYSQL_FILE = readFileSync(new URL("../../../fixtures/mysql/binlog.000002", import.meta.url));

/** Checksums would keep most damage from the parsers behind them. */
function binlogs(file: Buffer): Target["draw"] {
  const unchecked = Buffer.from(file);
  unchecked[file.readUInt32LE(13) - 1] = 0;
  return (random) => damaged(random, random.pick([file, unchecked, unchecked]).toString("latin1"));
}

/** `directory` is for their files. */
export function logTargets(directory: string): Record<string, Target> {
  mkdirSync(join(directory, "pg_wal"));
  const stored = (input: string, name = "binlog.000001"): string => {
    writeFileSync(join(directory, name), input, "latin1");
    return join(directory, name);
  };
  const archiving = (format: typeof MYSQL_LOG) => async (input: string) => {
    const file = await LogFile.open(stored(input), { format, systemId: "7", unlogged: "", onProgress: () => {} });
    try {
      await file.scan(() => true);
    } finally {
      await file.close();
    }
  };
  const messages = (read: Target["read"]): Target => ({ draw: (random) => textOf(random, MESSAGES, WORDS), read });
  const positions = (sample: string, read: Target["read"]): Target => ({
    draw: (random) => textOf(random, [sample], WORDS),
    read,
    mayRefuse: true,
  });
  return {
    wal: {
      draw: (random) => damaged(random, walSample()),
      read: async (input) => {
        const path = stored(input.padEnd(2 * PAGE_BYTES, "\0"), "pg_wal/000000010000000000000001");
        const pages = LogPages.open(directory, 1);
        const start = pages && findWalkStart(pages, "0/100028");
        if (start) walkRecords(pages, start, Infinity);
        if (pages) partialBytesBefore(pages, SEGMENT_BYTES + PAGE_BYTES);
        pages?.close();
        await readLastCommitTime(path, 1).catch(() => {});
      },
    },
    "mariadb-binlog": {
      draw: binlogs(MARIADB_FILE),
      read: (input) => walkLog(stored(input), () => {}),
      mayRefuse: true,
    },
    "mysql-binlog": { draw: binlogs(MYSQL_FILE), read: (input) => walkBinlog(stored(input)), mayRefuse: true },
    "mariadb-archive": { draw: binlogs(MARIADB_FILE), read: archiving(MARIADB_LOG), mayRefuse: true },
    "mysql-archive": { draw: binlogs(MYSQL_FILE), read: archiving(MYSQL_LOG), mayRefuse: true },
    "timeline-history": positions("1\t0/3000000\tno recovery target\n2\t0/5000000\t\n", parseHistory),
    "mariadb-gtids": positions("0-1-5,0-2-7,1-1-1", parseGtids),
    "mysql-gtids": positions("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:7:tag:1-2,\n", parseGtidSet),
    "logged-statements": messages((text) => [changesNoData(text), withoutValues(text)]),
    secrets: messages((text) => [redactPasswords(text), redactSecrets(text)]),
    "tool-output": messages((output) => [
      extractWarnings(output),
      listBackupWarnings({ output }),
      describeDamage({ output }),
      parseDamagedFiles(output),
    ]),
    "server-logs": messages((text) => {
      const lines = text.split("\n").map((line) => ({ text: line, time: "" }));
      return [parseOwnLog(lines), parseServerLog("postgres", lines), parseServerLog("mysql", lines)];
    }),
  };
}
