/**
 * Data files that are not in the data directory itself. A copy replaces that directory and nothing else, so a server that looks for a
 * part of its data elsewhere would mix the copy with its old files.
 */
import { existsSync, realpathSync } from "node:fs";
import { readdir, rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import type { EngineCheck } from "../../engine.ts";
import { warning, well } from "../../finding.ts";
import type { MariadbOptions } from "../options.ts";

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
export function filesOutside(options: MariadbOptions, defaults: Defaults): { found: string; remedy: string } | null {
  const named = optionsOutside(defaults, options.dataDirectory);
  if (named.length === 0) return null;
  return {
    found: `a copy replaces the data directory alone, and the server has data files elsewhere (${named.join(", ")})`,
    remedy: `stop the server, move these files into ${options.dataDirectory}, and remove these paths from its option files`,
  };
}

/** No line where the configuration allows no copy. */
export function checkFilesOutside(options: MariadbOptions, defaults: Defaults): EngineCheck[] {
  if (options.rebuild === null) return [];
  const name = "data files";
  const outside = filesOutside(options, defaults);
  if (outside === null) return [well(name, "a copy replaces them all")];
  return [warning(name, `provision and rebuilds are refused, because ${outside.found}`, outside.remedy)];
}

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

/**
 * `mariadb-backup` puts a table with a `DATA DIRECTORY` among the others, beside a link (`.isl`) to where the source has it. On this host
 * that path leads to the old server's table. Without the link the server uses the copied file. Throws if that is missing.
 */
export async function removeTableLinks(copy: string): Promise<void> {
  const links = (await readdir(copy, { recursive: true })).filter((name) => name.endsWith(".isl"));
  for (const link of links) {
    const table = link.replace(/isl$/, "ibd");
    if (!existsSync(join(copy, table))) throw new Error(`the backup lacks ${table}, a table with a DATA DIRECTORY`);
    await rm(join(copy, link));
  }
}
