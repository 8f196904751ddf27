/**
 * Creates the data folder and its lock, and writes its files atomically, because the next start must be able to read
 * them.
 *
 * The folder also holds workerd's SQLite databases, in a format that workerd calls experimental. That is why operators
 * take a coordinator backup before an upgrade, and why releases are tested with the folders of older versions.
 */
import { constants, fchmodSync, fstatSync, fsyncSync, linkSync, renameSync, rmSync } from "node:fs";
import { dirname } from "node:path";
import { makeDirectory, syncDirectory, writeAtomically, openFile } from "#shared/io/write-file.ts";
import { CannotStart } from "./config.ts";

/**
 * Writes `path` atomically and durably, readable by its owner only. With `isNew` it must not exist yet. Throws
 * `CannotStart`.
 */
export function writeDataFile(path: string, content: string, { isNew }: { isNew: boolean }): void {
  const temporary = `${path}.${process.pid}`;
  try {
    writeAtomically(path, { temporary, content, finish: fsyncSync, publish: isNew ? linkSync : renameSync });
    syncDirectory(dirname(path));
  } catch (error) {
    throw cannotWrite(path, error);
  } finally {
    rmSync(temporary, { force: true });
  }
}

/** Creates a folder that only its owner can enter. An existing folder stays as it is. Throws `CannotStart`. */
export function makeFolder(path: string): void {
  try {
    makeDirectory(path);
  } catch (error) {
    throw cannotWrite(path, error);
  }
}

/**
 * Creates the lock file, readable by its owner only. Any account that can open it could hold the lock, and block every
 * start.
 */
export function makeLock(path: string): void {
  try {
    using file = openFile(path, constants.O_CREAT | constants.O_RDONLY, 0o600);
    // An earlier version created it readable by others. Only its owner can correct that.
    if (fstatSync(file.fd).uid === process.getuid?.()) fchmodSync(file.fd, 0o600);
  } catch (error) {
    throw cannotWrite(path, error);
  }
}

function cannotWrite(path: string, error: unknown): CannotStart {
  const { code = String(error) } = error as NodeJS.ErrnoException;
  return new CannotStart(`${path} cannot be written (${code}): ${suggestRemedy(code)}`);
}

function suggestRemedy(code: string): string {
  switch (code) {
    case "ENOSPC":
    case "EDQUOT":
      return "free some space on its disk";
    case "EEXIST":
      return "another coordinator may be starting there just now";
    default:
      return "make its folder writable for this account";
  }
}
