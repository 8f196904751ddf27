/** Reads and changes the files in `pg_wal/archive_status`, in which a server tracks what it still has to archive. */
import { existsSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { writeDurably } from "../../../os/files.ts";
import { serverProcesses, signal, readProcessTitle } from "../../../os/processes.ts";
import type { Lsn } from "#shared/domain/position.ts";
import { isOnLineage, type Lineage, segmentNumberAt, parseSegmentNumber } from "./lineage.ts";

const READY = ".ready";
const DONE = ".done";

export function walPath(dataDirectory: string, file: string): string {
  return join(dataDirectory, "pg_wal", file);
}

/**
 * Lists the files that wait to be archived: timeline history files first, then segments in WAL order. Skips files that
 * the server has removed.
 */
export function listReadyFiles(dataDirectory: string): string[] {
  const names = new Set(readdirSync(walPath(dataDirectory, "")));
  const files = readdirSync(walPath(dataDirectory, "archive_status"))
    .filter((name) => name.endsWith(READY))
    .map((name) => name.slice(0, -READY.length))
    .filter((name) => names.has(name));
  const rank = (name: string) => (name.endsWith(".history") ? 0 : 1);
  return files.toSorted((a, b) => rank(a) - rank(b) || (a < b ? -1 : 1));
}

/** Returns the segment number up to which a primary that has written up to `lsn` considers everything archived. */
export function findLastArchivedSegment(dataDirectory: string, lineage: Lineage & { lsn: Lsn }): number {
  const next = listReadyFiles(dataDirectory).find((file) => isOnLineage(lineage, file));
  return (
    Math.min(segmentNumberAt(lineage.lsn, lineage), next === undefined ? Infinity : parseSegmentNumber(next, lineage)) -
    1
  );
}

/** Whether the file waits for the archiver. */
export function isReady(dataDirectory: string, file: string): boolean {
  return existsSync(statusPath(dataDirectory, file) + READY);
}

export function isDone(dataDirectory: string, file: string): boolean {
  return existsSync(statusPath(dataDirectory, file) + DONE);
}

export function markDone(dataDirectory: string, file: string): void {
  const status = statusPath(dataDirectory, file);
  if (existsSync(status + READY)) renameSync(status + READY, status + DONE);
}

/**
 * Queues a file for the server's archiver. Returns false if the file is already queued, or is gone. The status file is
 * created anew instead of renamed: the archiver must be able to open it, and the `.done` file may be missing or belong
 * to the agent's account.
 */
export function markReady(dataDirectory: string, file: string): boolean {
  const status = statusPath(dataDirectory, file);
  if (isReady(dataDirectory, file) || !existsSync(walPath(dataDirectory, file))) return false;
  rmSync(status + DONE, { force: true });
  writeDurably(status + READY, "");
  return true;
}

/**
 * Makes the archiver look for `.ready` files now. On its own it does so only once a minute, or when the server has
 * filled a segment.
 */
export function wakeArchiver(dataDirectory: string): void {
  const archivers = serverProcesses(dataDirectory).filter((pid) =>
    /^postgres: (?:.*: )?archiver\b/.test(readProcessTitle(pid)),
  );
  for (const pid of archivers) signal(pid, "SIGUSR1");
}

function statusPath(dataDirectory: string, file: string): string {
  return walPath(dataDirectory, join("archive_status", file));
}
