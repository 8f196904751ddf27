/**
 * Copies the host's configuration files across a rebuild. Each copy is atomic and durable, so a crash leaves no partial
 * file.
 */
import {
  chmodSync,
  existsSync,
  lchownSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  rmSync,
  statSync,
  symlinkSync,
} from "node:fs";
import { copyFile, constants, mkdir, open, rename } from "node:fs/promises";
import { dirname, join, relative, resolve } from "node:path";
import { readIfReadable } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { labelLike } from "../../../os/selinux.ts";
import { readSettingsFiles } from "../files/setting-files.ts";

/**
 * Files with these extensions belong to the host, not to the cluster: they say where the server listens and who may
 * connect.
 */
const CONFIGURATION = /\.(conf|crt|key|pem|crl)$/;
/** Directories that belong to the cluster, even if they are symlinks. */
export const CLUSTER_DIRECTORIES = /^(?:base|global|pg_(?!log$)\w+)$/;
/**
 * These directories hold no configuration, and are skipped. A symlink with such a name does count as configuration,
 * because it says where this host wants its logs.
 */
const LOG_DIRECTORIES = /^(?:log|pg_log|lost\+found)$/;
const MAX_DEPTH = 8;

/**
 * Copies a file atomically, with its mode limited by `mask`. The caller must sync the directory. Rejects with the
 * system error.
 */
export async function copyDurably(from: string, to: string, mask = 0o777): Promise<void> {
  const temporary = `${to}.interrex`;
  // A temporary file left by an earlier attempt may be read-only, like its original, and could not be overwritten.
  rmSync(temporary, { force: true });
  await copyFile(from, temporary, constants.COPYFILE_FICLONE);
  const file = await open(temporary, "r");
  try {
    const { mode } = statSync(from);
    await file.chmod(mode & mask);
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(temporary, to);
}

/** Creates a directory that only its owner may access. Rejects if it exists. */
export async function makePrivateDirectory(directory: string): Promise<void> {
  await mkdir(directory, { recursive: false, mode: 0o700 });
}

/**
 * Lists the files in a data directory that belong to this host: the configuration, including subdirectories and the
 * files that it refers to, and `postmaster.opts`. Paths are relative to the directory. Symlinks are listed, not
 * followed.
 */
export function configurationFiles(dataDirectory: string): string[] {
  const data = realpathSync(dataDirectory);
  const fullPath = (path: string) => join(data, path);
  const found = listFiles(data).filter((path) => CONFIGURATION.test(path) || isLink(fullPath(path)));
  const files = readSettingsFiles(fullPath("postgresql.conf"));
  const settings = files.flatMap((file) => file.settings).filter(({ name }) => name.endsWith("_file"));
  const lists = found.filter((path) => path.endsWith(".conf")).flatMap((path) => listLoginFiles(fullPath(path)));
  const named = [...files.map(({ path }) => path), ...settings.map(({ value }) => resolve(data, value)), ...lists]
    .map((path) => relative(data, path))
    .filter(
      (path) =>
        !path.startsWith("..") && !CLUSTER_DIRECTORIES.test(path.split("/")[0] ?? "") && isOwnFile(fullPath(path)),
    );
  const started = ["postmaster.opts"].filter((path) => isFile(fullPath(path)));
  return [...new Set([...found, ...named, ...started])];
}

/** Returns the files that login rules refer to, as in `@admins` or `include rules`. No server starts without them. */
function listLoginFiles(path: string, depth = 0): string[] {
  const text = depth < MAX_DEPTH && isOwnFile(path) ? (readIfReadable(path) ?? "") : "";
  const names = text
    .replaceAll(/#.*/g, "")
    .matchAll(/(?:(?<![^\s,])@|^[ \t]*include(?:_if_exists)?[ \t]+)"?([^\s,"]+)/gm);
  const paths = new Set(Array.from(names, ([, name = ""]) => resolve(dirname(path), name)));
  return [...paths, ...[...paths].flatMap((each) => listLoginFiles(each, depth + 1))];
}

/** Returns the full paths of the symlinks among `configurationFiles`. */
export function configurationLinks(dataDirectory: string): string[] {
  return configurationFiles(dataDirectory)
    .map((path) => join(dataDirectory, path))
    .filter(isLink);
}

/** Lists files recursively, without the cluster's own directories. Symlinks to directories are listed, not followed. */
function listFiles(directory: string, depth = 0): string[] {
  if (depth > MAX_DEPTH) return [];
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    if (depth === 0 && CLUSTER_DIRECTORIES.test(entry.name)) return [];
    if (!entry.isDirectory()) return [entry.name];
    if (depth === 0 && LOG_DIRECTORIES.test(entry.name)) return [];
    return listFiles(join(directory, entry.name), depth + 1).map((path) => join(entry.name, path));
  });
}

/** Copies the configuration of a data directory into another directory. */
export function keepConfiguration(dataDirectory: string, to: string): Promise<void> {
  return copyAll(configurationFiles(dataDirectory), dataDirectory, to);
}

/** Replaces the configuration that came with a copy of another server with that of this host's data directory. */
export async function carryConfiguration(dataDirectory: string, copy: string): Promise<void> {
  for (const path of configurationFiles(copy)) rmSync(join(copy, path), { force: true });
  await keepConfiguration(dataDirectory, copy);
}

/** Replaces the configuration in a data directory with the one saved in `from`. */
export async function restoreConfiguration(from: string, dataDirectory: string): Promise<void> {
  for (const path of configurationFiles(dataDirectory)) rmSync(join(dataDirectory, path), { force: true });
  await copyAll(listFiles(from), from, dataDirectory);
}

/**
 * Copies `paths` from one directory to another. An agent that runs as root gives the copies to the target directory's
 * owner, because the server's account must be able to read and replace them.
 */
async function copyAll(paths: readonly string[], from: string, to: string): Promise<void> {
  const { uid, gid } = statSync(to);
  const setOwner = (path: string) => process.getuid?.() === 0 && lchownSync(path, uid, gid);
  const directories = new Set([to]);
  for (const path of paths) {
    const target = join(to, path);
    for (const missing of listMissingParents(target)) {
      mkdirSync(missing, { mode: 0o700 });
      setOwner(missing);
      directories.add(dirname(missing));
    }
    directories.add(dirname(target));
    if (isLink(join(from, path))) replaceLink(readlinkSync(join(from, path)), target);
    else if (isFile(join(from, path))) await copyDurably(join(from, path), target, maskFor(from, path));
    else continue;
    setOwner(target);
  }
  for (const directory of directories) syncDirectory(directory);
}

/**
 * Returns the mask for the mode of a file's copy. It removes the group's permissions from a private file of another
 * owner, such as root's TLS key. The copy belongs to the server's account, and PostgreSQL accepts a group-readable key
 * only if root owns it.
 */
function maskFor(directory: string, path: string): number {
  const { uid, mode } = statSync(join(directory, path));
  return uid !== statSync(directory).uid && (mode & 0o004) === 0 ? 0o700 : 0o777;
}

/** Returns the parent directories of a path that do not exist yet, outermost first. */
function listMissingParents(path: string): string[] {
  const parent = dirname(path);
  return existsSync(parent) ? [] : [...listMissingParents(parent), parent];
}

/**
 * Whether this is a regular file with no symlink in its path. A symlink could lead to a file that only root may read.
 */
function isOwnFile(path: string): boolean {
  return isFile(path) && realpathSync(dirname(path)) === dirname(path);
}

function isLink(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === true;
}

function isFile(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false })?.isFile() === true;
}

function replaceLink(target: string, path: string): void {
  rmSync(path, { force: true, recursive: true });
  symlinkSync(target, path);
}

/** Gives a directory the owner, mode and SELinux label of `model`. */
export function copyDirectoryAttributes(directory: string, model: string): void {
  const { uid, gid, mode } = statSync(model);
  if (process.getuid?.() === 0) lchownSync(directory, uid, gid);
  chmodSync(directory, mode & 0o777);
  labelLike(directory, model);
}
