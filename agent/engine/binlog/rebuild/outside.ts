/** Files and logs that a server keeps outside its data directory, which a rebuild must consider. */
import { existsSync, realpathSync, statSync, constants } from "node:fs";
import { rm, chown, copyFile, link, readFile, stat, statfs, writeFile } from "node:fs/promises";
import { dirname, join, resolve, basename, relative } from "node:path";
import { makeDirectory } from "#shared/io/write-file.ts";
import { mountsOf } from "../../../os/mounts.ts";
import { type Requirement, warning, well } from "../../requirements.ts";
import type { BinlogOptions } from "../options.ts";
import { logFiles } from "../log/files.ts";
import { readMetadata } from "../server/metadata.ts";

// Data files that are not in the data directory itself. A copy replaces that directory and nothing else, so a server that looks for a
// part of its data elsewhere would mix the copy with its old files.

/** What the server's option files say. */
type Defaults = ReadonlyMap<string, string>;

/** The options of MariaDB and MySQL that name a directory of data files, and where a copy has these files. */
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

/** Why the next start of the server would not run on a copy alone, and what to do; null if it would. Spec: PROVISION-1 */
export function filesOutside(options: BinlogOptions, defaults: Defaults): { found: string; remedy: string } | null {
  const data = options.dataDirectory;
  if (isMountPoint(data)) {
    return {
      found: `${data} is a mount point, and a copy takes the place of the directory itself`,
      remedy:
        "stop the server, move all that is in it but lost+found into a directory below it, and name that one in datadir and in server.data_directory",
    };
  }
  const named = optionsOutside(defaults, options.dataDirectory);
  if (named.length === 0) return null;
  return {
    found: `a copy replaces the data directory alone, and the server has data files elsewhere (${named.join(", ")})`,
    remedy: `stop the server, move these files into ${options.dataDirectory}, and remove these paths from its option files`,
  };
}

/** A bind mount can be on the device of its parent. The kernel writes blanks in its list as octal numbers. */
function isMountPoint(directory: string): boolean {
  if (!existsSync(directory)) return false;
  if (statSync(directory).dev !== statSync(dirname(directory)).dev) return true;
  const path = realpathSync(directory);
  return mountsOf("self").some(({ mountPoint }) => mountPoint === path);
}

/** `provision` needs no permission, so what prevents it is named on every host. */
export const DATA_FILES: Requirement<{ options: BinlogOptions; defaults: Defaults }> = {
  code: "data-files",
  line: "data files",
  must: "A copy can replace all data files: they are in the data directory, which is no mount point.",
  judge: ({ options, defaults }) => {
    const outside = filesOutside(options, defaults);
    if (outside === null) return options.rebuild === null ? [] : well("a copy replaces them all");
    return warning(`provision and rebuilds are refused, because ${outside.found}`, outside.remedy);
  },
};

/** The options that put data files elsewhere, as `name = value`. */
export function optionsOutside(defaults: Defaults, dataDirectory: string): string[] {
  const isAt = (path: string, place: string) =>
    realPathOf(resolve(dataDirectory, path)) === realPathOf(join(dataDirectory, place));
  const isOutside = ([name, value]: [string, string]) => {
    if (isShortFor(name, SYSTEM_TABLESPACE))
      return value.split(";").some((file) => !isAt(dirname(file.split(":")[0] ?? ""), "."));
    return Object.entries(DIRECTORIES).some(
      ([option, place]) => isShortFor(name, option) && value !== "" && !isAt(value, place),
    );
  };
  return [...defaults].filter(isOutside).map(([name, value]) => `${name.replaceAll("-", "_")} = ${value}`);
}

/** MariaDB accepts any unambiguous beginning of a name. Those of fewer than three words are other options, or ambiguous. */
function isShortFor(name: string, option: string): boolean {
  return name === option || (option.startsWith(name) && name.split("-").length > 2);
}

function realPathOf(path: string): string {
  return existsSync(path) ? realpathSync(path) : path;
}

// The binary log of a server that keeps it outside its data directory, as Debian's option file proposes. The server that
// a rebuild starts uses the same place.

export class LogOutside {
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

  /** Keeps the log in a new directory, `kept`. Null if it is in the data directory, and is kept with that. */
  static async keep(dataDirectory: string, kept: string): Promise<LogOutside | null> {
    const { logIndex: index } = readMetadata(dataDirectory);
    if (index === null) return null;
    const files = (await logFiles(index, dataDirectory)).filter((file) =>
      relative(dataDirectory, file).startsWith(".."),
    );
    if (files.length === 0) return null;
    makeDirectory(kept);
    const log = new LogOutside({ index, listed: await readFile(index, "utf8"), files }, kept);
    try {
      await keepFiles(files, kept);
    } catch (error) {
      await rm(kept, { recursive: true, force: true });
      throw error;
    }
    return log;
  }

  /** The copy is started next. MySQL would take the GTIDs of the old log for transactions that it has. */
  async clear(): Promise<void> {
    // An index that names a missing file prevents a start.
    if (existsSync(this.#index)) await writeFile(this.#index, "");
    for (const file of this.#files) await rm(file, { force: true });
  }

  /** The old server is started again: it finds its log where it was. */
  async putBack(): Promise<void> {
    for (const file of this.#files) {
      await rm(file, { force: true });
      await transfer(join(this.#kept, basename(file)), file);
    }
    await writeFile(this.#index, this.#listed);
    await rm(this.#kept, { recursive: true, force: true });
  }
}

/** Gives files of a binary log a second place, in the directory `kept`. Throws if there is no room. */
export async function keepFiles(files: readonly string[], kept: string): Promise<void> {
  const { dev } = await stat(kept);
  const elsewhere = (await Promise.all(files.map((file) => stat(file)))).filter((file) => file.dev !== dev);
  const bytes = elsewhere.reduce((sum, { size }) => sum + size, 0);
  const { bavail, bsize } = await statfs(kept);
  if (bavail * bsize < bytes) {
    const gigabytes = (bytes / 1e9).toFixed(1);
    throw new Error(`the old binary log needs ${gigabytes} GB in ${dirname(kept)}, and there is less room`);
  }
  for (const file of files) await transfer(file, join(kept, basename(file)));
}

/** On one disk both names lead to the same content, and one can be deleted. */
async function transfer(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch {
    await copyFile(from, to, constants.COPYFILE_EXCL);
    const { uid, gid } = await stat(from);
    await chown(to, uid, gid);
  }
}
