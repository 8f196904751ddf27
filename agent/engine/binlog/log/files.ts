/** Lists and inspects the files of a binary log or relay log through its index file. */
import { existsSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { basename, dirname, isAbsolute, join, resolve } from "node:path";
import { isInUse } from "./events.ts";

/**
 * Returns the absolute paths of a log's files, oldest first. Relative names, including that of the index, are relative
 * to the data directory. Throws if the index cannot be read.
 */
export async function listLogFiles(index: string, dataDirectory: string): Promise<string[]> {
  const indexPath = resolve(dataDirectory, index);
  const lines = (await readFile(indexPath, "utf8")).split("\n").filter((line) => line !== "");
  // If the log was moved together with its index, the index still has the old names, and the server looks for the files
  // where `log_bin` points.
  const nextToIndex = (line: string): string => join(dirname(indexPath), basename(line));
  const newestRelative = lines.findLast((line) => !isAbsolute(line));
  const isNextToIndex = newestRelative !== undefined && existsSync(nextToIndex(newestRelative));
  return lines.map((line) => (isNextToIndex && !isAbsolute(line) ? nextToIndex(line) : resolve(dataDirectory, line)));
}

/**
 * Returns a string that distinguishes a file from a later one with the same name, as after RESET MASTER. Throws the
 * system's error.
 */
export async function readFileIdentity(path: string): Promise<string> {
  const { ino, birthtimeMs } = await stat(path);
  return `${path} ${ino} ${birthtimeMs}`;
}

/**
 * Finds the sequence number up to which the binary log has been purged. The result is cached until the oldest file
 * changes.
 */
export class LogStart {
  readonly #numberBefore: (file: string, dataDirectory: string) => Promise<number>;
  /** The identity of the oldest file; empty if there is none. */
  #oldest = "";
  #purgedUpTo = 0;

  /** `numberBefore` reads from a log file the last sequence number that precedes it. */
  constructor(numberBefore: (file: string, dataDirectory: string) => Promise<number>) {
    this.#numberBefore = numberBefore;
  }

  /** Throws when the log cannot be read. */
  async find(index: string, dataDirectory: string): Promise<number> {
    const [path] = await listLogFiles(index, dataDirectory);
    const oldest = path === undefined ? "" : await readFileIdentity(path);
    if (oldest !== this.#oldest) {
      this.#purgedUpTo = path === undefined ? 0 : await this.#numberBefore(path, dataDirectory);
      this.#oldest = oldest;
    }
    return this.#purgedUpTo;
  }
}

/** Whether the newest file is closed, which means that the server is rotating the log or has stopped writing it. */
export async function isLogClosed(index: string, dataDirectory: string): Promise<boolean> {
  const newest = (await listLogFiles(index, dataDirectory)).at(-1);
  return newest === undefined || !(await isInUse(newest));
}

export interface LogEnd {
  path: string;
  size: number;
  mtimeMs: number;
  dev: number;
}

/** Returns the path, size and modification time of the newest file, or null if there is none. */
export async function readLogEnd(index: string, dataDirectory: string): Promise<LogEnd | null> {
  const path = (await listLogFiles(index, dataDirectory)).at(-1);
  if (path === undefined) return null;
  const { size, mtimeMs, dev } = await stat(path);
  return { path, size, mtimeMs, dev };
}

/**
 * Returns a cache key from the newest file's size and modification time. What was read from the log stays valid until
 * the key changes.
 */
export async function readLogFingerprint(index: string, dataDirectory: string): Promise<string> {
  const end = await readLogEnd(index, dataDirectory);
  return end === null ? "" : JSON.stringify(end);
}
