/** Writes files of the data directory so that they survive any crash whole. */
import { fchmodSync, fchownSync, fsyncSync, readFileSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { replaceWhole, syncDirectory } from "../../whole-file.ts";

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

/** The content of a file; null when it does not exist. */
export function readIfThere(path: string): string | null {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw error;
  }
}

/** An agent that runs as root must hand its files to the server's account, which reads and replaces them. */
export function handToOwner(fd: number, directory: string): void {
  if (process.getuid?.() !== 0) return;
  const { uid, gid } = statSync(directory);
  fchownSync(fd, uid, gid);
}
