/**
 * The parts of a server that are outside its data directory, behind links: a log on a disk of its own, and tablespaces.
 * A copy gets directories of its own on the same disks, so that the old server stays whole.
 */
import { existsSync, lstatSync, mkdirSync, readdirSync, realpathSync, statSync } from "node:fs";
import { rm, rmdir, symlink } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { mountsOf } from "../../../os/mounts.ts";
import { likeDirectory } from "./files.ts";

export interface Part {
  /** The link, within the data directory. */
  link: string;
  /** Where the link leads. */
  now: string;
  /** Where the copy's part will be. */
  next: string;
}

export const LOG = "pg_wal";
const TABLESPACES = "pg_tblspc";
const MOMENT = /\.\d{8}T\d{9}Z$/;

/** `moment` distinguishes the copies of one server. Throws the system's error for a link that leads nowhere. */
export function partsOutside(dataDirectory: string, moment: string): Part[] {
  return linksIn(dataDirectory).map((link) => {
    const now = realpathSync(join(dataDirectory, link));
    return { link, now, next: directoryBeside(now, moment) };
  });
}

function linksIn(dataDirectory: string): string[] {
  const directory = join(dataDirectory, TABLESPACES);
  const tablespaces = existsSync(directory) ? readdirSync(directory).map((oid) => join(TABLESPACES, oid)) : [];
  return [LOG, ...tablespaces].filter(
    (link) => lstatSync(join(dataDirectory, link), { throwIfNoEntry: false })?.isSymbolicLink() === true,
  );
}

/**
 * The parts that can be deleted with an old data directory: those that a clone has made, and the server does not use. A directory that an
 * operator has made may hold more than this cluster.
 */
export function partsOfOld(old: string, dataDirectory: string): string[] {
  const used = linksIn(dataDirectory).map((link) => `${realpathSync(join(dataDirectory, link))}/`);
  return linksIn(old)
    .filter((link) => existsSync(join(old, link)))
    .map((link) => realpathSync(join(old, link)))
    .filter((path) => statSync(path).uid === statSync(dataDirectory).uid)
    .filter((path) => MOMENT.test(path) && !used.some((each) => each.startsWith(`${path}/`)));
}

/** A directory on the same disk: beside the directory, or within it if the directory is a mount point. */
function directoryBeside(directory: string, moment: string): string {
  const isDisk = statSync(directory).dev !== statSync(dirname(directory)).dev;
  return isDisk
    ? join(directory, `clone.${moment}`)
    : join(dirname(directory), `${basename(directory).replace(MOMENT, "")}.${moment}`);
}

/** Creates the directories for a copy. Throws where a link leads to a directory of another account. */
export function makeDirectories(parts: readonly Part[], dataDirectory: string): void {
  const { uid } = statSync(dataDirectory);
  for (const { link, now, next } of parts) {
    if (statSync(now).uid !== uid) throw new Error(`${link} leads to ${now}, which another account owns`);
    mkdirSync(next, { mode: 0o700 });
    likeDirectory(next, dataDirectory);
  }
}

/** Removes the directories with everything in them. */
export async function removeDirectories(parts: readonly Part[]): Promise<void> {
  for (const { next } of parts) await rm(next, { recursive: true, force: true });
}

/** Removes the directories that the copy has not used: its command may have chosen others. */
export async function removeEmptyDirectories(parts: readonly Part[]): Promise<void> {
  // This fails for a place in use, because it is not empty.
  for (const { next } of parts) await rmdir(next).catch(() => {});
}

/** The part for which the copy in `fresh` uses the old server's directory; null when there is none. */
export function sharedPart(fresh: string, parts: readonly Part[]): Part | null {
  const directories = [LOG, ...readdirSync(join(fresh, TABLESPACES)).map((oid) => join(TABLESPACES, oid))];
  const used = new Set(directories.map((path) => realpathSync(join(fresh, path))));
  return parts.find(({ now }) => used.has(now)) ?? null;
}

/** Puts a link in place of a part within a copy, which was copied to `next`. */
export async function linkPart(fresh: string, { link, next }: Part): Promise<void> {
  await rm(join(fresh, link), { recursive: true });
  await symlink(next, join(fresh, link));
  syncDirectory(dirname(join(fresh, link)));
}

/** The mount points at a directory and below it. */
export function mountsFrom(directory: string): string[] {
  const top = realpathSync(directory);
  return mountsOf("self")
    .map(({ mountPoint }) => mountPoint)
    .filter((path) => path === top || path.startsWith(`${top}/`));
}
