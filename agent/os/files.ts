/** The agent's helpers for files and directories. Those that it shares with the other programs are in shared/io. */
import { existsSync, fsyncSync, statSync, fchmodSync, fchownSync, readdirSync } from "node:fs";
import { lstat, readdir, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { syncDirectory, writeAtomically } from "#shared/io/write-file.ts";

/**
 * Replaces the content of `path`: temporary file, fsync, rename, fsync of the directory. Throws the system's error.
 * Spec: ID-5
 */
export function writeDurably(path: string, content: string | Uint8Array): void {
  const directory = dirname(path);
  const finish = (file: number) => {
    chownToDirectoryOwner(file, directory);
    fchmodSync(file, 0o600);
    fsyncSync(file);
  };
  writeAtomically(path, { temporary: `${path}.interrex`, content, finish });
  syncDirectory(directory);
}

/** Lists a directory, or returns an empty list if it does not exist. Throws if it cannot be read. */
export function listIfExists(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return [];
    throw error;
  }
}

/**
 * Returns an empty list if the directory cannot be read. Use it for searches only: the result does not prove that the
 * directory is empty.
 */
export function listIfReadable(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch {
    return [];
  }
}

/**
 * An agent that runs as root must give its files to the directory's owner, the server's account, which reads and
 * replaces them.
 */
export function chownToDirectoryOwner(fd: number, directory: string): void {
  if (process.getuid?.() !== 0) return;
  const { uid, gid } = statSync(directory);
  fchownSync(fd, uid, gid);
}

/**
 * Sums the sizes of the files below `directory`. Skips files that vanish meanwhile, and those whose relative path
 * matches `except`.
 */
export async function measureDirectory(directory: string, except?: RegExp): Promise<number> {
  const names = await readdir(directory, { recursive: true }).catch(() => []);
  let bytes = 0;
  for (const name of names.filter((each) => !except?.test(each))) {
    const found = await lstat(join(directory, name)).catch(() => null);
    if (found?.isFile()) bytes += found.size;
  }
  return bytes;
}

/** Returns a value that changes when the file does, or when a symlink is pointed at another file. */
export function readFileStamp(path: string): string {
  try {
    const { ino, size, ctimeMs } = statSync(path);
    return `${ino} ${size} ${ctimeMs};`;
  } catch {
    return "missing;";
  }
}

/** Deletes what a directory holds, except the names that `keeps` accepts. A missing directory is no error. */
export async function emptyDirectory(directory: string, keeps: (name: string) => boolean = () => false): Promise<void> {
  const names = existsSync(directory) ? await readdir(directory) : [];
  for (const name of names.filter((each) => !keeps(each)))
    await rm(join(directory, name), { recursive: true, force: true, maxRetries: 5 });
}

/** Whether a path is known not to exist. One that cannot be examined may exist. */
export function isAbsent(path: string): boolean {
  try {
    statSync(path);
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ENOENT";
  }
}
