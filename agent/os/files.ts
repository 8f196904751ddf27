/** The agent's helpers for files and directories. Those that it shares with the other programs are in shared/io. */
import { fsyncSync, statSync, fchmodSync, fchownSync, readdirSync } from "node:fs";
import { lstat, readdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { syncDirectory, writeAtomically } from "#shared/io/write-file.ts";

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
  writeAtomically(path, { temporary: `${path}.interrex`, content, finish });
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
