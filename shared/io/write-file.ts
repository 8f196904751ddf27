/** Writes files completely or not at all, however full the disk is. */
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
} from "node:fs";
import { dirname } from "node:path";

interface AtomicWrite {
  /** Holds the content until it replaces `path`. It must be in the same directory. */
  temporary: string;
  content: string | Uint8Array;
  /** With "wx", `temporary` must not exist yet. */
  flag?: "w" | "wx";
  /** Called with the open file after all content is written, for example to set its owner or to flush it. */
  finish?: (file: number) => void;
  /** Puts the file in place, by default with a rename. A hard link fails if `path` exists, and leaves `temporary` to the caller. */
  publish?: (temporary: string, path: string) => void;
}

/**
 * Replaces `path`. On failure it throws the system's error, leaves `path` unchanged, and removes the temporary file.
 * Spec: ID-5
 */
export function writeAtomically(
  path: string,
  { temporary, content, flag = "w", finish, publish = renameSync }: AtomicWrite,
): void {
  const file = openSync(temporary, flag, 0o600);
  try {
    try {
      writeAll(file, Buffer.from(content));
      finish?.(file);
    } finally {
      closeSync(file);
    }
    publish(temporary, path);
  } catch (error) {
    // On a full disk, the temporary file would take the space that the next attempt needs.
    rmSync(temporary, { force: true });
    throw error;
  }
}

/**
 * Writes all of `bytes`, at `position` if one is given. It loops because a nearly full disk stores the first part of a
 * write without an error, and only the next write fails. A truncated `postgresql.auto.conf`, for example, would look
 * complete, and could lack `synchronous_standby_names`. Spec: ID-5
 */
export function writeAll(file: number, bytes: Uint8Array, position: number | null = null): void {
  for (let done = 0; done < bytes.length;) {
    done += writeSync(file, bytes, done, bytes.length - done, position === null ? null : position + done);
  }
}

/**
 * Creates a directory and its parents, accessible only to their owner. Throws the system's error if that is impossible,
 * as under `/proc`, where Node's recursive `mkdir` retries forever.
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
  using directory = openFile(path, "r");
  fsyncSync(directory.fd);
}

/** Opens a file for `using`. */
export function openFile(...request: Parameters<typeof openSync>): { fd: number } & Disposable {
  const fd = openSync(...request);
  return { fd, [Symbol.dispose]: () => closeSync(fd) };
}
