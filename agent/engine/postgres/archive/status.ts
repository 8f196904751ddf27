/** Reads and changes the files in `pg_wal/archive_status`, in which a server tracks what it still has to archive. */
import { existsSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { writeDurably } from "../../../os/files.ts";
import { serverProcesses, signal, titleOf } from "../../../os/processes.ts";
import type { Lsn } from "#shared/domain/position.ts";
import { isOn, type Line, numberAt, numberOf } from "./line.ts";

const READY = ".ready";
const DONE = ".done";

export function inLog(dataDirectory: string, file: string): string {
  return join(dataDirectory, "pg_wal", file);
}

/**
 * Lists the files that wait to be archived: timeline history files first, then segments in WAL order. Skips files that
 * the server has removed.
 */
export function readyFiles(dataDirectory: string): string[] {
  const names = new Set(readdirSync(inLog(dataDirectory, "")));
  const files = readdirSync(inLog(dataDirectory, "archive_status"))
    .filter((name) => name.endsWith(READY))
    .map((name) => name.slice(0, -READY.length))
    .filter((name) => names.has(name));
  const rank = (name: string) => (name.endsWith(".history") ? 0 : 1);
  return files.toSorted((a, b) => rank(a) - rank(b) || (a < b ? -1 : 1));
}

/** Returns the segment number up to which a primary that has written up to `lsn` considers everything archived. */
export function lastDue(dataDirectory: string, line: Line & { lsn: Lsn }): number {
  const next = readyFiles(dataDirectory).find((file) => isOn(line, file));
  return Math.min(numberAt(line.lsn, line), next === undefined ? Infinity : numberOf(next, line)) - 1;
}

/** Whether the file waits for the archiver. */
export function isReady(dataDirectory: string, file: string): boolean {
  return existsSync(statusOf(dataDirectory, file) + READY);
}

export function isDone(dataDirectory: string, file: string): boolean {
  return existsSync(statusOf(dataDirectory, file) + DONE);
}

export function markDone(dataDirectory: string, file: string): void {
  const status = statusOf(dataDirectory, file);
  if (existsSync(status + READY)) renameSync(status + READY, status + DONE);
}

/**
 * Queues a file for the server's archiver. Returns false if the file is already queued, or is gone. The status file is
 * created anew instead of renamed: the archiver must be able to open it, and the `.done` file may be missing or belong
 * to the agent's account.
 */
export function markReady(dataDirectory: string, file: string): boolean {
  const status = statusOf(dataDirectory, file);
  if (isReady(dataDirectory, file) || !existsSync(inLog(dataDirectory, file))) return false;
  rmSync(status + DONE, { force: true });
  writeDurably(status + READY, "");
  return true;
}

/** Without this signal, the archiver checks for files only once a minute, or when the server has filled a segment. */
export function wakeArchiver(dataDirectory: string): void {
  const archivers = serverProcesses(dataDirectory).filter((pid) => /^postgres: (?:.*: )?archiver\b/.test(titleOf(pid)));
  for (const pid of archivers) signal(pid, "SIGUSR1");
}

function statusOf(dataDirectory: string, file: string): string {
  return inLog(dataDirectory, join("archive_status", file));
}
