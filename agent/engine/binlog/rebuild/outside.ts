/** Files and logs that a server keeps outside its data directory, which a rebuild must consider. */
import { existsSync, realpathSync, statSync, constants } from "node:fs";
import { rm, chown, copyFile, link, readFile, stat, statfs, writeFile } from "node:fs/promises";
import { dirname, join, resolve, basename, relative } from "node:path";
import { makeDirectory } from "#shared/io/write-file.ts";
import { readMounts } from "../../../os/mounts.ts";
import { type Requirement, warning, passing } from "../../requirements.ts";
import type { BinlogOptions } from "../options.ts";
import { listLogFiles } from "../log/files.ts";
import { readMetadata } from "../server/metadata.ts";

// A copy replaces the data directory and nothing else. A server that keeps some data files elsewhere would therefore
// mix the copy with its old files.

/** The options in the server's option files. */
type Defaults = ReadonlyMap<string, string>;

/** The options that name a directory of data files, each with the location of those files within a copy. */
const DIRECTORIES: Readonly<Record<string, string>> = {
  "innodb-data-home-dir": ".",
  "innodb-log-group-home-dir": ".",
  "innodb-undo-directory": ".",
  "innodb-doublewrite-dir": ".",
  "aria-log-dir-path": ".",
  "rocksdb-datadir": "#rocksdb",
  "rocksdb-wal-dir": "#rocksdb",
};
/** A list of files with their sizes: `ibdata1:12M;/disk/ibdata2:12M:autoextend`. */
const SYSTEM_TABLESPACE = "innodb-data-file-path";

/**
 * Returns why replacing the data directory would not replace all of the server's data, with a remedy, or null if it
 * would. With data files elsewhere, the server would mix the copy with its old files. Spec: PROVISION-1
 */
export function findExternalDataFiles(
  options: BinlogOptions,
  defaults: Defaults,
): { found: string; remedy: string } | null {
  const data = options.dataDirectory;
  if (isMountPoint(data)) {
    return {
      found: `${data} is a mount point, and a copy takes the place of the directory itself`,
      remedy:
        "stop the server, move all that is in it but lost+found into a directory below it, and name that one in datadir and in server.data_directory",
    };
  }
  const named = listExternalPathOptions(defaults, options.dataDirectory);
  if (named.length === 0) return null;
  return {
    found: `a copy replaces the data directory alone, and the server has data files elsewhere (${named.join(", ")})`,
    remedy: `stop the server, move these files into ${options.dataDirectory}, and remove these paths from its option files`,
  };
}

/** A bind mount can be on the same device as its parent, so the kernel's list of mounts is checked too. */
function isMountPoint(directory: string): boolean {
  if (!existsSync(directory)) return false;
  if (statSync(directory).dev !== statSync(dirname(directory)).dev) return true;
  const path = realpathSync(directory);
  return readMounts("self").some(({ mountPoint }) => mountPoint === path);
}

/**
 * Warns if a copy could not replace all data files. This applies even on a host where rebuilds are disabled, because
 * the `provision` command is always allowed.
 */
export const DATA_FILES: Requirement<{ options: BinlogOptions; defaults: Defaults }> = {
  code: "data-files",
  line: "data files",
  must: "A copy can replace all data files: they are in the data directory, which is no mount point.",
  evaluate: ({ options, defaults }) => {
    const outside = findExternalDataFiles(options, defaults);
    if (outside === null) return options.rebuild === null ? [] : passing("a copy replaces them all");
    return warning(`provision and rebuilds are refused, because ${outside.found}`, outside.remedy);
  },
};

/** The options that put data files elsewhere, as `name = value`. */
export function listExternalPathOptions(defaults: Defaults, dataDirectory: string): string[] {
  const isAt = (path: string, expected: string) =>
    resolveRealPath(resolve(dataDirectory, path)) === resolveRealPath(join(dataDirectory, expected));
  const isOutside = ([name, value]: [string, string]) => {
    if (isAbbreviation(name, SYSTEM_TABLESPACE))
      return value.split(";").some((file) => !isAt(dirname(file.split(":")[0] ?? ""), "."));
    return Object.entries(DIRECTORIES).some(
      ([option, expected]) => isAbbreviation(name, option) && value !== "" && !isAt(value, expected),
    );
  };
  return [...defaults].filter(isOutside).map(([name, value]) => `${name.replaceAll("-", "_")} = ${value}`);
}

/**
 * Whether `name` is `option` or an abbreviation of it. MariaDB accepts any unambiguous prefix of an option's name. A
 * prefix of fewer than three words does not count, because it is ambiguous or names another option.
 */
function isAbbreviation(name: string, option: string): boolean {
  return name === option || (option.startsWith(name) && name.split("-").length > 2);
}

function resolveRealPath(path: string): string {
  return existsSync(path) ? realpathSync(path) : path;
}

// Some servers keep their binary log outside the data directory, as Debian's option file suggests. The rebuilt server
// uses the same location, so the old log is saved and removed first.

export class ExternalBinlog {
  readonly #index: string;
  readonly #listed: string;
  readonly #files: string[];
  readonly #kept: string;

  private constructor(log: { index: string; listed: string; files: string[] }, kept: string) {
    this.#index = log.index;
    this.#listed = log.listed;
    this.#files = log.files;
    this.#kept = kept;
  }

  /**
   * Saves the binary log in the new directory `kept`. Returns null if the log is inside the data directory, and so is
   * saved with it, or if its index has been deleted, as by an in-place rebuild.
   */
  static async save(dataDirectory: string, kept: string): Promise<ExternalBinlog | null> {
    const { logIndex: index } = readMetadata(dataDirectory);
    if (index === null || !existsSync(index)) return null;
    const outside = (await listLogFiles(index, dataDirectory)).filter((file) =>
      relative(dataDirectory, file).startsWith(".."),
    );
    if (outside.length === 0) return null;
    // A file that was deleted by hand must not prevent the repair.
    const files = outside.filter((file) => existsSync(file));
    makeDirectory(kept);
    const log = new ExternalBinlog({ index, listed: await readFile(index, "utf8"), files }, kept);
    try {
      await saveLogFiles(files, kept);
    } catch (error) {
      await rm(kept, { recursive: true, force: true });
      throw error;
    }
    return log;
  }

  /**
   * Removes the old log before the server starts on the copy. MySQL would otherwise take the log's GTIDs for
   * transactions that it has.
   */
  async clear(): Promise<void> {
    // The index is emptied first, because an index that lists a missing file prevents a start.
    if (existsSync(this.#index)) await writeFile(this.#index, "");
    for (const file of this.#files) await rm(file, { force: true });
  }

  /** Restores the log to its original location, so that the old server can start again. */
  async restore(): Promise<void> {
    for (const file of this.#files) {
      await rm(file, { force: true });
      await linkOrCopy(join(this.#kept, basename(file)), file);
    }
    await writeFile(this.#index, this.#listed);
    await rm(this.#kept, { recursive: true, force: true });
  }
}

/** Links or copies binary log files into the directory `kept`. Throws if there is not enough space. */
export async function saveLogFiles(files: readonly string[], kept: string): Promise<void> {
  const { dev } = await stat(kept);
  const elsewhere = (await Promise.all(files.map((file) => stat(file)))).filter((file) => file.dev !== dev);
  const bytes = elsewhere.reduce((sum, { size }) => sum + size, 0);
  const { bavail, bsize } = await statfs(kept);
  if (bavail * bsize < bytes) {
    const gigabytes = (bytes / 1e9).toFixed(1);
    throw new Error(`the old binary log needs ${gigabytes} GB in ${dirname(kept)}, and there is less room`);
  }
  for (const file of files) await linkOrCopy(file, join(kept, basename(file)));
}

/** Creates a hard link if both paths are on one file system, and otherwise copies the file. */
async function linkOrCopy(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch {
    await copyFile(from, to, constants.COPYFILE_EXCL);
    const { uid, gid } = await stat(from);
    await chown(to, uid, gid);
  }
}
