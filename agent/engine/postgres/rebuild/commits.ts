/**
 * Summarizes the commits in saved WAL: how many there are, their time range, and the tables that were changed. It reads
 * the listings that `pg_waldump` wrote.
 *
 * A listing covers only the first `LISTED_RECORDS` records. Tables have names only if the old server runs, and those
 * of transactions that were rolled back are among them. `provision` does not read the WAL. Spec: LOSS-2
 */
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { formatCommitTimes } from "#shared/domain/commit-times.ts";
import { NO_COMMIT } from "#shared/domain/loss.ts";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { LISTED_RECORDS } from "./keep-wal.ts";

const COMMIT = /desc: COMMIT(?:_PREPARED \d+:)? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)\S* (\S+?);?(?: |$)/;
const CHANGE = /^rmgr: Heap2? .* desc: (?:INSERT|MULTI_INSERT|UPDATE|HOT_UPDATE|DELETE)\b.*? rel (\d+)\/(\d+)\/(\d+)/;
/** Records whose success may have been reported to a client. */
const ACKNOWLEDGED = /desc: (?:COMMIT|PREPARE|ABORT_PREPARED)|^rmgr: LogicalMessage/;
const RECORD = /len \(rec\/tot\): +\d+\/ *(\d+), .*?lsn: ([\dA-F]+\/[\dA-F]+)/;
/** A record takes up more WAL than its length, because of alignment and page headers. */
const PAGE_OVERHEAD = 1.01;
const PAGE_HEADER_BYTES = 48;
const MAX_TABLES = 8;
const MAX_DATABASES = 4;
const QUERY_TIMEOUT_MS = 2_000;

/**
 * `kept` is the directory of the saved WAL, and `server` is the server that wrote it. Returns null if the listings
 * allow no conclusion. Never rejects. Spec: LOSS-2
 */
export async function describeCommits(
  kept: string,
  server: ServerConnection,
  end: LogPoint | null,
): Promise<string | null> {
  const records = await readListedRecords(kept).catch((): string[] => []);
  if (records.length === 0) return null;
  const isTruncated = records.length >= LISTED_RECORDS;
  const times = records.flatMap(parseCommitTime);
  const [first, last] = [times[0], times.at(-1)];
  if (first === undefined || last === undefined)
    return !isTruncated && isWithoutWrites(records, end) ? NO_COMMIT : null;
  const count = `${isTruncated ? "at least " : ""}${times.length} commit${times.length === 1 ? "" : "s"}`;
  const files = new Set(records.flatMap((line) => CHANGE.exec(line)?.slice(1).join("/") ?? []));
  const tables = await lookUpTables([...files], server);
  const more = tables.length > MAX_TABLES ? ` and ${tables.length - MAX_TABLES} more` : "";
  const changes = tables.length === 0 ? "" : `, with changes to ${tables.slice(0, MAX_TABLES).join(", ")}${more}`;
  return `${count} ${formatCommitTimes(first, last)}${changes}`;
}

/**
 * Whether the listed records certainly contain no write that a client saw succeed. The coordinator then withdraws its
 * report of lost writes, so this is true only if the listing reaches `end`, the known end of the WAL.
 */
function isWithoutWrites(records: readonly string[], end: LogPoint | null): boolean {
  const [, bytes, lsn] = RECORD.exec(records.at(-1) ?? "") ?? [];
  if (end === null || lsn === undefined || records.some((record) => ACKNOWLEDGED.test(record))) return false;
  return parseLsn(end.lsn) - parseLsn(lsn) <= Number(bytes) * PAGE_OVERHEAD + PAGE_HEADER_BYTES;
}

/** pg_waldump prints times in this host's time zone. */
function parseCommitTime(record: string): number[] {
  const [, time, zone] = COMMIT.exec(record) ?? [];
  return time === undefined ? [] : [Date.parse(`${time.replace(" ", "T")}${zone === "UTC" ? "Z" : ""}`)];
}

async function readListedRecords(kept: string): Promise<string[]> {
  const names = (await readdir(kept)).filter((name) => name.startsWith("records-of-timeline-"));
  const ordered = names.toSorted((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const texts = await Promise.all(ordered.map((name) => readFile(join(kept, name), "utf8")));
  return texts.flatMap((text) => text.split("\n").filter((line) => line.startsWith("rmgr: ")));
}

/**
 * Resolves `files`, given as `TABLESPACE/DATABASE/FILENODE`, to table names. A file whose table is unknown keeps these
 * numbers as its name.
 */
async function lookUpTables(files: readonly string[], server: ServerConnection): Promise<string[]> {
  const getDatabaseOid = (file: string): string => file.split("/")[1] ?? "";
  const known = new Map<string, string>();
  for (const database of [...new Set(files.map(getDatabaseOid))].slice(0, MAX_DATABASES)) {
    const own = files.filter((file) => getDatabaseOid(file) === database);
    for (const [file, table] of await queryTableNames(database, own, server).catch(() => [])) known.set(file, table);
  }
  const shared = "the system catalogs";
  return [
    ...new Set(files.map((file) => known.get(file) ?? (getDatabaseOid(file) === "0" ? shared : `relation ${file}`))),
  ];
}

async function queryTableNames(
  oid: string,
  files: readonly string[],
  server: ServerConnection,
): Promise<[string, string][]> {
  const [database] = await server
    .clone()
    .queryOnce(`SELECT datname FROM pg_database WHERE oid = ${oid}`, QUERY_TIMEOUT_MS);
  if (!database) return [];
  const rows = await server.clone(String(database["datname"])).queryOnce(
    `SELECT file, CASE WHEN n.nspname = 'pg_catalog' THEN 'the system catalogs'
        ELSE format('%I.%I.%I', current_database(), n.nspname, t.relname) END AS name
      FROM unnest('{${files.join()}}'::text[]) AS file
      JOIN pg_class c ON c.oid = pg_filenode_relation(split_part(file, '/', 1)::oid, split_part(file, '/', 3)::oid)
      JOIN pg_class t ON t.oid = coalesce((SELECT oid FROM pg_class WHERE reltoastrelid = c.oid), c.oid)
      JOIN pg_namespace n ON n.oid = t.relnamespace`,
    QUERY_TIMEOUT_MS,
  );
  return rows.map((row) => [String(row["file"]), String(row["name"])]);
}
