/** Files that exist whole or not at all, however full the disk is. */
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  writeSync,
  fchmodSync,
  fchownSync,
  readdirSync,
} from "node:fs";
import { lstat, readdir } from "node:fs/promises";
import { dirname, join } from "node:path";

interface Replacement {
  /** Holds the content until it replaces `path`; in the same directory. */
  temporary: string;
  content: string | Uint8Array;
  /** Called with the open file once all of it is written: to give it an owner, or to flush it. */
  finish?: (file: number) => void;
}

/** Replaces `path`, or throws the system's error, keeps `path` as it was and leaves no temporary file. Spec: ID-5 */
export function replaceWhole(path: string, { temporary, content, finish }: Replacement): void {
  const file = openSync(temporary, "w", 0o600);
  try {
    try {
      writeAll(file, Buffer.from(content));
      finish?.(file);
    } finally {
      closeSync(file);
    }
    renameSync(temporary, path);
  } catch (error) {
    // On a full disk it would take the room that the next attempt needs.
    rmSync(temporary, { force: true });
    throw error;
  }
}

/**
 * Writes all of `bytes`, from `position` on if one is given. A disk that is nearly full stores the first part of a
 * write and reports no error: only the next write fails.
 */
export function writeAll(file: number, bytes: Uint8Array, position: number | null = null): void {
  for (let done = 0; done < bytes.length;) {
    done += writeSync(file, bytes, done, bytes.length - done, position === null ? null : position + done);
  }
}

/**
 * Makes a directory and its parents, for their owner alone. Throws the system's error, even where no directory can be
 * made, as in `/proc`: Node's own way tries for ever there.
 */
export function makeDirectory(path: string): void {
  if (!existsSync(dirname(path))) makeDirectory(dirname(path));
  try {
    mkdirSync(path, { mode: 0o700 });
  } catch (error) {
    if (statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) throw error;
  }
}

/** Makes the entries of a directory survive a crash. */
export function syncDirectory(path: string): void {
  const directory = openSync(path, "r");
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}

/**
 * Replaces the content of `path`: temporary file, fsync, rename, fsync of the directory. Throws the system's error.
 * Spec: ID-5
 */
export function writeDurably(path: string, content: string | Uint8Array): void {
  const directory = dirname(path);
  const finish = (file: number) => {
    handToOwner(file, directory);
    fchmodSync(file, 0o600);
    fsyncSync(file);
  };
  replaceWhole(path, { temporary: `${path}.interrex`, content, finish });
  syncDirectory(directory);
}

/** The names in a directory; none when it does not exist. Throws when it cannot be read. */
export function namesIn(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return [];
    throw error;
  }
}

/** For a search: a directory that cannot be read has no names. That does not prove it empty. */
export function namesSeenIn(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch {
    return [];
  }
}

/** An agent that runs as root must hand its files to the server's account, which reads and replaces them. */
export function handToOwner(fd: number, directory: string): void {
  if (process.getuid?.() !== 0) return;
  const { uid, gid } = statSync(directory);
  fchownSync(fd, uid, gid);
}

/** A file that vanishes meanwhile counts nothing, like one whose path below `directory` matches `except`. */
export async function sizeOf(directory: string, except?: RegExp): Promise<number> {
  const names = await readdir(directory, { recursive: true }).catch(() => []);
  let bytes = 0;
  for (const name of names.filter((each) => !except?.test(each))) {
    const found = await lstat(join(directory, name)).catch(() => null);
    if (found?.isFile()) bytes += found.size;
  }
  return bytes;
}

/** Changes with the file, also when a link leads to another. */
export function stampOf(path: string): string {
  try {
    const { ino, size, ctimeMs } = statSync(path);
    return `${ino} ${size} ${ctimeMs};`;
  } catch {
    return "missing;";
  }
}
