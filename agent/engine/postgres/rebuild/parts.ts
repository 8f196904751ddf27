/**
 * Handles the "parts" of a cluster that lie outside its data directory, behind symlinks: a separate WAL directory, and
 * tablespaces. A copy gets its own directories on the same disks, so that the old cluster stays intact.
 */
import { existsSync, lstatSync, mkdirSync, readdirSync, realpathSync, statSync } from "node:fs";
import { rm, rmdir, symlink } from "node:fs/promises";
import { dirname, join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { readMounts } from "../../../os/mounts.ts";
import { copyDirectoryAttributes } from "./files.ts";

export interface ExternalPart {
  /** The path of the symlink, relative to the data directory. */
  link: string;
  /** The directory that the symlink points to now. */
  now: string;
  /** The directory that the copy will use. */
  next: string;
}

export const WAL_LINK = "pg_wal";
const TABLESPACES = "pg_tblspc";
const TIMESTAMP_SUFFIX = /\.\d{8}T\d{9}Z$/;

/**
 * Lists the WAL directory and the tablespaces that lie outside the data directory, each with a new path for the copy.
 * `timestamp` makes those paths unique. Throws the system error for a dangling symlink.
 */
export function partsOutside(dataDirectory: string, timestamp: string): ExternalPart[] {
  return listPartLinks(dataDirectory).map((link) => {
    const now = realpathSync(join(dataDirectory, link));
    return { link, now, next: directoryOnSameDisk(now, timestamp) };
  });
}

function listPartLinks(dataDirectory: string): string[] {
  const directory = join(dataDirectory, TABLESPACES);
  const tablespaces = existsSync(directory) ? readdirSync(directory).map((oid) => join(TABLESPACES, oid)) : [];
  return [WAL_LINK, ...tablespaces].filter(
    (link) => lstatSync(join(dataDirectory, link), { throwIfNoEntry: false })?.isSymbolicLink() === true,
  );
}

/**
 * Returns the parts that can be deleted along with an old data directory: those that a clone created and that the
 * server no longer uses. A directory that an operator created may contain more than this cluster.
 */
export function listRemovableParts(old: string, dataDirectory: string): string[] {
  const used = listPartLinks(dataDirectory).map((link) => `${realpathSync(join(dataDirectory, link))}/`);
  return listPartLinks(old)
    .filter((link) => existsSync(join(old, link)))
    .map((link) => realpathSync(join(old, link)))
    .filter((path) => statSync(path).uid === statSync(dataDirectory).uid)
    .filter((path) => TIMESTAMP_SUFFIX.test(path) && !used.some((each) => each.startsWith(`${path}/`)));
}

/** Picks a path on the same disk: next to the directory, or inside it if it is a mount point. */
function directoryOnSameDisk(directory: string, timestamp: string): string {
  const isMountPoint = statSync(directory).dev !== statSync(dirname(directory)).dev;
  return isMountPoint ? join(directory, `clone.${timestamp}`) : `${withoutTimestamp(directory)}.${timestamp}`;
}

/** Returns the path that a directory had before a clone added its timestamp. */
export function withoutTimestamp(directory: string): string {
  return directory.replace(TIMESTAMP_SUFFIX, "");
}

/** Creates the directories for a copy. Throws if a symlink points to a directory that another account owns. */
export function makeDirectories(parts: readonly ExternalPart[], dataDirectory: string): void {
  const { uid } = statSync(dataDirectory);
  for (const { link, now, next } of parts) {
    if (statSync(now).uid !== uid) throw new Error(`${link} leads to ${now}, which another account owns`);
    mkdirSync(next, { mode: 0o700 });
    copyDirectoryAttributes(next, dataDirectory);
  }
}

/** Removes the copy's directories with everything in them. */
export async function removeDirectories(parts: readonly ExternalPart[]): Promise<void> {
  for (const { next } of parts) await rm(next, { recursive: true, force: true });
}

/** Removes the directories that the copy did not use, because the clone command may have chosen others. */
export async function removeEmptyDirectories(parts: readonly ExternalPart[]): Promise<void> {
  // `rmdir` fails for a directory that is in use, because it is not empty.
  for (const { next } of parts) await rmdir(next).catch(() => {});
}

/** Returns a part for which the copy in `fresh` uses the old server's directory, or null if there is none. */
export function sharedPart(fresh: string, parts: readonly ExternalPart[]): ExternalPart | null {
  const directories = [WAL_LINK, ...readdirSync(join(fresh, TABLESPACES)).map((oid) => join(TABLESPACES, oid))];
  const used = new Set(directories.map((path) => realpathSync(join(fresh, path))));
  return parts.find(({ now }) => used.has(now)) ?? null;
}

/** Replaces a directory inside the copy with a symlink to `next`, where its contents were copied. */
export async function linkPart(fresh: string, { link, next }: ExternalPart): Promise<void> {
  await rm(join(fresh, link), { recursive: true });
  await symlink(next, join(fresh, link));
  syncDirectory(dirname(join(fresh, link)));
}

/** Lists the mount points at or below a directory. */
export function listMountsUnder(directory: string): string[] {
  const top = realpathSync(directory);
  return readMounts("self")
    .map(({ mountPoint }) => mountPoint)
    .filter((path) => path === top || path.startsWith(`${top}/`));
}
