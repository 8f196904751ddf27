/** Writes files of the data folder completely or not at all, because the next start must be able to read them. */
import {
  closeSync,
  existsSync,
  constants,
  fchmodSync,
  fstatSync,
  fsyncSync,
  linkSync,
  mkdirSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { dirname } from "node:path";
import { CannotStart } from "./config.ts";

/** Writes `path`, readable by its owner only. With `isNew` it must not exist yet. Throws `CannotStart`. */
export function writeWhole(path: string, content: string, { isNew }: { isNew: boolean }): void {
  const temporary = `${path}.${process.pid}`;
  try {
    writeFileSync(temporary, content, { mode: 0o600, flush: true });
    if (isNew) linkSync(temporary, path);
    else renameSync(temporary, path);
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
    makeWithParents(path);
  } catch (error) {
    throw cannotWrite(path, error);
  }
}

/** Creates the parents one by one. Node's `recursive` never returns where none can be created, as in `/proc`. */
function makeWithParents(path: string): void {
  if (!existsSync(dirname(path))) makeWithParents(dirname(path));
  try {
    mkdirSync(path, { mode: 0o700 });
  } catch (error) {
    if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) throw error;
  }
}

/**
 * Creates the lock file for its owner alone. An account that can open it could hold the lock, and block every start.
 */
export function makeLock(path: string): void {
  try {
    const file = openSync(path, constants.O_CREAT | constants.O_RDONLY, 0o600);
    try {
      // An earlier version created it readable by others. Only its owner can correct that.
      if (fstatSync(file).uid === process.getuid?.()) fchmodSync(file, 0o600);
    } finally {
      closeSync(file);
    }
  } catch (error) {
    throw cannotWrite(path, error);
  }
}

function cannotWrite(path: string, error: unknown): CannotStart {
  const { code = String(error) } = error as NodeJS.ErrnoException;
  return new CannotStart(`${path} cannot be written (${code}): ${remedyOf(code)}`);
}

function remedyOf(code: string): string {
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

function syncDirectory(path: string): void {
  const directory = openSync(path, "r");
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}
